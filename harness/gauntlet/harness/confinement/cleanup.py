"""Removes the keys and leases of a run from an external cluster."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from gauntlet.api.errors import LEASE_NOT_FOUND, PERMISSION_DENIED, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.confinement.session import Session
from gauntlet.harness.settings.spec import TargetSpec
from gauntlet.harness.settings.terms import chosen_prefix
from gauntlet.harness.targets.foreign import not_offered
from gauntlet.workloads.client import compare, delete, get
from gauntlet.workloads.workload import together

AT_ONCE: Final = 32  # requests about leases


@dataclass(frozen=True, slots=True)
class Removed:
    keys: int
    leases: int


def command(target: str, prefix: str, credentials: str) -> str:
    """That removes what runs have left below this prefix."""
    words = ["--target", TargetSpec.parse(target).members, "--prefix", prefix]
    return shlex.join(
        ["gauntlet", "cleanup", *words, *(["--credentials", credentials] if credentials else [])]
    )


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
    return Removed(keys, len(revoked))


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
