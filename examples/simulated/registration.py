"""The code under test: service registration."""

import asyncio

from gauntlet.api.errors import RpcError

TTL = 5  # seconds


async def stay_registered(client, key, address):
    """Keeps the key in etcd until it is cancelled. The key expires when etcd hears nothing for TTL."""
    lease = None
    while True:
        try:
            if lease is None:
                granted = await client.lease_grant(TTL)
                await client.put(key, address, lease=granted.ID)
                lease = granted.ID
            async with asyncio.timeout(TTL), await client.lease_keep_alive(lease) as renewals:
                renewed = await renewals.receive()
            if renewed.TTL <= 0:  # expired, and the key went with it
                lease = None
        except RpcError, TimeoutError:
            pass  # the lease may still be alive, so try it again
        await asyncio.sleep(1)
