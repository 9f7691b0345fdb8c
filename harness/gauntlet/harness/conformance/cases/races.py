"""Conformance cases for races: of clients that create the same thing at once, exactly one succeeds.

The store must keep what that client sent. A faulty store can pass by chance. So a profile may accept the
failure of a case with "concurrent" in its name, and that entry is not reported as obsolete if the case
passes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.auth_users_and_roles import auth_case
from gauntlet.harness.conformance.cases.cluster import NOBODY, members
from gauntlet.harness.conformance.cases.election import campaign
from gauntlet.harness.conformance.cases.kubernetes import COMPACT_KEY, unchanged
from gauntlet.harness.conformance.cases.lock import lock
from gauntlet.harness.conformance.expect import expect, expect_error, expect_values
from gauntlet.harness.conformance.v2_client import V2Talk, v2_case
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from google.protobuf.message import Message

CLIENTS: Final = 6
ROUNDS: Final = 10  # the first also opens the connections, so its requests seldom meet
VALUES: Final = [b"%d" % client for client in range(CLIENTS)]


async def _race(t: Talk, requests: Sequence[Message], refusal: RpcError | None = None) -> int:
    """Sends the requests at once, and returns the index of the only one that succeeds.

    The others must fail with `refusal`. Without one they are txns whose comparison must fail.
    """
    outcomes = await asyncio.gather(
        *(t.outcome(request, via=f"/{client}") for client, request in enumerate(requests))
    )
    winners = []
    for client, outcome in enumerate(outcomes):
        if isinstance(outcome, RpcError):
            if refusal is None:
                raise outcome
            expect_error("a request that lost the race", outcome, refusal)
        elif refusal is not None or outcome.succeeded:
            winners.append(client)
    expect(f"successes among {len(requests)} concurrent requests", len(winners), 1)
    return winners[0]


async def _race_of_puts(t: Talk, guard: pb.Compare, *failure: pb.RequestOp) -> Any:
    """Has all clients race to put the key that `guard` compares. Returns the winner's stored KeyValue."""
    puts = [t.op_put(guard.key, value) for value in VALUES]
    winner = await _race(t, [pb.TxnRequest(compare=[guard], success=[put], failure=failure) for put in puts])
    found = await t.get(guard.key)
    expect_values(found, VALUES[winner])
    return found.kvs[0]


