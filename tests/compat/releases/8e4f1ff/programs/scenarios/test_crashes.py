import asyncio

import pytest
from gauntlet.harness.scenario import RpcError
from gauntlet.harness.testing import ClusterUnderTest


def test_writes_survive_the_crash_of_every_member(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario(workload="register") as cluster:
        client = cluster.client()
        written = {f"orders/{number}": "paid" for number in range(10)}
        for key, value in written.items():
            client.put(key, value)
        with cluster.fault("kill", *cluster.members), pytest.raises(RpcError):
            client.get("orders/0")
        assert client.get_prefix("orders/") == written


def test_a_watch_misses_nothing_while_its_member_is_down(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario(workload="register") as cluster:
        leader = cluster.wait_for_leader()
        watch = cluster.client(leader).watch("jobs/", prefix=True)
        with cluster.fault("kill", leader):
            client = cluster.client(cluster.wait_for_leader())
            client.put("jobs/1", "queued")
            client.delete("jobs/1")
            cluster.sleep(2)
        assert [event.value for event in watch.take(2)] == ["queued", None]


def test_every_member_agrees_after_the_leader_restarts(gauntlet_cluster: ClusterUnderTest) -> None:
    async def steps() -> None:  # with pytest-asyncio or anyio, this can be the test itself
        async with gauntlet_cluster.scenario(workload="kv") as cluster:
            async with cluster.fault("restart", "leader", rolling=False):
                successor = await cluster.wait_for_leader()
                await cluster.client(successor).put("k", "1")
            reads = [cluster.client(member).get("k") for member in cluster.members]
            assert await asyncio.gather(*reads) == ["1", "1", "1"]

    asyncio.run(steps())
