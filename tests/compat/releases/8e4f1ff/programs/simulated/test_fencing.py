"""A lock's holder can outlive its lease without noticing, so each of its writes must check the lock."""

import asyncio

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3lockpb
from gauntlet.simulation.testing import simulated_cluster


class Guarded:
    """A value that only the holder of the lock can write."""

    def __init__(self, client):
        self.client = client
        self.lock = b""

    async def acquire(self, ttl):
        lease = (await self.client.lease_grant(ttl)).ID
        request = v3lockpb.LockRequest(name=b"lock", lease=lease)
        self.lock = (await self.client.call("/v3lockpb.Lock/Lock", request, timeout=120)).key

    async def write(self, value):
        """False when the lock is no longer ours."""
        held = pb.Compare(key=self.lock, target=pb.Compare.VERSION, result=pb.Compare.GREATER, version=0)
        put = pb.RequestOp(request_put=pb.PutRequest(key=b"guarded", value=value))
        return (await self.client.txn([held], [put])).succeeded


async def let_the_first_lease_expire():
    async with simulated_cluster(members=3, seed=7) as cluster:
        first, second = Guarded(cluster.client("m1")), Guarded(cluster.client("m2"))
        await first.acquire(ttl=10)
        assert await first.write(b"first")

        await second.acquire(ttl=60)  # waits until the first lease has ended, for nobody renews it
        assert await second.write(b"second")

        assert not await first.write(b"too late")
        assert (await cluster.client("m3").get(b"guarded")).kvs[0].value == b"second"


def test_a_holder_that_was_away_for_too_long_writes_nothing():
    asyncio.run(let_the_first_lease_expire())
