"""What counts as a failure of a simulated member, and what does not."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.faults.kinds.network import both_ways
from gauntlet.harness.targets.base import MemberDied, NotServing, TargetOptions
from gauntlet.harness.targets.links import PEER
from gauntlet.reference.driver import Driver
from gauntlet.reference.node import Node
from gauntlet.reference.server.member import Member
from gauntlet.reference.server.peers.reader import StreamReader
from gauntlet.simulation.options import Options
from gauntlet.simulation.target import SimulatedTarget
from gauntlet.simulation.testing import simulated_cluster

# Small segments and rare heartbeats and commits save CPU.
CHEAP = Options(segment_bytes=1 << 20, heartbeat_ms=200, commit_ms=2000)


def one_member() -> SimulatedTarget:
    return SimulatedTarget("simulated", TargetOptions(Path(), nodes=1, seed=1), keep=False)


def three_members(options: Options) -> SimulatedTarget:
    return SimulatedTarget("simulated", TargetOptions(Path(), seed=1), options, keep=False)


def test_a_storm_is_ended_and_is_a_finding(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        monkeypatch.setattr("gauntlet.simulation.loop.CALLBACKS", 2000)
        async with one_member() as target:
            monkeypatch.setattr(Driver, "_cycle", Driver.wake)
            await asyncio.sleep(1)
            with pytest.raises(MemberDied, match="a storm"):
                target.check()

    asyncio.run(main())


def test_a_restart_does_not_hide_a_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with one_member() as target:
            with monkeypatch.context() as patch:
                patch.setattr(Driver, "_cycle", lambda self: 1 / 0)
                await asyncio.sleep(10)
            await target.members["m1"].restart()
            with pytest.raises(MemberDied, match="division by zero"):
                target.check()

    asyncio.run(main())


def test_a_member_without_space_still_serves() -> None:
    """Seed 28 ended its load with the quota used up."""

    async def main() -> None:
        async with simulated_cluster(members=1) as cluster:
            alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.NOSPACE)
            raised = await cluster.client().call("/etcdserverpb.Maintenance/Alarm", alarm)
            assert raised.alarms
            await cluster.healthy(timeout=1)

    asyncio.run(main())


def test_a_member_that_starts_far_behind_takes_time_to_catch_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """It refuses its own first proposal at once, and once tried again for ever without doing anything
    else."""
    asked: list[float] = []
    propose = Node.propose

    def behind_at_first(node: Node, name: str, *arguments: Any, **options: Any) -> None:
        with monkeypatch.context() as patch:
            if name == "cluster_member_attr_set":
                asked.append(node.now())
                assert len(asked) < 1000, "no time passes"
                if asked[-1] < asked[0] + 1:
                    patch.setattr("gauntlet.reference.node.MAX_APPLY_GAP", -1)
            propose(node, name, *arguments, **options)

    async def main() -> None:
        async with one_member() as target:
            target.check()

    monkeypatch.setattr(Node, "propose", behind_at_first)
    asyncio.run(main())
    assert len(asked) > 1


def test_a_member_that_is_back_at_once_gets_another_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    """Seed 712848: its power failed with the snapshot unanswered, too briefly for the leader to miss it."""

    async def main() -> None:
        short_log = Options(snapshot_count=5, catch_up_entries=1)
        async with three_members(short_log) as target:
            behind = target.cluster.processes["m3"]
            with monkeypatch.context() as patch:
                # The leader's streams from it were not up yet either: it would notice their silence.
                patch.setattr("gauntlet.reference.server.peers.reader.DIAL_PAUSE", 12.0)
                behind.kill()
                await asyncio.sleep(5)
            async with EtcdClient(target.members["m1"].direct, dial=target.dial) as client:
                for _ in range(20):
                    await client.put(b"key", b"value")
            sink = Mock(write=lambda piece, taken: taken())
            with monkeypatch.context() as patch:
                patch.setattr(Driver, "begin_snapshot", lambda *_: sink)
                behind.start()
                await asyncio.sleep(2)
            assert sink.finish.called
            behind.lose_power()
            behind.start()
            await target.wait_healthy(15)

    asyncio.run(main())


def test_a_lifted_limit_on_bandwidth_delays_nothing() -> None:
    async def main() -> None:
        async with one_member() as target, EtcdClient(target.endpoints["m1"], dial=target.dial) as client:
            await target.links.poison("limit", [target.links.client("m1")], both_ways("bandwidth", rate=1))
            put = asyncio.ensure_future(client.put(b"key", bytes(50_000)))
            await asyncio.sleep(1)
            assert not put.done()
            await target.links.release("limit")
            await asyncio.wait_for(put, 1)

    asyncio.run(main())


@asynccontextmanager
async def far_behind(away: str) -> AsyncIterator[SimulatedTarget]:
    """m3 has missed 120 entries, and gets five of them in a second."""
    one_by_one = replace(CHEAP, max_raft_message=1, max_inflight=1)
    async with three_members(one_by_one) as target:
        member, links = target.members["m3"], target.links
        around = [link for link in links.all(PEER) if "m3" in (link.dialer, link.target)]
        await (member.kill() if away == "killed" else links.block("cut", around))
        await asyncio.sleep(5)
        async with EtcdClient(target.members["m1"].direct, dial=target.dial) as client:
            for _ in range(120):
                await client.put(b"key", b"value")
        await links.poison("slow", around, both_ways("latency", latency=100, jitter=0))
        await (member.restart() if away == "killed" else links.release("cut"))
        yield target


@pytest.mark.parametrize("away", ["killed", "cut off"])
def test_a_member_that_is_catching_up_is_waited_for(away: str) -> None:
    async def main() -> None:
        async with far_behind(away) as target:
            began = asyncio.get_running_loop().time()
            await target.wait_healthy(10)
            assert asyncio.get_running_loop().time() > began + 20

    asyncio.run(main())


@pytest.mark.parametrize("away", ["killed", "cut off"])
def test_it_is_not_waited_for_without_end_nor_when_it_stands_still(away: str) -> None:
    async def main() -> None:
        async with far_behind(away) as target:
            with pytest.raises(NotServing, match="m3 does not serve after 4 s"):
                await target.wait_healthy(1)
            for other in ("m1", "m2"):
                await target.links.cut("again", other, "m3")
            with pytest.raises(NotServing, match="m3 does not serve after 2 s"):
                await target.wait_healthy(2)

    asyncio.run(main())


def test_members_that_all_start_slowly_are_waited_for() -> None:
    """None of them says how far it is."""

    async def main() -> None:
        async with three_members(CHEAP) as target:
            for member in target.members.values():
                await member.kill()
                await member.slow_disk(500)
            for member in target.members.values():
                await member.restart()
            await target.wait_healthy(1)

    asyncio.run(main())


def test_a_broken_disk_excuses_no_defect(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with one_member() as target:
            await target.members["m1"].break_disk(errno.EIO)
            monkeypatch.setattr(Driver, "_cycle", lambda self: 1 / 0)
            await asyncio.sleep(10)
            await target.members["m1"].mend_disk()
            with pytest.raises(MemberDied, match="division by zero"):
                target.check()

    asyncio.run(main())


@pytest.mark.parametrize(
    ("stop", "said"), [(lambda _: 1 / 0, "division by zero"), (lambda _: asyncio.sleep(99), "did not exit")]
)
def test_a_member_has_to_end_in_order(stop: Any, said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with one_member() as target:
            monkeypatch.setattr(Member, "stop", stop)
            await target.members["m1"].terminate()
            with pytest.raises(MemberDied, match=said):
                target.check()

    asyncio.run(main())


def test_a_task_that_fails_in_the_background_is_a_finding(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with simulated_cluster() as cluster:
            monkeypatch.setattr(StreamReader, "_read_once", lambda *_: 1 / 0)
            await cluster.kill("m1")
            await asyncio.sleep(3)

    with pytest.raises(MemberDied, match="division by zero"):
        asyncio.run(main())


def test_a_kill_can_fall_between_a_write_and_its_answer() -> None:
    async def main() -> None:
        async with (
            one_member() as target,
            EtcdClient(target.members["m1"].direct, dial=target.dial) as client,
        ):
            await client.get(b"key")
            target.cluster.processes["m1"].kill_after(0)
            with pytest.raises(RpcError, match="connection was lost"):
                await client.put(b"key", b"value")
            await target.members["m1"].restart()
            await target.wait_healthy(5)
            assert (await client.get(b"key")).count == 1

    asyncio.run(main())


def test_a_leader_whose_disk_stalls_is_replaced() -> None:
    """And it knows: etcd's goes on saying that it leads (its issue 13527)."""

    async def main() -> None:
        async with three_members(Options()) as target:
            leads = {
                each.member.node.is_leader: name
                for name, each in target.cluster.processes.items()
                if each.member
            }
            await target.members[leads[True]].slow_disk(10**9)
            async with EtcdClient(target.members[leads[False]].direct, dial=target.dial) as client:
                with suppress(RpcError):
                    await client.put(b"key", b"stalls it", timeout=5)
                await client.put(b"key", b"value", timeout=5)
                successor = (await client.status()).leader
            await asyncio.sleep(1)
            async with EtcdClient(target.members[leads[True]].direct, dial=target.dial) as client:
                told = await client.status()
            assert told.leader in (0, successor)
            assert told.leader != told.header.member_id

    asyncio.run(main())
