"""The bounds on heavy steps, and how unusual streams are recorded."""

import asyncio
from contextlib import suppress

import pytest
from gauntlet.api.errors import NO_LEADER
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.stress import RETRIES, Stress, limited
from gauntlet.workloads.workload import NothingToDo, Place, Settings, Workload, step


@pytest.mark.parametrize(("failures", "attempts"), [(0, 1), (2, 3), (100, 1 + RETRIES)])
def test_a_limited_step_is_retried_only_at_members_that_serve(make_client, failures, attempts):
    shared, taken = {}, []

    @limited(1)
    async def heavy(workload):
        taken.append(workload.place.number)
        await asyncio.sleep(0)
        if len(taken) <= failures:
            raise TimeoutError

    async def client(number, answer):
        workload = Workload(make_client(answer)[0], Settings(1, 3), Place(number, ["m2"], None, shared))
        for _ in range(20):
            with suppress(NothingToDo, TimeoutError, type(NO_LEADER)):
                await heavy(workload)

    async def main():
        await asyncio.gather(client(0, lambda *_: NO_LEADER), client(1, None), client(2, None))

    asyncio.run(main())
    assert taken == [1] * attempts


@pytest.mark.parametrize("during_the_load", [True, False])
def test_a_heavy_step_is_completed_once_however_short_the_load(make_client, during_the_load):
    class Heavy(Stress):
        @step(1)
        @limited(1)
        async def heavy(self):
            await self.etcd.put("heavy")

    etcd, _, history = make_client()
    workload = Heavy(etcd, Settings(1, 1), Place(0, ["m2"], None))
    if during_the_load:
        asyncio.run(workload.heavy())
    asyncio.run(workload.finish(etcd))
    assert [line["rpc"] for line in history.lines] == ["KV/Range"] * during_the_load + ["KV/Put", "KV/Range"]


def test_lines_show_require_leader_and_half_close(make_client):
    etcd, connection, history = make_client()

    async def main():
        await etcd.put("a")
        etcd.require_leader()
        await etcd.put("a")
        stream = await etcd.open("Watch/Watch", pb.WatchRequest())
        await stream.half_close()
        await stream.receive()

    asyncio.run(main())
    assert connection.requires_leader
    assert [line.get("require_leader") for line in history.lines] == [None, True, True, True]
    assert [line.get("half_closed") for line in history.lines] == [None, None, None, True]
