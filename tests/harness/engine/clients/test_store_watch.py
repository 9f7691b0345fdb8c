"""The watch of the whole store: what it waits for at the end, and what compactions wait for."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.workloads.client import ALL
from support import pass_time, run_with_clock


class Member:
    """Has come to `revision`; tells its watchers of it when `tells` is set."""

    def __init__(self) -> None:
        self.revision = 1
        self.tells = asyncio.Event()

    async def range(self, *_keys: bytes, **_fields: Any) -> pb.RangeResponse:
        newest = mvccpb.KeyValue(key=b"a/1", mod_revision=self.revision)
        return pb.RangeResponse(header=pb.ResponseHeader(revision=self.revision), kvs=[newest])

    async def watch(self, *_keys: bytes, seen: Any, **_fields: Any) -> None:
        await self.tells.wait()
        event = mvccpb.Event(kv=mvccpb.KeyValue(mod_revision=self.revision))
        seen(pb.WatchResponse(events=[event]))
        await asyncio.Event().wait()


@pytest.mark.parametrize("keys", [(b"\0", ALL), (b"a/", b"a0")], ids=["ours", "somebody's"])
def test_the_last_change_is_waited_for_on_a_single_member_too(keys: tuple[bytes, bytes]) -> None:
    async def run() -> None:
        member: Any = Member()
        store = StoreWatch({"m1": member}, *keys)
        await store.start(1.0)
        await store.drain(10.0)  # nothing has changed: there is nothing to wait for
        member.revision = 7
        draining = asyncio.create_task(store.drain(60.0))
        done, _ = await asyncio.wait({draining}, timeout=0.2)
        assert not done
        member.tells.set()
        await asyncio.wait_for(draining, 10.0)
        await store.close()

    asyncio.run(run())


def test_a_member_that_is_behind_is_waited_for_as_long_as_it_tells_more() -> None:
    class Slow(Member):
        async def watch(self, *_keys: bytes, seen: Any, **_fields: Any) -> None:
            await self.tells.wait()
            for revision in range(2, self.revision + 1):
                pass_time(60.0)
                seen(pb.WatchResponse(events=[mvccpb.Event(kv=mvccpb.KeyValue(mod_revision=revision))]))
                told.append(revision)
                await asyncio.sleep(0.05)  # turns in which somebody looks at it
            await asyncio.Event().wait()

    told: list[int] = []

    async def run() -> None:
        member: Any = Slow()
        store = StoreWatch({"m1": member}, b"\0", ALL)
        await store.start(1.0)
        member.revision = 9
        member.tells.set()
        await store.drain(100.0)
        assert told == [*range(2, 10)]
        await store.close()

    run_with_clock(run())


def test_what_a_revision_did_is_told_before_it_may_be_compacted() -> None:
    async def run() -> None:
        member: Any = Member()
        store = StoreWatch({"m1": member}, b"\0", ALL)
        await store.told(7)  # nobody watches: nothing can be told
        await store.start(1.0)
        member.revision = 7
        waiting = asyncio.create_task(store.told(7, 60.0))
        done, _ = await asyncio.wait({waiting}, timeout=0.2)
        assert not done
        member.tells.set()
        await asyncio.wait_for(waiting, 10.0)
        await store.close()

    asyncio.run(run())


def test_nobody_waits_for_a_member_that_is_gone() -> None:
    async def run() -> None:
        lives: Any = Member()
        gone: Any = Member()
        store = StoreWatch({"m1": lives, "m2": gone}, b"\0", ALL)
        await store.start(1.0)
        lives.revision = 7
        lives.tells.set()
        await asyncio.wait_for(store.drain(60.0, ["m1"]), 10.0)
        await store.close()

    asyncio.run(run())


@pytest.mark.parametrize(("revision", "waits"), [(7, True), (8, False)])
def test_a_compaction_waits_longer_for_a_revision_that_exists(revision: int, waits: bool) -> None:
    async def run() -> None:
        member: Any = Member()
        store = StoreWatch({"m1": member}, b"\0", ALL)
        await store.start(1.0)
        member.revision = 7
        told = asyncio.create_task(store.told(revision, 100.0))
        await asyncio.sleep(0)
        pass_time(101.0)
        _, pending = await asyncio.wait({told}, timeout=0.2 if waits else 30.0)
        assert bool(pending) is waits
        member.tells.set()
        await told
        await store.close()

    run_with_clock(run())


@pytest.mark.integration
def test_a_watch_past_the_links_takes_many_messages_in_one_turn(tmp_path: Path) -> None:
    """Thirty clients write in each turn. With grpcio it fell half a minute behind, and lost revisions."""

    async def run() -> None:
        async with (
            create_target("reference", TargetOptions(tmp_path, nodes=1, toxiproxy="embedded")) as target,
            target.connect(target.direct_endpoints["m1"], 30.0) as client,
            await client.watch() as stream,
        ):
            await stream.send(pb.WatchRequest(create_request={"key": b"k"}))
            await stream.receive()
            for _ in range(20):
                await client.put(b"k", b"")
            turns: list[None] = []
            asyncio.get_running_loop().call_soon(turns.append, None)
            for _ in range(5):
                await stream.receive()
            assert not turns

    asyncio.run(run())
