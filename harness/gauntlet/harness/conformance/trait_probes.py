"""Probes a store for traits (named differences from etcd) and missing RPCs, to draft or verify its
profile.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.checkers.traits import MEANINGS, Trait
from gauntlet.harness.conformance.case import Case, Needs
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.kubernetes import objects, remove, unchanged, update
from gauntlet.harness.conformance.expect import Mismatch, expect, expect_that
from gauntlet.harness.settings.target_spec import Version
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.workloads.client import PATHS
from gauntlet.workloads.workload import together

AREA: Final = "profile"
RACES: Final = 60  # writes of each client
BY_CHANCE: Final = (Trait.INEXACT_CONFLICTS, Trait.SKIPPED_REVISIONS, Trait.BARE_KEY_LISTS)
"""The traits (differences from etcd) that a store may have even though their probe passes."""
AUTH_STATUS: Final = "Auth/AuthStatus"  # etcd has it since 3.5, and most of 3.4 panics at it
PROBED_CALLS: Final = (
    *("KV/Put", "KV/DeleteRange", "KV/RangeStream", "Lease/LeaseGrant", "Lease/LeaseRevoke"),
    *("Lease/LeaseKeepAlive", "Lease/LeaseTimeToLive", "Lease/LeaseLeases", "Lock/Lock", "Election/Campaign"),
    *("Cluster/MemberList", "Maintenance/Status", "Maintenance/HashKV", AUTH_STATUS),
)
"""The RPCs that are tried on a store to see whether it supports them, when drafting its profile (its list of
differences from etcd). An empty request to each is harmless.
"""


async def _versions(t: Talk) -> None:
    await update(t, "a", b"2", *await objects(t, "a"))
    expect("versions after two writes", [kv.version for kv in (await t.get("a")).kvs], [2])


async def _previous_values(t: Talk) -> None:
    (created,) = await objects(t, "a")
    watcher = await t.watch("a", start_revision=created + 1)
    await update(t, "a", b"2", created)
    expect("a previous value", (await watcher.event()).HasField("prev_kv"), False)


async def _lease_ids(t: Talk) -> None:
    ids = {(await t.call(pb.LeaseGrantRequest(TTL=2))).ID for _ in range(2)}
    expect("different IDs of two leases", len(ids), 2)


async def _compaction(t: Talk) -> None:
    first, _, last = await objects(t, "a", "b", "c")
    await t.call(pb.CompactionRequest(revision=last, physical=True))
    response = await t.outcome(t.range("a", revision=first))
    expect_that("a compacted revision", isinstance(response, RpcError), "an error", response)


async def _conflicts(t: Talk) -> None:
    """Races writers on one key, and checks that each failed txn returns the key as of its header's
    revision.
    """

    async def write(via: str) -> None:
        revision = 0
        for _ in range(RACES):
            response = await t.txn([unchanged(t, "a", revision)], [t.op_put("a")], [t.op_get("a")], via=via)
            if not response.succeeded:
                shown = response.responses[0].response_range.kvs
                revision = shown[0].mod_revision if shown else 0
                held = (await t.get("a", revision=response.header.revision, via=via)).kvs
                expect("pair at the revision of a conflict", list(shown), list(held))

    await together(write(f"/{number}") for number in range(8))


async def _revisions(t: Talk) -> None:
    """Makes writes fail, alone and in races, and checks that the successful ones have consecutive
    revisions.
    """
    taken = await objects(t, "a", "b")
    await update(t, "a", b"stale", taken[1])
    await remove(t, "a", taken[1])

    async def write(key: str, via: str) -> None:
        response = await t.txn([unchanged(t, key, 0)], [t.op_put(key)], via=via)
        if response.succeeded:
            taken.append(response.header.revision)

    for key in map(str, range(RACES // 2)):
        await together(write(key, f"/{number}") for number in range(4))
    taken += await objects(t, "last")
    expect("revisions that the writes took", max(taken) - min(taken) + 1, len(taken))


async def _key_lists(t: Talk) -> None:
    """Checks that a `keys_only` range returns a key's metadata and omits only its value.

    The key has no lease, because etcd 3.7 omits the lease there too.
    """
    await objects(t, "a")
    (pair,) = (await t.call(t.all())).kvs
    pair.ClearField("value")
    expect("pairs of a list of keys", list((await t.call(t.all(keys_only=True))).kvs), [pair])


async def _served(rpc: str, t: Talk) -> None:
    method = services[path := PATHS[rpc]]
    try:
        with suppress(Mismatch):  # no response at all is no refusal
            if method.unary:
                await t.call(method.request(), path, timeout=1.0)
            else:
                await (await t.open(path, method.request())).receive(1.0)
    except RpcError as error:
        expect_that(rpc, not not_offered(error), "a call that is served", error)


_AS_IN_ETCD: Final[dict[str, Callable[[Talk], Awaitable[None]]]] = {
    Trait.NO_KEY_VERSIONS: _versions,
    Trait.PREVIOUS_VALUES_ALWAYS: _previous_values,
    Trait.LEASES_ARE_TTLS: _lease_ids,
    Trait.LATE_COMPACTION: _compaction,
    Trait.INEXACT_CONFLICTS: _conflicts,
    Trait.SKIPPED_REVISIONS: _revisions,
    Trait.BARE_KEY_LISTS: _key_lists,
}


def probes(entries: Iterable[str]) -> list[Case]:
    """Returns a case for each trait or RPC in `entries`, which passes if the store is like etcd in that
    respect.
    """
    return [
        Case(
            AREA,
            str(entry),
            _AS_IN_ETCD.get(entry, partial(_served, entry)),
            MEANINGS[Trait(entry)] if entry in _AS_IN_ETCD else f"the store does not serve {entry}",
            since=Version.parse("3.5" if entry == AUTH_STATUS else "3.0"),
            until=None,
            needs=Needs(),
            timeout=60.0,
            compared=False,
        )
        for entry in entries
    ]
