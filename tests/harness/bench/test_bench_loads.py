"""Every load asks what a member answers, and does what its sentence says."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from multiprocessing import Pipe
from pathlib import Path
from typing import Any

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench import workload_adapter as steps
from gauntlet.harness.bench.generator_job import Job, Measured, histogram
from gauntlet.harness.bench.loads import LOADS, PUT, RANGE, TXN, Load, Sizes
from gauntlet.harness.bench.request_loops import Answer, Calls, Window
from gauntlet.harness.bench.unmeasured_requests import current_revision, write_keys
from gauntlet.workloads.workload import Workload, step
from support.one_member import alone, run_member

SIZES = Sizes(keys=1200, value_size=20, watchers=7, leases=5)
OPERATIONS = 40


async def carry_out(load: Load, calls: Sequence[Calls]) -> list[tuple[str, bytes, bytes]]:
    """Operations one after the other: each request with its answer."""
    found = []
    for number in range(OPERATIONS):
        steps = load.operation()
        path, request = next(steps)
        while True:
            answered: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
            calls[number % len(calls)].call(path, request, answered.set_result)
            answer = await asyncio.wait_for(answered, support.DEADLINE)
            assert not isinstance(answer, RpcError), f"{load.name()}: {answer}"
            found.append((path, request, answer))
            try:
                path, request = steps.send(answer)
            except StopIteration:
                break
    return found


class Visits(Workload):
    """A workload of somebody's own."""

    @step(1)
    async def visit(self) -> None:
        await self.etcd.put(self.a_key(), self.fresh())


@pytest.mark.parametrize("rate", [0.0, 100.0])
def test_a_workload_class_is_a_load(rate: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What its clients do in half a second."""
    monkeypatch.setattr(steps, "find", lambda _name: [Visits])
    client, peer = support.free_ports(2)
    found: list[Measured] = []

    async def work(member: Any) -> None:
        job = Job("visits:Visits", Sizes(keys=3), (f"127.0.0.1:{client}",), None, 1, callers=2, rate=rate)
        ours, theirs = Pipe()
        now = asyncio.get_running_loop().time() + 1.0
        ours.send(Window(now, now, now + 0.5))
        found.append(await steps.measure_steps(job, theirs))
        assert ours.recv() is None  # it was ready
        channel = Http2Channel(f"http://127.0.0.1:{client}")
        await channel.ready()
        assert await current_revision(channel, SIZES) - 1 == found[0].operations  # `begin` is none
        await channel.close()

    run_member(alone(tmp_path, client, peer), work)
    (measured,) = found
    assert not measured.errors
    assert measured.operations == 50 if rate else measured.operations > 2
    assert histogram(measured.latencies).get_total_count() > 0


def test_every_load_is_served(tmp_path: Path) -> None:
    client, peer = support.free_ports(2)
    said: dict[str, list[tuple[str, bytes, bytes]]] = {}

    async def work(_member: Any) -> None:
        channels = [Http2Channel(f"http://127.0.0.1:{client}") for _ in range(2)]
        for channel in channels:
            await channel.ready()
        await write_keys(channels[0], SIZES)
        for name, kind in LOADS.items():
            load = kind(SIZES)
            said[name] = await carry_out(load, await load.begin(channels))
        for channel in channels:
            await channel.close()

    run_member(alone(tmp_path, client, peer), work)

    assert {path for path, _, _ in said["put"]} == {PUT}
    ranges = {
        name: [pb.RangeResponse.FromString(answer) for path, _, answer in said[name] if path == RANGE]
        for name in ("range", "serializable", "range100", "pages")
    }
    assert all(len(answer.kvs) == 1 for answer in ranges["range"] + ranges["serializable"])
    assert all(len(answer.kvs) == answer.count == 100 for answer in ranges["range100"])
    pages = [len(answer.kvs) for answer in ranges["pages"]]
    assert pages[:6] == [500, 500, 200, 500, 500, 200]  # one whole list after the other
    swaps = [pb.TxnResponse.FromString(answer) for path, _, answer in said["txn"] if path == TXN]
    assert [swap.succeeded for swap in swaps] == [True] * OPERATIONS
    assert len(said["lock"]) == 2 * OPERATIONS
    assert len(said["watch"]) == OPERATIONS


def test_a_swap_counts_when_it_has_succeeded() -> None:
    steps = LOADS["txn"](SIZES).operation()
    next(steps)
    conflict = pb.TxnResponse()
    conflict.responses.add().response_range.kvs.add(mod_revision=7)
    _, again = steps.send(conflict.SerializeToString())
    assert pb.TxnRequest.FromString(again).compare[0].mod_revision == 7
    with pytest.raises(StopIteration):
        steps.send(pb.TxnResponse(succeeded=True).SerializeToString())
