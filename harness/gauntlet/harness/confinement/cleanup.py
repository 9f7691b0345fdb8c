"""The marker of a run in an external cluster, and the removal of what a run has written there.

A run's first write is its marker: the key PREFIX/run-ID, whose value says how many lease IDs the run has. The
marker is deleted last. So a killed run can be found from any machine, and keys without a marker are never
deleted, whichever prefix is given.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final

from gauntlet.api.errors import LEASE_NOT_FOUND, PERMISSION_DENIED, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.confinement.guard import lease_ids
from gauntlet.harness.confinement.session import Session
from gauntlet.harness.confinement.terms import RUN, chosen_prefix
from gauntlet.harness.target_spec import without_proxy
from gauntlet.harness.targets.base import Target, TargetError
from gauntlet.harness.targets.foreign import not_offered
from gauntlet.workloads.client import compare, delete, get, put
from gauntlet.workloads.workload import together

AT_ONCE: Final = 32  # requests about leases
_MARKER: Final = re.compile(rb"etcd-gauntlet run, format (\d+), (.*)", re.DOTALL)
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class Removed:
    prefix: str
    keys: int
    leases: int


def command(target: str, prefix: str, credentials: str) -> str:
    """That removes what runs have left below this prefix."""
    words = ["--target", without_proxy(target), "--prefix", prefix]
    return shlex.join(
        ["gauntlet", "cleanup", *words, *(["--credentials", credentials] if credentials else [])]
    )


async def write_marker(session: Session, prefix: str, leases: range) -> None:
    """As a transaction, because stores for Kubernetes may have no plain put."""
    value = f"etcd-gauntlet run, format {_FORMAT}, {len(leases)} lease IDs"
    create = pb.TxnRequest(compare=[compare(prefix, "mod", "=", 0)], success=[put(prefix, value)])
    await session.call("KV/Txn", create)


async def has_marker(session: Session, prefix: str) -> bool:
    return bool((await session.call("KV/Range", pb.RangeRequest(key=prefix.encode()))).kvs)


async def clear(session: Session, prefix: str, leases: Iterable[int]) -> Removed:
    """Deletes the keys of a run and revokes these leases; the marker stays. RpcError."""
    assert chosen_prefix(prefix) != prefix, "only the prefix of a run is ever cleared"

    async def revoke(lease: int) -> bool:
        try:
            await session.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))
        except RpcError as error:
            if error != LEASE_NOT_FOUND and not not_offered(error):
                raise
            return False
        return True

    below = f"{prefix}/".encode()
    keys = await _delete(session, below, prefix_end(below))
    revoked = await _those(leases, revoke)
    keys += await _delete(session, below, prefix_end(below))  # of writes that were still on their way
    return Removed(prefix, keys, len(revoked))


async def remove(session: Session, prefix: str, leases: Iterable[int]) -> Removed:
    """`clear`, and then the marker."""
    removed = await clear(session, prefix, leases)
    await _delete(session, prefix.encode())
    return removed


async def existing(session: Session, leases: range) -> list[int]:
    """Those that the cluster has. A user limited to a prefix may not list leases, and has to try each ID."""

    async def exists(lease: int) -> bool:
        return bool(
            (await session.call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease))).grantedTTL
        )

    try:
        listed = await session.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
    except RpcError as error:
        if not_offered(error):
            return []
        if error != PERMISSION_DENIED:
            raise
        return await _those(leases, exists)
    return [each.ID for each in listed.leases if each.ID in leases]


async def remove_runs(target: Target, prefix: str) -> AsyncIterator[Removed]:
    """Removes all runs below a prefix, or the one whose prefix it is. TargetError."""
    async with aclosing(Session(target)) as session:
        try:
            async for run, leases in _runs(session, prefix):
                yield await remove(session, run, await existing(session, leases))
        except RpcError as error:
            raise TargetError(f"cannot clean up below {prefix}/: {error.message}") from error


async def _runs(session: Session, prefix: str) -> AsyncIterator[tuple[str, range]]:
    """The prefix and the lease IDs of each run that has a marker."""
    start = (prefix + RUN if chosen_prefix(prefix) == prefix else prefix).encode()
    first = pb.RangeRequest(key=start, range_end=prefix_end(start), limit=1, keys_only=True)
    while kvs := (await session.call("KV/Range", first)).kvs:
        first.key, run = kvs[0].key + b"\0", kvs[0].key.decode(errors="replace")
        if chosen_prefix(run) != chosen_prefix(prefix):
            continue
        for kv in (await session.call("KV/Range", pb.RangeRequest(key=kvs[0].key))).kvs:
            if (marker := _MARKER.fullmatch(kv.value)) is None:
                continue
            count = re.fullmatch(rb"(\d{1,10}) lease IDs", marker[2])
            if int(marker[1]) != _FORMAT or count is None:
                raise TargetError(
                    f"the marker {run} is of another version of Gauntlet: clean up with that one"
                )
            yield run, lease_ids(run, int(count[1]))


async def _delete(session: Session, key: bytes, end: bytes = b"") -> int:
    """How many keys were deleted. Stores for Kubernetes may delete only one at a time, by its revision."""
    try:
        return int(
            (await session.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key, range_end=end))).deleted
        )
    except RpcError as error:
        if not not_offered(error):
            raise
    found: Any = await session.call("KV/Range", pb.RangeRequest(key=key, range_end=end))
    ours = [kv for kv in found.kvs if kv.key == key or key <= kv.key < end]  # the store is under test
    for kv in ours:
        unchanged = compare(kv.key, "mod", "=", kv.mod_revision)
        request = pb.TxnRequest(compare=[unchanged], success=[delete(kv.key)], failure=[get(kv.key)])
        await session.call("KV/Txn", request)
    return len(ours)


async def _those(leases: Iterable[int], holds: Callable[[int], Awaitable[bool]]) -> list[int]:
    waiting, found = iter(leases), []

    async def ask() -> None:
        for lease in waiting:
            if await holds(lease):
                found.append(lease)

    await together(ask() for _ in range(AT_ONCE))
    return found
