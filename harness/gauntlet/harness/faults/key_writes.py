"""Writes keys on behalf of faults, and avoids KV/Put on a store whose profile leaves it out."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gauntlet.harness.faults.fault import FaultContext, RunContext

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client


async def write(context: FaultContext, client: Client, key: str, value: str) -> int:
    """Writes `value` to the key, and returns the write's revision. Raises RpcError.

    If the store's profile leaves puts out, it writes as a Kubernetes API server does: with a transaction that
    compares the key's revision, and that is retried after a conflict.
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