@case("kubernetes", timeout=60.0, compared=False)
async def one_of_concurrent_writes_of_an_object_succeeds(t: Talk) -> None:
    """Exactly one of several concurrent creations, updates, deletions or re-creations of an object
    succeeds.
    """
    for number in range(ROUNDS):
        key = str(number // 2)
        created = await _race_of_puts(t, unchanged(t, key, 0))
        updated = await _race_of_puts(t, unchanged(t, key, created.mod_revision), t.op_get(key))
        guard = unchanged(t, key, updated.mod_revision)
        delete = pb.TxnRequest(compare=[guard], success=[t.op_delete(key)], failure=[t.op_get(key)])
        await _race(t, [delete] * CLIENTS)
        expect_values(await t.get(key))


@case("kubernetes", timeout=60.0, compared=False)
async def one_of_concurrent_claims_to_compact_succeeds(t: Talk) -> None:
    version = next((kv.version for kv in (await t.get(COMPACT_KEY)).kvs), 0)
    for _ in range(ROUNDS):
        guard = pb.Compare(key=COMPACT_KEY, target=pb.Compare.VERSION, version=version)
        version = (await _race_of_puts(t, guard, t.op_get(COMPACT_KEY))).version


@case("txn", timeout=60.0, compared=False)
async def one_of_concurrent_creations_of_a_key_succeeds(t: Talk) -> None:
    for number in range(ROUNDS):
        await _race_of_puts(t, pb.Compare(key=t.k(f"a{number}"), target=pb.Compare.CREATE, create_revision=0))
        await _race_of_puts(t, pb.Compare(key=t.k(f"b{number}"), target=pb.Compare.VERSION, version=0))


@case("kv", timeout=60.0, compared=False)
async def one_of_concurrent_puts_creates_the_key(t: Talk) -> None:
    for key in map(str, range(ROUNDS)):
        puts = (t.put(key, prev_kv=True, via=f"/{client}") for client in range(CLIENTS))
        versions = sorted(response.prev_kv.version for response in await asyncio.gather(*puts))
        expect("previous versions", versions, list(range(CLIENTS)))


@case("lease", timeout=60.0, compared=False)
async def one_of_concurrent_grants_of_an_id_succeeds(t: Talk) -> None:
    for _ in range(ROUNDS):
        lease = t.new_lease()
        grants = [pb.LeaseGrantRequest(ID=lease, TTL=600 + client) for client in range(CLIENTS)]
        winner = await _race(t, grants, errors.LEASE_EXIST)
        granted = (await t.call(pb.LeaseTimeToLiveRequest(ID=lease))).grantedTTL
        expect("grantedTTL", granted, grants[winner].TTL)


@case("lease", group="alone", timeout=60.0, compared=False)
async def concurrent_grants_without_an_id_get_different_ones(t: Talk) -> None:
    for _ in range(ROUNDS):
        grants = (t.call(pb.LeaseGrantRequest(TTL=600), via=f"/{client}") for client in range(CLIENTS))
        expect("different IDs", len({response.ID for response in await asyncio.gather(*grants)}), CLIENTS)


@case("watch", compared=False)
async def one_of_concurrent_watches_with_an_id_is_created(t: Talk) -> None:
    request = pb.WatchRequest(create_request=t.watching("a", watch_id=7))
    channel = await t.open("/etcdserverpb.Watch/Watch", *[request] * CLIENTS)
    responses = [await channel.receive() for _ in range(CLIENTS)]
    expect("IDs of the watches", [response.watch_id for response in responses if not response.canceled], [7])


@auth_case(timeout=60.0, compared=False)
async def one_of_concurrent_additions_of_a_user_or_role_succeeds(t: Talk) -> None:
    for name in map(str, range(ROUNDS)):
        await _race(t, [pb.AuthUserAddRequest(name=name, password=name)] * CLIENTS, errors.USER_ALREADY_EXIST)
        await _race(t, [pb.AuthRoleAddRequest(name=name)] * CLIENTS, errors.ROLE_ALREADY_EXIST)


@case("cluster", fresh=True, timeout=60.0, compared=False)
async def one_of_concurrent_additions_of_a_member_succeeds(t: Talk) -> None:
    """Exactly one of several concurrent additions of a member succeeds. The others may get no response,
    because Raft drops a membership change while another is pending.
    """
    request = pb.MemberAddRequest(peerURLs=NOBODY, isLearner=True)
    calls = [asyncio.create_task(t.outcome(request)) for _ in range(CLIENTS)]
    try:
        for next_call in asyncio.as_completed(calls):
            if not isinstance(await next_call, RpcError):
                break
        expect("members", len(await members(t)), 2)
        successes = sum(call.done() and not isinstance(call.result(), RpcError) for call in calls)
        expect(f"successes among {CLIENTS} concurrent requests", successes, 1)
    finally:
        await ended(*calls)


async def _one_holder_at_a_time(t: Talk, acquire: Callable[[Talk, int], Message]) -> None:
    """Has all clients request a lock or a leadership at once, and checks that they hold it in turn.

    Each holder checks that its key is the oldest, and then revokes its lease.
    """

    async def hold(lease: int) -> None:
        await t.call(acquire(t, lease))
        oldest = min((await t.call(t.all())).kvs, key=lambda kv: kv.create_revision)
        expect("lease of the oldest key, as the holder reads it", oldest.lease, lease)
        await t.call(pb.LeaseRevokeRequest(ID=lease))

    leases = [await t.grant() for _ in range(CLIENTS)]
    holders = [asyncio.create_task(hold(lease)) for lease in leases]
    try:
        await asyncio.gather(*holders)
    finally:
        await ended(*holders)


@case("lock", timeout=60.0, compared=False)
async def concurrent_contenders_hold_one_at_a_time(t: Talk) -> None:
    await _one_holder_at_a_time(t, lock)


@case("election", timeout=60.0, compared=False)
async def concurrent_candidates_lead_one_at_a_time(t: Talk) -> None:
    await _one_holder_at_a_time(t, campaign)


@v2_case(timeout=60.0, compared=False)
async def one_of_concurrent_creations_succeeds(v: V2Talk) -> None:
    for key in "abc":
        bodies = await asyncio.gather(*(v.put(key, value.decode(), prevExist=False) for value in VALUES))
        created = [body["node"]["value"] for body in bodies if "errorCode" not in body]
        expect("values that were created", created, [(await v.get(key))["node"]["value"]])
