"""Detects whether other clients of an external cluster wrote or compacted during a conformance case.

It does so without reading their keys.
"""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.api.errors import COMPACTED, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient

_EVENT_SECONDS: Final = 5.0
_LOOK_AGAIN: Final = 0.01


async def compacted_since(client: EtcdClient, prefix: bytes, base: int) -> bool:
    """Returns whether `base`, the revision at which the case began, has been compacted."""
    try:
        await client.get(prefix, revision=base)
    except RpcError as error:
        return error == COMPACTED
    return False


async def written_since(client: EtcdClient, prefix: bytes, base: int) -> bool:
    """Returns whether a revision after `base` changed no key under `prefix`, which suggests another writer.

    Returns False if the store does not give the events needed to decide.
    """
    create = pb.WatchCreateRequest(key=prefix, range_end=prefix_end(prefix), start_revision=base + 1)
    own: set[int] = set()
    try:
        last = (await client.put(prefix + b"end", b"")).header.revision
        async with await client.watch(pb.WatchRequest(create_request=create)) as stream:
            while last not in own:
                response = await stream.receive(_EVENT_SECONDS)
                if response is None or response.canceled:
                    return False
                own.update(event.kv.mod_revision for event in response.events)
    except RpcError, TimeoutError:
        return False
    return not own.issuperset(range(base + 1, last))


async def written_while_idle(client: EtcdClient, prefix: bytes, seconds: float) -> bool:
    """Returns whether the revision advances within `seconds` while this client writes nothing.

    This distinguishes writes by other clients from a store that skips revisions.
    """
    try:
        async with asyncio.timeout(seconds):
            first = (await client.get(prefix)).header.revision
            while True:
                await asyncio.sleep(_LOOK_AGAIN)
                if (await client.get(prefix)).header.revision > first:
                    return True
    except RpcError, TimeoutError:
        return False
