"""The web UI's listing of leases, with their keys and remaining TTL."""

from __future__ import annotations

import asyncio
import heapq

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ui.client import Client, Json
from gauntlet.ui.keys import escape

PAGE = 50  # leases
KEYS_IN_LIST, KEYS_ALONE = 5, 1000


def lease_name(lease: int) -> str:
    """Formats a lease ID as etcdctl prints it, in 16 hexadecimal digits."""
    return f"{lease:016x}"


async def leases(client: Client, page: int = 0, only: str = "") -> Json:
    """Returns one page of `leases` sorted by ID, or just the lease whose hex ID is `only`.

    Times are in seconds.
    """
    if only:
        ids = [int(only, 16)]
    else:
        ids = sorted(
            each.ID for each in (await client.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
        )
    last = max(len(ids) - 1, 0) // PAGE
    page = min(page, last)
    most_keys = KEYS_ALONE if only else KEYS_IN_LIST
    found = await asyncio.gather(*(_lease(client, each, most_keys) for each in ids[page * PAGE :][:PAGE]))
    alive = [each for each in found if each["granted"]]
    return {"leases": alive, "count": len(ids), "page": page, "pages": last + 1}


async def _lease(client: Client, lease: int, most_keys: int) -> Json:
    """Returns a lease's ID, TTLs and first `most_keys` keys as JSON.

    `count` is the number of its keys, or None if the user may not read them.
    """
    try:
        answer = await client.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
        count = len(answer.keys)
    except RpcError as error:
        if error.code is not Code.PERMISSION_DENIED:
            raise
        answer = await client.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease))
        count = None
    return {
        "id": lease_name(lease),
        "left": answer.TTL,
        "granted": answer.grantedTTL,
        "keys": [escape(key) for key in heapq.nsmallest(most_keys, answer.keys)],
        "count": count,
    }
