"""These tests call asyncio.run, so they need no plugin. With pytest-asyncio, write `async def test_...`."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from gauntlet.simulation.testing import simulated_cluster
from registration import TTL, stay_registered

KEY, ADDRESS = b"services/web", b"web-1:8080"


@asynccontextmanager
async def cluster_with_service(seed):
    async with simulated_cluster(members=3, seed=seed) as cluster:
        service = asyncio.create_task(stay_registered(cluster.client("m1"), KEY, ADDRESS))
        try:
            await asyncio.sleep(1)
            assert await registered(cluster) == [ADDRESS]
            yield cluster
        finally:
            service.cancel()


async def registered(cluster):
    return [kv.value for kv in (await cluster.client("m2").get(KEY)).kvs]


def test_it_registers_again_after_its_lease_expired():
    async def scenario():
        async with cluster_with_service(seed=1) as cluster:
            await cluster.cut_clients("m1")
            await asyncio.sleep(2 * TTL)
            assert await registered(cluster) == []

            await cluster.reconnect()
            await asyncio.sleep(2 * TTL)
            assert await registered(cluster) == [ADDRESS]

    asyncio.run(scenario())


@pytest.mark.parametrize("seed", [1, 2])
def test_it_is_registered_after_a_power_failure(seed):
    async def scenario():
        async with cluster_with_service(seed) as cluster:
            for member in cluster.members:
                await cluster.lose_power(member)
            await asyncio.sleep(60)
            for member in cluster.members:
                await cluster.restart(member)
            await cluster.healthy()

            await asyncio.sleep(2 * TTL)
            assert await registered(cluster) == [ADDRESS]

    asyncio.run(scenario())
