"""Dials of an address without a machine: rule 5 of the simulated network."""

import asyncio
import sys

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.simulation.clock import MachineClock
from gauntlet.simulation.loop import Loop
from gauntlet.simulation.net import Conditions, Network
from gauntlet.simulation.world import SECOND, World
from gauntlet.workloads.requests import NOWHERE

VACANT, STOPPED = "10.0.0.9", "10.0.0.2"
HEARTBEAT_SECONDS = 0.1
ETCD = pytest.param(
    "simulated:etcd:3.7.4",
    marks=[
        pytest.mark.integration,
        pytest.mark.needs("go"),
        pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
    ],
)


@pytest.mark.parametrize("host", [VACANT, STOPPED])
def test_every_refusal_is_prompt(host):
    world = World(1)
    network = Network(world, Conditions())
    machine = network.add_machine("m1", "10.0.0.1")
    network.add_machine("m2", STOPPED)
    loop = Loop(world, machine, MachineClock(world), *[pytest.fail] * 3)
    seconds = []

    async def dial():
        for _ in range(100):
            began = world.seconds
            with pytest.raises(ConnectionRefusedError):
                await loop.create_connection(asyncio.Protocol, host, 1)
            seconds.append(world.seconds - began)

    loop.call_soon(lambda: loop.create_task(dial()))
    world.run(world.now + 100 * SECOND, lambda: False)
    assert len(seconds) == 100
    assert max(seconds) < 0.01


@pytest.mark.parametrize("spec", ["simulated", ETCD])
def test_a_vacant_peer_url_of_the_leader_does_not_hold_up_forwarded_requests(spec, tmp_path):
    """A follower tries the leader's URLs in their sorted order, in which the vacant one comes first."""

    async def give_the_leader_a_vacant_url(client):
        leader_id = (await client.status()).leader
        listed = await client.call("/etcdserverpb.Cluster/MemberList", pb.MemberListRequest())
        leader = {member.ID: member for member in listed.members}[leader_id]
        update = pb.MemberUpdateRequest(ID=leader_id, peerURLs=[f"http://{NOWHERE[0]}", *leader.peerURLs])
        await client.call("/etcdserverpb.Cluster/MemberUpdate", update)
        return leader.name

    async def seconds_of_lookups(client):
        lease = await client.call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=600))
        request = pb.LeaseTimeToLiveRequest(ID=lease.ID)
        now, seconds = asyncio.get_running_loop().time, []
        for _ in range(60):
            began = now()
            await client.call("/etcdserverpb.Lease/LeaseTimeToLive", request)
            seconds.append(now() - began)
        return seconds

    async def main():
        async with create_target(spec, TargetOptions(tmp_path, nodes=3, seed=1)) as target:
            async with target.connect(target.members["m1"].direct, 9) as client:
                leader = await give_the_leader_a_vacant_url(client)
            follower = next(member for name, member in target.members.items() if name != leader)
            async with target.connect(follower.direct, 9) as client:
                return await seconds_of_lookups(client)

    assert max(asyncio.run(main())) < 2 * HEARTBEAT_SECONDS
