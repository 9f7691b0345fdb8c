"""Async steps that are cancelled, or that overlap a restore."""

import asyncio
from contextlib import suppress

import pytest
from gauntlet.harness.scenario import RpcError

pytestmark = pytest.mark.integration

TARGETS = ["simulated", pytest.param("etcd:3.7.4", marks=pytest.mark.nightly)]


async def restart(cluster, snapshot):
    async with cluster.fault("restart", "leader"):
        await cluster.sleep(10)


STEPS = {
    "fault": (restart, 3),
    "add": (lambda cluster, snapshot: cluster.add_member(), 4),
    "remove": (lambda cluster, snapshot: cluster.remove_member("m2"), 2),
    "restore": (lambda cluster, snapshot: cluster.restore_snapshot(snapshot), 3),
}


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("name", STEPS)
def test_a_cancelled_change_is_not_left_half_done(start, target, name):
    running, (step, members) = start(target=target), STEPS[name]

    async def steps():
        async with running.scenario() as cluster:
            await cluster.client().put("k", "1")
            snapshot = await cluster.save_snapshot()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await step(cluster, snapshot)
            listed = await cluster.client().call("Cluster/MemberList")
            assert len(listed.members) == len(cluster.members) == members
            for member in cluster.members:
                assert await cluster.client(member).get("k") == "1"

    asyncio.run(steps())


@pytest.mark.parametrize("target", TARGETS)
def test_a_writer_goes_on_through_a_restore(start, target):
    running = start(target=target)

    async def steps():
        async with running.scenario() as cluster:
            restore = asyncio.create_task(cluster.restore_snapshot(await cluster.save_snapshot()))
            while not restore.done():
                with suppress(RpcError):
                    await cluster.client().put("k", "1")
                await asyncio.sleep(0.02)
            await restore
            assert await cluster.client().put("k", "2")
        assert len(cluster.results) == 2

    asyncio.run(steps())
