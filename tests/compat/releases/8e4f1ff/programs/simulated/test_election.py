"""A service elects a leader through etcd. While a member is paused, there must never be two leaders."""

import asyncio

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.simulation.testing import simulated_cluster

TTL = 10


class Candidate:
    """Leads while its key is there. It stops leading before its lease can have ended."""

    def __init__(self, name, client):
        self.name, self.client = name, client
        self.until = 0.0

    @property
    def leads(self):
        return asyncio.get_running_loop().time() < self.until

    async def run(self):
        while True:
            try:
                lease = (await self.client.lease_grant(TTL)).ID
                await self.hold(lease)
            except RpcError:
                await asyncio.sleep(0.5)

    async def hold(self, lease):
        free = pb.Compare(key=b"leader", target=pb.Compare.VERSION, version=0)
        take = pb.RequestOp(request_put=pb.PutRequest(key=b"leader", value=self.name, lease=lease))
        mine = False
        while True:
            asked = asyncio.get_running_loop().time()
            async with await self.client.lease_keep_alive(lease) as renewal:
                if (await renewal.receive()).TTL == 0:
                    return
            mine = mine or (await self.client.txn([free], [take])).succeeded
            if mine:
                self.until = asked + TTL
            await asyncio.sleep(1)


async def pause_the_leader_of_etcd():
    async with simulated_cluster(members=3, seed=7) as cluster:
        candidates = [Candidate(b"one", cluster.client("m1")), Candidate(b"two", cluster.client("m2"))]
        running = [asyncio.create_task(candidate.run()) for candidate in candidates]
        await asyncio.sleep(5)
        assert sum(candidate.leads for candidate in candidates) == 1

        etcd_leader = cluster.leader
        await cluster.pause(etcd_leader)
        for _ in range(600):
            await asyncio.sleep(0.1)
            assert sum(candidate.leads for candidate in candidates) <= 1
        await cluster.resume(etcd_leader)
        await asyncio.sleep(TTL)

        assert cluster.leader != etcd_leader
        assert sum(candidate.leads for candidate in candidates) == 1
        for task in running:
            task.cancel()


def test_there_is_at_most_one_leader_while_a_member_is_paused():
    asyncio.run(pause_the_leader_of_etcd())
