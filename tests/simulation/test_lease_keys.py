"""Who asks for the keys of a lease while one is attached."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.simulation.testing import simulated_cluster

AUTH = "/etcdserverpb.Auth/"


async def log_in(client: EtcdClient, name: str) -> EtcdClient:
    client.token = (
        await client.call(f"{AUTH}Authenticate", pb.AuthenticateRequest(name=name, password=name))
    ).token
    return client


async def ask_until_refused(client: EtcdClient, lease: int) -> None:
    request = pb.LeaseTimeToLiveRequest(ID=lease, keys=True)
    with suppress(RpcError):
        while True:
            assert not (await client.call("/etcdserverpb.Lease/LeaseTimeToLive", request)).keys


def test_a_user_without_the_right_is_never_told_the_key() -> None:
    async def run() -> None:
        async with simulated_cluster(3, seed=1, flags=["--bcrypt-cost=4"]) as cluster:
            root = cluster.client()
            for name in ("root", "eve"):
                await root.call(f"{AUTH}UserAdd", pb.AuthUserAddRequest(name=name, password=name))
            await root.call(f"{AUTH}UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
            await root.call(f"{AUTH}AuthEnable", pb.AuthEnableRequest())
            await log_in(root, "root")
            curious = [await log_in(cluster.client(member), "eve") for member in cluster.members]
            for number in range(10):
                lease = (await root.lease_grant(60)).ID
                asking = (ask_until_refused(client, lease) for client in curious)
                await asyncio.gather(*asking, root.put(b"secret %d" % number, b"", lease=lease))

    asyncio.run(run())
