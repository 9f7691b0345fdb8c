"""How a fault writes a key, so that it sends no put to a store that is not tested for any."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gauntlet.harness.faults.fault import FaultContext, RunContext

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client


async def write(context: FaultContext, client: Client, key: str, value: str) -> int:
    """Gives the key this value, and returns the revision of that. Raises RpcError.

    Where the store's profile leaves puts out, it writes as an API server of Kubernetes does: by a transaction
    that compares the key's revision, and again if somebody else was faster.
    """
    from gauntlet.workloads.client import compare, get, put  # lists of faults do without

    if not isinstance(context, RunContext) or context.may_put:
        return int((await client.put(key, value)).header.revision)
    found = (await client.range(key)).kvs
    while True:
        revision = found[0].mod_revision if found else 0
        on_conflict = [get(key)] if revision else []
        response = await client.txn([compare(key, "mod", "=", revision)], [put(key, value)], on_conflict)
        if response.succeeded:
            return int(response.header.revision)
        found = (await client.range(key)).kvs
