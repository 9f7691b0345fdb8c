"""Removes the keys and leases of a run from an external cluster."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final

from gauntlet.api.errors import LEASE_NOT_FOUND, PERMISSION_DENIED, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.external_limits import chosen_prefix
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.workloads.client import compare, delete, get
from gauntlet.workloads.workload import together

AT_ONCE: Final = 32  # requests about leases
LOOKS: Final = 3  # for keys that outlast their deletion
_LOOK_AGAIN: Final = 0.3  # seconds


class KeysRemain(HarnessError):
    """The cluster has acknowledged the deletion of a run's keys, and still has some."""


@dataclass(frozen=True, slots=True)
class Removed:
    keys: int
    leases: int


def command(target: str, prefix: str, credentials: str) -> str:
    """Returns the `gauntlet cleanup` command line that removes what runs have left below this prefix."""
    words = ["--target", TargetSpec.parse(target).members, "--prefix", prefix]
    return shlex.join(
        ["gauntlet", "cleanup", *words, *(["--credentials", credentials] if credentials else [])]
    )


async def clear(session: Session, prefix: str, leases: Iterable[int]) -> Removed:
    """Deletes a run's keys, except its marker key, and revokes these leases. May raise RpcError."""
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
    """Deletes a run's keys, revokes these leases, and finally deletes the run's marker key.

    Raises KeysRemain, and keeps the marker, if an endpoint still has keys of the run.
    """
    removed = await clear(session, prefix, leases)
    await _verify(session, f"{prefix}/".encode())
    await _delete(session, prefix.encode())
    return removed


async def _verify(session: Session, below: bytes) -> None:
    """Raises KeysRemain if an endpoint still has keys with the prefix `below`, after repeated deletions.

    It asks every endpoint that responds, because members that have diverged do not delete the same keys.
    """
    request = pb.RangeRequest(key=below, range_end=prefix_end(below), limit=1)

    async def has_keys(client: EtcdClient) -> bool:
        try:
            return bool((await session.call_at(client, "KV/Range", request)).kvs)
        except RpcError:
            return False

    for _ in range(LOOKS):
        left = await asyncio.gather(*map(has_keys, session.clients))
        if not any(left):
            return
        await asyncio.sleep(_LOOK_AGAIN)
        await _delete(session, below, prefix_end(below))
    addresses = [client.endpoint for client, has in zip(session.clients, left, strict=True) if has]
    raise KeysRemain(f"{', '.join(addresses)} still has keys below {below.decode()} after their deletion")


async def existing(session: Session, leases: range) -> list[int]:
    """Returns the lease IDs in the range `leases` that exist in the cluster.

    If the user may not list leases, as one limited to a prefix may not, it tries each ID.
    """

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
    """Deletes a key or a range, and returns how many keys were deleted.

    Stores for Kubernetes may lack DeleteRange. There, each key is deleted in a transaction on its revision.
    """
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
