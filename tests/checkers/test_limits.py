"""Every excuse and every allowance has one violation that it covers, and one just beyond it that is reported.

The excuses are read from the source: each argument `excuse=`, each text that is assigned to a variable
`excuse`, and each result of a function named `excuse` or `_excuse`. The allowances are read from their page
of the manual. Each needs a `Pair` here, or the name of a test elsewhere that has both sides. The known bugs
that suppress violations have their pairs in `tests/harness/known_bugs/test_preconditions.py`.
"""

from __future__ import annotations

import ast
import asyncio
import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import AsyncMock

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.facts import DEFAULT_QUOTA, Facts, MemberFacts
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.run import Run, ScenarioClients
from gauntlet.checkers.service import silence
from gauntlet.harness.analysis import liveness
from gauntlet.harness.application.recovery_rules import Gravity
from gauntlet.harness.engine.liveness.clear_induced_errors import Remedies
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.post_fault_trials import Liveness
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import QuorumTrial, Trial
from gauntlet.harness.text.member_log_parser import DAMAGED, RESTORED
from support import vote_logs
from support.application_script import APP1, APP2, DATA, LOCK, WORKLOAD, Contest, Listed, Outage, Script
from support.application_script import BROKEN as DISCONNECTED
from support.history_lines import SECOND, Line, answer, call, fault, kv, message, run_of, stream, watcher
from support.scripted_service import LOST, A, B, Service
from support.vote_logs import CAST, RECEIVED, starts

ROOT = Path(__file__).parents[2]
RULES = (ROOT / "checkers/gauntlet/checkers", ROOT / "harness/gauntlet/harness")


class Pair(NamedTuple):
    """`judge` returns the codes of the violations in a history that differs only by its argument."""

    judge: Callable[[Any], set[str]]
    covered: Any
    beyond: Any
    code: str


class NotedPair(Pair):
    """Its excuse turns the violation into a note, so `judge` also returns the texts of the notes."""


def own_run(*lines: Any, elected: float | None = None, **fields: Any) -> Run:
    """Returns a run on a cluster that Gauntlet started. m1 leads, and m2 from the second `elected` on."""
    leaders = [(-10 * SECOND, "m1")]
    if elected is not None:
        leaders.append((round(elected * SECOND), "m2"))
    usual = {"direct": True, "flags": (), "leaders": leaders, "leader_changes": [at for at, _ in leaders]}
    return replace(run_of(*lines), **usual | fields)


def codes(check: str, *lines: Any, **fields: Any) -> set[str]:
    result = by_name(check)(own_run(*lines, **fields))
    assert "guarantees" in result.details, result.summary
    return {finding["code"] for finding in result.findings}


def codes_of_rule(rule: Callable[..., None], *arguments: Any, **more: Any) -> set[str]:
    tally = Tally(tuple(liveness.check_liveness.guarantees))
    rule(*arguments, tally=tally, **more)
    return {finding.code for finding in tally.findings}


def failed(rpc: str, at: float, request: Line, error: errors.RpcError, took: float = 0.01) -> Line:
    status = {"code": error.code.name, "message": error.message}
    return call(rpc, at, request, error=error.message, took=took) | {"error": status}


def on_m2(line: Line) -> Line:
    return line | {"member": "m2"}


# ---- leases ----

NEW_STORE = call("KV/Range", 0, {"key": "a"}, answer(1))


def grant(ttl: int) -> Line:
    return call("Lease/LeaseGrant", 1, {"ID": 7, "TTL": ttl}, answer(1, ID=7, TTL=ttl))


def renewal(at: float, ttl: int = 60) -> list[Line]:
    response = answer(1, ID=7, TTL=ttl)
    return stream("Lease/LeaseKeepAlive", (at, "request", {"ID": 7}), (at + 0.1, "response", response))


def gone(at: float) -> Line:
    return failed("Lease/LeaseRevoke", at, {"ID": 7}, errors.LEASE_NOT_FOUND)


def listed(at: float) -> Line:
    return call("Lease/LeaseLeases", at, {}, answer(1, leases=[{"ID": 7}]))


REVOKED = call("Lease/LeaseRevoke", 9, {"ID": 7}, answer(1))
RENEWED_BY_A_FORMER_LEADER = Pair(
    lambda at: codes("lease", grant(60), REVOKED, renewal(at), elected=10), 14.9, 15.1, "lease-came-back"
)
DENIED_BY_A_FORMER_LEADER = Pair(
    lambda at: codes("lease", grant(60), renewal(at, 0), elected=10), 14.9, 15.1, "lease-ended-early"
)
LISTED_BY_A_MEMBER_BEHIND = Pair(
    lambda end: codes("lease", grant(5), on_m2(listed(30)), faults=[fault("lag", "m2", 2, end)]),
    *(25.1, 24.9, "lease-outlived-ttl"),
)
LATE_EXPIRY = Pair(lambda at: codes("lease", grant(5), listed(at)), 11.1, 11.2, "lease-outlived-ttl")
DRIFT = Pair(lambda at: codes("lease", grant(100), gone(at)), 100.1, 99.9, "lease-ended-early")
LINGERING_REVOCATION = Pair(
    lambda at: codes("lease", grant(60), call("Lease/LeaseRevoke", 2, {"ID": 7}), renewal(at), gone(20)),
    *(12, 12.2, "lease-ended-early"),
)

# ---- keys, watches and maintenance ----

TWO_PUTS = [call("KV/Put", at, {"key": "a", "value": str(at)}, answer(at)) for at in (2, 3)]
A2, A3 = kv("a", "2", 2, 2, 1), kv("a", "3", 3, 2, 2)


def sorted_backwards(value_of_b: str) -> set[str]:
    puts = [call("KV/Put", 2, {"key": "a", "value": "1"}, answer(2))]
    puts.append(call("KV/Put", 3, {"key": "b", "value": value_of_b}, answer(3)))
    request = {"key": "a", "range_end": "z", "sort_target": "VALUE", "sort_order": "ASCEND"}
    kvs = [kv("b", value_of_b, 3, 3, 1), kv("a", "1", 2, 2, 1)]
    return codes("etcd", NEW_STORE, *puts, call("KV/Range", 4, request, answer(3, kvs=kvs, count=2)))


def refused_with_two_defects(error: errors.RpcError) -> set[str]:
    request = {"key": "z", "lease": 7, "ignore_value": True}
    return codes("responses", NEW_STORE, failed("KV/Put", 1, request, error))


def refused_as_too_deep(levels: int) -> set[str]:
    request: Line = {}
    for _ in range(levels):
        request = {"success": [{"request_txn": request}]}
    return codes("responses", failed("KV/Txn", 1, request, errors.TOO_MANY_OPS))


def without_previous_value(compacted: int) -> set[str]:
    compaction = call("KV/Compact", 3.2, {"revision": compacted}, answer(3))
    events = [(2.2, answer(2, events=[{"kv": A2}])), (4, answer(3, events=[{"kv": A3}]))]
    watch = watcher({"key": "a", "prev_kv": True}, (0.1, answer(1, created=True)), *events)
    return codes("watch", *TWO_PUTS, compaction, watch)


def applied_ahead(applied: int) -> set[str]:
    header = {"cluster_id": 9, "member_id": 1, "revision": 1, "raft_term": 2}
    status = {"header": header, "raftIndex": 10, "raftAppliedIndex": applied, "raftTerm": 2}
    return codes("responses", call("Maintenance/Status", 5, {}, status, took=0.001))


def different_hashes(compacted: int) -> set[str]:
    compactions = [call("KV/Compact", at, {"revision": at}, answer(9), took=9) for at in (3, 5)]
    hashes = [
        call("Maintenance/HashKV", 6, {"revision": 9}, answer(9, hash=7, compact_revision=3)),
        on_m2(call("Maintenance/HashKV", 7, {"revision": 9}, answer(9, hash=8, compact_revision=compacted))),
    ]
    return codes("cluster", *compactions, *hashes)


def corrupt_after_damage(start: float) -> set[str]:
    alarms = call("Maintenance/Alarm", 5, {}, answer(1, alarms=[{"memberID": 1, "alarm": "CORRUPT"}]))
    return codes("cluster", alarms, faults=[fault("damage", "m1", start, start + 1)])


def full(quota: int) -> set[str]:
    refused = failed("KV/Put", 1, {"key": "a"}, errors.NO_SPACE)
    return codes("responses", NEW_STORE, refused, flags=[f"--quota-backend-bytes={quota}"])


# ---- members and users ----

FIRST, LEARNER = (
    {"ID": 1, "clientURLs": ["http://1"]},
    {"ID": 2, "isLearner": True, "peerURLs": ["http://m:2"]},
)
ADDED = call(
    "Cluster/MemberAdd",
    1,
    {"isLearner": True, "peerURLs": ["http://m:2"]},
    answer(1, member=LEARNER, members=[FIRST, LEARNER]),
)
ENABLED = call("Auth/AuthEnable", 1, {}, answer(1))
AS_ANN = {"user": "ann", "token": 5}


def voter_after_a_refusal(has_started: bool) -> set[str]:
    refused = failed("Cluster/MemberPromote", 2, {"ID": 2}, errors.LEARNER_NOT_READY) | {"outcome": "unknown"}
    voter = message(ID=2, peerURLs=["http://m:2"], clientURLs=["http://2"] if has_started else None)
    return codes(
        "cluster", ADDED, refused, call("Cluster/MemberList", 3, {}, answer(1, members=[FIRST, voter]))
    )


def id_exists(url: str) -> set[str]:
    refused = failed("Cluster/MemberAdd", 2, {"peerURLs": [url]}, errors.MEMBER_EXIST)
    return codes("responses", NEW_STORE, ADDED, refused)


def token_refused_and_accepted(lagging: str) -> set[str]:
    enforced = failed("KV/Range", 2, {"key": "a"}, errors.USER_EMPTY)
    refused = failed("KV/Range", 3, {"key": "a"}, errors.INVALID_AUTH_TOKEN) | AS_ANN
    accepted = failed("KV/Range", 5, {"key": "a"}, errors.PERMISSION_DENIED) | AS_ANN
    root = [
        call("Auth/UserAdd", 0, {"name": "root", "password": "p"}, answer(1)),
        call("Auth/UserGrantRole", 0.5, {"user": "root", "role": "root"}, answer(1)),
    ]
    return codes("auth", root, ENABLED, enforced, refused, accepted, faults=[fault("lag", lagging, 2.5, 4)])


def waiter_with_anothers_error(switches: list[Line]) -> set[str]:
    text = f"rpc error: code = Unauthenticated desc = {errors.INVALID_AUTH_TOKEN.message}"
    refused = failed("Lock/Lock", 5, {"name": "l"}, errors.RpcError(errors.Code.UNKNOWN, text))
    return codes("responses", NEW_STORE, *switches, refused)


# ---- errors ----

BROKEN = errors.RpcError(errors.Code.INTERNAL, "index out of range")
NO_DOWNGRADE = errors.RpcError(errors.Code.FAILED_PRECONDITION, "etcdserver: no inflight downgrade job")


def error_of_a_call(error: errors.RpcError, covered: str, beyond: str) -> Pair:
    return Pair(
        lambda rpc: codes("responses", failed(rpc, 1, {"key": "a"}, error)),
        *(covered, beyond, "error-without-cause"),
    )


def error_of_a_client(**tags: bool) -> Pair:
    """Such a client may get errors in other words, but none of etcd's own without its cause."""
    return Pair(
        lambda error: codes("responses", failed("KV/Put", 1, {"key": "a"}, error) | tags),
        *(BROKEN, errors.EMPTY_KEY, "error-without-cause"),
    )


def ended_without_an_error(rpc: str) -> set[str]:
    request = {"name": "e"} if rpc == "Election/Observe" else {"create_request": {"key": "a"}}
    return codes(
        "responses", stream(rpc, (0, "request", request), (3, "ended", {"code": "OK", "message": ""}))
    )


def websocket_ended(link: str = "client>m1", at: float = 5, websocket: bool = True) -> set[str]:
    lines = stream(
        "Watch/Watch",
        (at - 0.01, "request", {"create_request": {"key": "a"}}),
        (at, "ended", {"code": "OK", "message": ""}),
    )
    tagged = [line | {"websocket": websocket} for line in lines]
    return codes("responses", tagged, faults=[fault("clients", link, 4, 6)])


WEBSOCKET_ENDS = [
    Pair(websocket_ended, "client>m1", "client>m2", "stream-ended-without-cause"),
    Pair(lambda at: websocket_ended(at=at), 6.9, 7.1, "stream-ended-without-cause"),
    Pair(lambda websocket: websocket_ended(websocket=websocket), True, False, "stream-ended-without-cause"),
]
INTERNAL_ERROR = Pair(
    lambda at: codes("responses", failed("KV/Range", at, {"key": "a"}, BROKEN), faults=[RESTART]),
    *(5.9, 6.1, "error-without-cause"),
)
RESTART = fault("restart", "m1", 4, 6)


def error_beside(link: str, at: float = 5, **fields: Any) -> set[str]:
    """m1 fails a read in its own words, and the link is cut from second 4 to second 6."""
    cut = fault("partition", link, 4, 6)
    return codes("responses", failed("KV/Range", at, {"key": "a"}, BROKEN), faults=[cut], **fields)


def error_while_others_recover(at: float) -> set[str]:
    cut = fault("partition", "m1>backend", 4, 6) | {"served_ns": 20 * SECOND}
    return codes("responses", failed("KV/Range", at, {"key": "a"}, BROKEN), faults=[cut])


def error_without_its_leader(**fields: Any) -> set[str]:
    """m2 leads."""
    return error_beside(
        "m1>m2", **{"leaders": [(-10 * SECOND, "m2")], "facts": Facts(full_api=False)} | fields
    )


def cancellation_beside(link: str, at: float = 5) -> set[str]:
    lost = answer(1, canceled=True, cancel_reason="the database has gone away")
    watch = watcher({"key": "a"}, (1, answer(1, created=True)), (at, lost))
    return codes("responses", watch, faults=[fault("partition", link, 4, 6)])


# ---- service ----

SERVED = [call("KV/Range", step / 10, {"key": "b"}, answer(3), took=0.01) for step in range(100)]
TIMED_OUT = errors.RpcError(errors.Code.DEADLINE_EXCEEDED, "Deadline Exceeded")


def lost_reads(times: tuple[float, ...] = (1, 4, 7), **fields: Any) -> set[str]:
    lost = [
        failed("KV/Range", at, {"key": "a"}, TIMED_OUT, took=1.5) | {"outcome": "unknown"} for at in times
    ]
    run = own_run(*SERVED, *lost, **fields)
    clients = {operation.client for operation in run.history}
    return codes_of_rule(silence.lost_responses, run, clients, silence.Promptness(run))


def unavailable(times: tuple[float, ...]) -> set[str]:
    run = own_run(*SERVED, *(failed("KV/Put", at, {"key": "a"}, errors.NO_LEADER) for at in times))
    return codes_of_rule(silence.needless_unavailability, run, silence.Promptness(run))


def silent_watch(until: float = 9, **fields: Any) -> set[str]:
    """Another watcher gets an event at 2.2 s, and this one never does."""
    begun = (0, "request", {"create_request": {"key": "a"}}), (0.1, "response", answer(1, created=True))
    heard = stream("Watch/Watch", *begun, (2.2, "response", answer(2, events=[{"kv": A2}])))
    silent = stream("Watch/Watch", *begun, (until, "closed", True), client="silent")
    run = own_run(*SERVED, heard, silent, **fields)
    return codes_of_rule(silence.stalled_watches, run, {"silent"}, silence.Promptness(run))


UNAVAILABLE = Pair(unavailable, (1, 4, 4.5), (1, 4, 7), "error-without-cause")
FAILED_TRIAL = Pair(
    lambda is_fast: codes_of_rule(liveness._check_trial, Trial("put", "m1", 0, control_healthy=is_fast)),
    *(False, True, "service-unavailable"),
)
NO_FAILOVER = Pair(
    lambda doubt: codes_of_rule(
        liveness._check_quorum, QuorumTrial("f1", "m1 dead", ["m2", "m3"], 0, 9.0, False, doubt=doubt)
    ),
    *("the machine was slow", "", "no-failover"),
)

# ---- an application's writes under a lock ----


def codes_and_notes(script: Script, *locks: tuple[str, str], **fields: Any) -> set[str]:
    result = script.check(*locks, **fields)
    return {finding["code"] for finding in result.findings} or {
        note["text"] for note in result.details["remarks"]
    }


def write_of_a_waiter(then: str) -> set[str]:
    """app1 holds the lock throughout, and app2 writes after it has asked for the lock."""
    s = Contest("Lock/Lock")
    if then == "granted after its expiry":
        s.grant(APP2, 27)
        asked = s.tick()
        s.commit(("/lock/1b", "", 27))
        s.expire(27)
        granted = answer(s.revision, key="/lock/1b")
        s.lines.append(
            call(
                "Lock/Lock",
                asked,
                {"name": "/lock", "lease": 27},
                granted,
                took=s.tick() - asked,
                client=APP2,
            )
        )
    else:
        s.claim(APP2, 27, waits=then == "waits")
    if then == "unlocks":
        s.call(APP2, "Lock/Unlock", {"key": "/lock/1b"}, ("/lock/1b", None, 0))
    elif then == "expires":
        s.put(APP1)
        s.expire(27)
    s.put(APP2)
    return codes_and_notes(s, LOCK)


def write_after_an_expiry(seconds: tuple[float, float]) -> set[str]:
    """The lease has a TTL of 5 s. It expires after the first time, and the write follows after the second.

    The early expiry is a known bug here. Any other violation by the store leaves the application unjudged.
    """
    s = Contest("recipe")
    s.expire(26, after=seconds[0])
    s.tick(seconds[1])
    s.put(APP1)
    return codes_and_notes(
        s, LOCK, known=lambda found, _: "a bug" if found.code == "lease-ended-early" else None
    )


def write_after(steps: Callable[[Contest], object], lease: int = 0) -> set[str]:
    s = Contest("recipe")
    steps(s)
    s.put(APP1, lease=lease)
    return codes_and_notes(s, LOCK)


def write_with_a_token(is_overwriting: bool) -> set[str]:
    s = Contest("recipe")
    token = {"key": "/token", "target": "MOD", "mod_revision": s.put(APP1, "/token")}
    s.expire(26)
    s.claim(APP2, 27)
    s.put(APP2, "/data/a" if is_overwriting else "/data/b")
    s.put(APP1, when=[token])
    return codes_and_notes(s, LOCK)


def write_under_an_old_lock(holder: int | None, **fields: Any) -> set[str]:
    """The history begins with a lock of unknown origin. If there is a `holder`, that takes it over."""
    s = Script()
    s.commit(("/lock/1a", "held", 26))
    s.observed = [(s.tick(), answer(s.revision, created=True))]
    s.first_revision = s.revision
    s.get(WORKLOAD, "\0", "\0")
    if holder:
        s.grant(holder, 27)
        s.put(holder, "/lock/1b", lease=27)
        s.expire(26)
    s.put(APP1)
    s.delete(WORKLOAD, "/lock/1b" if holder else "/lock/1a")
    s.grant(APP2, 28)
    s.put(APP2, "/lock/1c", lease=28)
    return codes_and_notes(s, LOCK, **fields)


IN_A_LATER_EPOCH = partial(write_under_an_old_lock, continued=True)
IN_A_LATER_TEST = partial(
    write_under_an_old_lock, continued=False, scenario=ScenarioClients((), "test", False)
)
LOST_LOCK, NO_LOCK = "write-under-lost-lock", "write-without-lock"

# ---- an application's watches ----

CLOSED = "closed", True


def gap(
    start: Callable[[], Outage], covered: Callable[..., object], beyond: Callable[..., object]
) -> NotedPair:
    """After `start`, app1 lacks a change. `covered` and `beyond` are what it does next."""

    def judge(steps: Callable[..., object]) -> set[str]:
        steps(s := start())
        return codes_and_notes(s)

    return NotedPair(judge, covered, beyond, "watch-resumed-with-gap")


def two_gaps(fault_ends: int) -> set[str]:
    s = Outage(CLOSED)
    s.watch()(*DISCONNECTED)
    s.put(APP2)
    s.deliver(s.watch(), s.put(APP2))
    return codes_and_notes(s, faults=[{"name": "kill", "start_ns": 0, "end_ns": fault_ends}])


def gap_after_an_end(ending: tuple[str, Any]) -> set[str]:
    s = Outage(ending)
    s.watch(5)
    return codes_and_notes(s)


def gap_after_a_read(read: Line) -> set[str]:
    s = Listed(**read)
    s.watch()
    return codes_and_notes(s)


def gap_after_a_page(is_continued: bool) -> set[str]:
    s = Listed(key="/other")
    s.put(APP2, "/data/b")
    s.put(APP2, "/data/c")
    s.get(APP1, **DATA, limit=2)
    if is_continued:
        s.get(APP1, "/data/b\0", "/data0")
    s.put(APP2)
    s.watch()
    return codes_and_notes(s)


# ---- an application's recovery ----


def lapses(s: Service) -> set[str]:
    s.seconds += 1
    owed = [debt for debt in s.debts.owed() if debt.gravity]
    return {debt.lapse.code if debt.gravity is Gravity.VIOLATION else debt.lapse.text for debt in owed}


def lost_watch(end: Line | None = None, life: int = 0, responses: int = 2, reads: int = 0) -> set[str]:
    s = Service([A])
    add = s.watch(A)
    for _ in range(responses):
        add(response={"events": [{}]})
    with s:
        add(**end or {"ended": LOST})
        s.lives[A] = life
    s.call(A, "/cfg/", reads, "KV/Range", range_end="/cfg0")
    return lapses(s)


def lost_key(covered: Callable[[Service], object], beyond: Callable[[Service], object]) -> NotedPair:
    """The key of app1 expires in a fault. `covered` and `beyond` are what happens next."""

    def judge(steps: Callable[[Service], object]) -> set[str]:
        s = Service()
        s.lease = s.register(A, "/claims/resize/a")
        s.register(B, "/claims/resize/b")
        with s:
            s.expire("/claims/resize/a")
        steps(s)
        return lapses(s)

    return NotedPair(judge, covered, beyond, "leased-key-not-restored")


def wait_for_a_lock(s: Service, copy: str, lease: int) -> None:
    s.pending[1] = {
        "process": copy,
        "rpc": "Lock/Lock",
        "request": {"name": "/claims/resize", "lease": lease},
    }


def lost_key_after_deleting(key: str) -> set[str]:
    s = Service([A])
    s.register(A, key)
    s.change(key, deleted=True)
    s.register(A, "/tasks/2")
    with s:
        s.expire("/tasks/2")
    return lapses(s)


def unused_lock(covered: Callable[[Service], object], beyond: Callable[[Service], object]) -> NotedPair:
    """app1 has held a lock and written regularly. `covered` and `beyond` are what happens from a fault on."""

    def judge(steps: Callable[[Service], object]) -> set[str]:
        s = Service()
        s.register(A, "/leader/1")
        s.call(A, "/jobs/last", 5)
        with s:
            pass
        steps(s)
        return lapses(s)

    return NotedPair(judge, covered, beyond, "lock-not-used")


# ---- the final trials ----

REFUSED = "service-unavailable"
SMALL_QUOTA = 1 << 20


def refusal(
    at_m1: errors.RpcError,
    at_m2: errors.RpcError | None,
    *,
    alarm: str = "",
    has_enabled_auth: bool = False,
    managed: bool = False,
    quota: int = DEFAULT_QUOTA,
    size: int = 0,
    whole: bool = True,
    failpoint: str = "",
) -> set[str]:
    """m1 keeps refusing a trial, which fails unless an excuse is found. m2 serves it if it has no error."""
    responses = {
        "Maintenance/Status": pb.StatusResponse(dbSize=size),
        "Maintenance/Alarm": pb.AlarmResponse(),
    }
    client = AsyncMock(user="", call=AsyncMock(side_effect=lambda rpc, _request: responses.get(rpc)))
    observed = Observed()
    observed.raised_alarms.update([alarm] if alarm else [])
    observed.was_auth_enabled = has_enabled_auth
    facts = Facts({"m1": MemberFacts(quota_backend_bytes=quota)}, managed=managed)
    services = SimpleNamespace(at={"m1": client, "m2": client})
    member = SimpleNamespace(failpoints=SimpleNamespace(terms=AsyncMock(return_value={"point": failpoint})))
    target = SimpleNamespace(whole=whole, options=SimpleNamespace(failpoints=True), members={"m1": member})
    trials = Liveness.__new__(Liveness)  # its constructor needs a cluster
    trials._run = SimpleNamespace(target=target)
    trials._remedies = Remedies(Plan("simulated", faults="none"), facts, services, observed)

    async def is_excused() -> bool:
        ask = AsyncMock(side_effect=at_m2)
        return await trials._excuse(at_m1, ask, "m1") or await trials._excuse(at_m1, ask, "m1")

    return set() if asyncio.run(is_excused()) else {REFUSED}


def everywhere(error: errors.RpcError, *others: errors.RpcError, **cause: Any) -> list[Pair | str]:
    """The error needs its cause, and must come from both members. None of the `others` can stand for it."""
    pairs: list[Pair | str] = [
        Pair(partial(refusal, error, **cause), error, other, REFUSED) for other in (None, *others)
    ]
    if cause:
        pairs.append(Pair(lambda given: refusal(error, error, **given), cause, {}, REFUSED))
    return pairs


NOT_IMPLEMENTED = errors.RpcError(errors.Code.UNIMPLEMENTED, "unknown method")
FULL_STORE = partial(refusal, errors.NO_SPACE, errors.NO_SPACE, managed=True, alarm="NOSPACE")

# ---- votes ----


def votes(logs: tuple[list[str], list[str]]) -> set[str]:
    with tempfile.TemporaryDirectory() as folder:
        return {finding["code"] for finding in vote_logs.judged(Path(folder), *logs).findings}


# ---- the tables ----

Limits = list[Pair | str]

EXCUSES: dict[str, Limits] = {
    "lease/evidence.py _lease_call 1": [RENEWED_BY_A_FORMER_LEADER, DENIED_BY_A_FORMER_LEADER],
    "lease/evidence.py _lease_call 2": [LISTED_BY_A_MEMBER_BEHIND],
    "lease/listings.py judge 1": ["test_only_its_own_restart_sets_a_member_back"],
    "lease/rules.py credible 1": ["test_terms_show_whether_the_leader_can_have_been_deposed"],
    "lease/rules.py judge_lease 1": [DENIED_BY_A_FORMER_LEADER],
    "lease/rules.py _expiry 1": ["test_a_new_leader_adds_its_election_timeout"],
    "lease/rules.py _ends 1": [LISTED_BY_A_MEMBER_BEHIND],
    "lease/rules.py _answer 1": ["test_a_ttl_counts_down_again_after_an_election"],
    "auth/check.py _judge_tokens 1": [
        Pair(token_refused_and_accepted, "m1", "m2", "token-refused-then-accepted")
    ],
    "auth/check.py _judge_end_of_token 1": ["test_a_token_that_has_ended_serves_no_keys"],
    "cluster/backups.py judge_backups 1": [
        "test_a_restart_excuses_an_old_backup_and_no_unreadable_one",
        "test_damage_excuses_backups_until_the_member_is_replaced",
    ],
    "cluster/service.py _gateway 1": ["test_a_gateway_that_serves_nothing_is_off_unless_known_to_be_on"],
    "responses/errors.py judge_failures 1": [INTERNAL_ERROR],
    "responses/errors.py _explain 1": [
        Pair(cancellation_beside, "m1>backend", "m2>backend", "watch-cancelled-without-cause"),
        Pair(cancellation_beside, "m1>backend-2", "m1>m2", "watch-cancelled-without-cause"),
        Pair(partial(cancellation_beside, "m1>backend"), 6.9, 7.1, "watch-cancelled-without-cause"),
    ],
    "responses/errors.py _explain 2": [error_of_a_call(BROKEN, "Maintenance/Defragment", "KV/Range")],
    "responses/errors.py _transient 1": ["test_an_error_matches_a_whole_message_under_its_code"],
    "responses/errors.py _transient 2": [UNAVAILABLE],
    "responses/errors.py _in_other_words 1": [
        error_of_a_client(gateway=True),
        error_of_a_client(hurried=True),
    ],
    "responses/errors.py _in_other_words 2": [
        Pair(
            lambda error: codes("responses", failed("KV/Put", 1, {"key": "a"}, error), direct=False),
            *(BROKEN, errors.EMPTY_KEY, "error-without-cause"),
        )
    ],
    "responses/errors.py _in_other_words 3": [
        INTERNAL_ERROR,
        Pair(error_beside, "m1>backend", "m2>backend", "error-without-cause"),
        Pair(partial(error_beside, "m1>backend"), 6.9, 7.1, "error-without-cause"),
        Pair(
            lambda whole: error_without_its_leader(facts=Facts(full_api=whole)),
            False,
            True,
            "error-without-cause",
        ),
        Pair(
            lambda leader: error_without_its_leader(leaders=[(-SECOND, leader)]),
            "m2",
            "m3",
            "error-without-cause",
        ),
        "test_a_removal_excuses_only_the_member_that_was_removed",
    ],
    "service/silence.py lost_responses 1": ["test_only_a_snapshot_of_its_member_during_a_write_excuses_it"],
    "service/silence.py lost_responses 2": [
        Pair(lambda slow: lost_reads(faults=[fault("lag", slow, 0, 9)]), "m1", "m3", "responses-lost")
    ],
    "service/silence.py stalled_watches 1": [
        Pair(lambda at: silent_watch(faults=[fault("restart", "m1", at, at + 1)]), 4, 6, "watch-stalled")
    ],
    "service/silence.py stalled_observers 1": ["test_a_restart_excuses_a_silent_observer_only_from_then_on"],
    "analysis/liveness.py _check_trial 1": [FAILED_TRIAL],
    "analysis/liveness.py _check_quorum 1": [NO_FAILOVER],
    "application/fencing.py excuse 1": [
        NotedPair(write_of_a_waiter, "granted", "waits", NO_LOCK),
        NotedPair(write_of_a_waiter, "granted", "unlocks", NO_LOCK),
        NotedPair(write_of_a_waiter, "granted after its expiry", "expires", NO_LOCK),
    ],
    "application/fencing.py excuse 2": [
        NotedPair(write_after_an_expiry, (4.8, 0), (5, 0), LOST_LOCK),
        NotedPair(write_after_an_expiry, (1, 3.8), (1, 4), LOST_LOCK),
    ],
    "application/fencing.py excuse 3": [
        NotedPair(write_after, Contest.release, lambda s: s.expire(26), LOST_LOCK),
        NotedPair(write_after, Contest.release, lambda s: (s.release(), s.claim(APP2, 27)), LOST_LOCK),
    ],
    "application/fencing.py excuse 4": [
        NotedPair(IN_A_LATER_EPOCH, None, holder, NO_LOCK) for holder in (APP2, WORKLOAD)
    ],
    "application/fencing.py excuse 5": [NotedPair(IN_A_LATER_TEST, None, APP2, NO_LOCK)],
    "application/fencing.py excuse 6": [
        NotedPair(partial(write_after, lambda s: (s.take_over(), s.grant(APP1, 28))), 27, 28, LOST_LOCK)
    ],
    "application/fencing.py excuse 7": [NotedPair(write_with_a_token, False, True, LOST_LOCK)],
    "application/staleness.py _excuse 1": [NotedPair(two_gaps, 0, 1000 * SECOND, "watch-resumed-with-gap")],
    "application/staleness.py _excuse 2": [
        NotedPair(gap_after_an_end, CLOSED, DISCONNECTED, "watch-resumed-with-gap")
    ],
    "application/staleness.py _excuse 3": [
        gap(
            Listed,
            lambda s: (s.get(APP1, **DATA, count_only=True), s.watch()),
            lambda s: (s.get(APP1, **DATA, count_only=True), s.put(APP2), s.watch()),
        )
    ],
    "application/staleness.py _excuse 4": [
        gap(
            Outage,
            lambda s: (s.watch(), s.call(APP1, "KV/Range", DATA, lost=True)),
            lambda s: (s.watch(), s.call(APP1, "KV/Range", {"key": "/data/a"}, lost=True)),
        )
    ],
    "application/staleness.py _excuse 5": [
        gap(start, lambda s: (s.tick(60), s.watch()), lambda s: (s.tick(59.8), s.watch()))
        for start in (Outage, Listed)
    ],
    "application/staleness.py _excuse 6": [
        NotedPair(
            gap_after_a_read,
            {"key": "/data/a"},
            {"key": "/data/a", "range_end": "/data/b"},
            "watch-resumed-with-gap",
        )
    ],
    "application/staleness.py _excuse 7": [
        NotedPair(gap_after_a_read, DATA | {"keys_only": True}, DATA, "watch-resumed-with-gap"),
        NotedPair(gap_after_a_page, False, True, "watch-resumed-with-gap"),
    ],
    "application/staleness.py _excuse 8": [
        gap(
            Listed,
            lambda s: (s.watch()(*CLOSED), s.tick(5), s.put(APP1, "/x")),
            lambda s: (s.watch()(*DISCONNECTED), s.tick(5), s.put(APP1, "/x")),
        )
    ],
    "application/staleness.py _excuse 9": [
        gap(
            Outage,
            lambda s: (send := s.watch(), s.tick(1.9), send(*CLOSED)),
            lambda s: (send := s.watch(), s.tick(2.1), send(*CLOSED)),
        )
    ],
    "application/recovery_rules.py _excuse 1": [
        NotedPair(lambda end: lost_watch(end), {"closed": True}, {"ended": LOST}, "watch-not-resumed"),
        NotedPair(lambda life: lost_watch({"closed": True}, life), 0, 1, "watch-not-resumed"),
    ],
    "application/recovery_rules.py _excuse 2": [
        lost_key(lambda s: s.watch(A, "/claims/resize/b"), lambda s: s.watch(A, "/claims/resize/gone")),
        lost_key(lambda s: wait_for_a_lock(s, A, s.lease), lambda s: wait_for_a_lock(s, B, s.lease)),
        lost_key(
            lambda s: wait_for_a_lock(s, A, s.lease),
            lambda s: wait_for_a_lock(s, A, s.register(A, "/other/1")),
        ),
    ],
    "application/recovery_rules.py _excuse 3": [
        NotedPair(lost_key_after_deleting, "/tasks/1", "/other/1", "leased-key-not-restored")
    ],
    "application/recovery_rules.py _excuse 4": [
        NotedPair(lambda reads: lost_watch(reads=reads), 3, 2, "watch-not-resumed")
    ],
    "application/recovery_rules.py _excuse 5": [
        NotedPair(lambda responses: lost_watch(responses=responses, reads=1), 1, 2, "watch-not-resumed"),
        NotedPair(lambda reads: lost_watch(responses=1, reads=reads), 1, 0, "watch-not-resumed"),
    ],
    "application/recovery_rules.py _excuse 6": [
        lost_key(lambda s: s.register(A, "/claims/encode/a"), lambda s: s.register(A, "/other/encode/a")),
        lost_key(lambda s: s.register(A, "/claims/encode/a"), lambda s: s.register(B, "/claims/encode/b")),
    ],
    "application/recovery_rules.py _of_a_lock 1": [unused_lock(lambda s: None, lambda s: s.fail(A))],
    "application/recovery_rules.py _of_a_lock 2": [
        unused_lock(
            lambda s: (s.fail(A), s.change("/leader/1", deleted=True), s.register(A, "/leader/2")),
            lambda s: (s.fail(A), s.register(B, "/leader/2")),
        )
    ],
    "application/recovery_rules.py _of_a_lock 3": [
        unused_lock(
            lambda s: (s.fail(A), s.call(A, "/jobs/", rpc="KV/Range")),
            lambda s, copy=copy, key=key: (s.fail(A), s.call(copy, key, rpc="KV/Range")),
        )
        for copy, key in ((B, "/jobs/"), (A, "/other/"))
    ],
    "engine/liveness/post_fault_trials.py _excuse 1": [
        Pair(lambda whole: refusal(NOT_IMPLEMENTED, None, whole=whole), False, True, REFUSED),
        Pair(lambda error: refusal(error, None, whole=False), NOT_IMPLEMENTED, BROKEN, REFUSED),
    ],
    "engine/liveness/post_fault_trials.py _excuse 2": [
        Pair(
            lambda text: refusal(BROKEN, None, failpoint=f'return("{text}")'),
            BROKEN.message,
            "another",
            REFUSED,
        )
    ],
    "engine/liveness/post_fault_trials.py _excuse 3": everywhere(errors.MEMBER_NOT_ENOUGH_STARTED),
    "engine/liveness/clear_induced_errors.py excuse 1": [
        *everywhere(
            errors.NO_SPACE, errors.REQUEST_TOO_MANY_REQUESTS, errors.PERMISSION_DENIED, alarm="NOSPACE"
        ),
        *everywhere(errors.CORRUPT, alarm="CORRUPT"),
    ],
    "engine/liveness/clear_induced_errors.py excuse 2": [
        Pair(
            lambda size: FULL_STORE(quota=SMALL_QUOTA, size=size),
            SMALL_QUOTA // 2,
            SMALL_QUOTA // 2 - 1,
            REFUSED,
        ),
        Pair(lambda quota: FULL_STORE(quota=quota, size=quota), DEFAULT_QUOTA - 1, DEFAULT_QUOTA, REFUSED),
    ],
    "engine/liveness/clear_induced_errors.py excuse 3": [
        *everywhere(errors.UNHEALTHY, errors.NO_LEADER),
        *everywhere(errors.USER_EMPTY, errors.EMPTY_KEY, has_enabled_auth=True),
    ],
    "analysis/raft_votes.py _excuse 1": [
        Pair(votes, ([CAST, DAMAGED, starts(2)], [RECEIVED]), beyond, "vote-forgotten")
        for beyond in (
            ([DAMAGED, starts(2), CAST, starts(2)], [RECEIVED]),
            ([CAST, starts(2)], [RECEIVED, DAMAGED]),
        )
    ],
    "analysis/raft_votes.py _excuse 2": [
        Pair(
            votes,
            ([CAST, RESTORED, starts(1)], [RECEIVED, RESTORED]),
            ([RESTORED, CAST, starts(1)], [RESTORED, RECEIVED]),
            "vote-forgotten",
        )
    ],
}
"""By file, function and the number of the excuse in that function."""

ALLOWANCES: dict[str, Limits] = {
    "A member may pass on its backend's errors": [
        Pair(error_while_others_recover, 8.9, 9.1, "error-without-cause")
    ],
    "A grant may return a longer TTL": ["test_a_ttl_is_raised_only_to_the_minimum"],
    "A TTL may begin after": ["test_a_ttl_begins_when_the_leader_applies_the_grant"],
    "A lease may expire up to 5 s late": [LATE_EXPIRY, "test_a_backlog_takes_its_time"],
    "The clocks of client and member may drift": [DRIFT],
    "A new leader may restart every TTL": ["test_a_new_leader_adds_one_election_timeout"],
    "A request without a response may take effect": [LINGERING_REVOCATION],
    "A lease may be renewed without": ["test_a_call_that_stays_open_keeps_no_lease_for_ever"],
    "A lease whose grant got no response": ["test_a_lease_ends_although_its_grant_got_no_response"],
    "A former leader may still respond": [RENEWED_BY_A_FORMER_LEADER],
    "An event may be one revision ahead": ["test_an_event_may_be_one_revision_ahead_of_its_member"],
    "A restarted member may report an older revision": [
        "test_a_restart_takes_a_member_back_only_to_its_last_write"
    ],
    "A restarted member may report an older term": [
        "test_a_restart_explains_a_lower_term_only_until_the_member_writes"
    ],
    "A member may get a new ID": ["test_a_member_has_a_new_id_only_after_one_was_added"],
    "A status may show more entries applied": [Pair(applied_ahead, 1100, 1120, "wrong-status")],
    "`HashKV` at the revision of a compaction": ["test_the_compaction_that_a_hash_may_name"],
    "Hashes with different compact revisions": [Pair(different_hashes, 5, 3, "hash-mismatch")],
    "A restarted member may send an old backup": [
        "test_a_restart_excuses_an_old_backup_and_no_unreadable_one"
    ],
    "A member with damaged files": ["test_damage_excuses_backups_until_the_member_is_replaced"],
    "Ties in a sorted range": [Pair(sorted_backwards, "1", "2", "range-wrong-order")],
    "A request with several defects": [
        Pair(refused_with_two_defects, error, errors.VALUE_PROVIDED, "error-without-cause")
        for error in (errors.KEY_NOT_FOUND, errors.LEASE_NOT_FOUND)
    ],
    "A transaction that reads a negative revision": ["test_a_txn_may_serve_or_refuse_a_negative_revision"],
    "A transaction nested 45 levels": [Pair(refused_as_too_deep, 45, 44, "error-without-cause")],
    "An event may lack its previous value": [Pair(without_previous_value, 3, 2, "missing-prev-kv")],
    "A progress notification may carry": ["test_only_a_notification_from_before_a_watch_is_meant_for_others"],
    "A member may use stale state": ["test_a_serializable_read_needs_a_right_that_its_member_may_still_know"],
    "A change without a response": ["test_an_acknowledged_update_stays"],
    "A range that ends before its start": ["test_an_inverted_range_needs_its_first_key"],
    "A refused promotion": [Pair(voter_after_a_refusal, True, False, "learner-became-voter-by-itself")],
    "A token may be rejected": ["test_a_token_is_rejected_only_if_something_can_have_ended_it"],
    "An old token may be accepted": ["test_a_token_that_has_ended_serves_no_keys"],
    "A client that waits for a lock": [
        Pair(waiter_with_anothers_error, [ENABLED], [], "error-without-cause")
    ],
    "`MemberAdd` may fail": [Pair(id_exists, "http://m:2", "http://m:3", "error-without-cause")],
    "A change of members may be refused": [
        "test_a_cluster_is_unhealthy_only_without_the_quorum_that_the_change_needs",
        "test_a_connection_is_too_young_only_for_a_cause",
    ],
    "A WebSocket may end": WEBSOCKET_ENDS,
    "Members may raise `NOSPACE`": [Pair(full, 32 << 20, 33 << 20, "error-without-cause")],
    "Members may raise `CORRUPT`": [Pair(corrupt_after_damage, 4, 6, "corrupt-alarm")],
    "`Downgrade` may fail": [error_of_a_call(NO_DOWNGRADE, "Maintenance/Downgrade", "Maintenance/Status")],
    "An election's `Observe` stream may end": [
        Pair(ended_without_an_error, "Election/Observe", "Watch/Watch", "stream-ended-without-cause")
    ],
    "A refusal can count as a served request": ["test_refusals_count_as_service_for_a_while"],
    "One member may refuse": ["test_no_member_keeps_refusing_what_others_serve"],
    "Healthy members may occasionally": [
        Pair(lost_reads, (1, 4, 4.2), (1, 4, 7), "responses-lost"),
        UNAVAILABLE,
    ],
    "A write gets no response": ["test_only_a_snapshot_of_its_member_during_a_write_excuses_it"],
    "`raft proposal dropped`": ["test_errors_of_a_handover_need_one"],
    "Some requests may get no response": [
        "test_a_response_before_a_restart_does_not_excuse_silence_after_it"
    ],
    "A watch may stay silent": [Pair(silent_watch, 4.4, 5.2, "watch-stalled")],
    "A replaced leader may claim to lead": ["test_a_leader_that_was_replaced_has_to_step_down"],
}
"""By the first words of the allowance in `docs/reference/allowances.md`."""

LIMITS = [(name, limit) for name, limits in (EXCUSES | ALLOWANCES).items() for limit in limits]
PAIRS = [pytest.param(limit, id=name) for name, limit in LIMITS if type(limit) is Pair]
NOTED_PAIRS = [pytest.param(name, limit, id=name) for name, limit in LIMITS if type(limit) is NotedPair]


def excuses_in(source: str) -> Iterator[tuple[str, ast.expr]]:
    """Yields each excuse in the source of a module, under its function and its number there."""
    for function in ast.walk(ast.parse(source)) if "excuse" in source else ():
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            found = [excuse for node in ast.walk(function) for excuse in excuses_of(node, function.name)]
            found.sort(key=lambda excuse: (excuse.lineno, excuse.col_offset))
            yield from ((f"{function.name} {number}", excuse) for number, excuse in enumerate(found, 1))


def excuses_of(node: ast.AST, function: str) -> list[ast.expr]:
    match node:
        case ast.keyword(arg="excuse", value=value):
            return [value]
        case ast.Assign(targets=[ast.Name(id="excuse")], value=value):
            return [
                option for option in options_of(value) if isinstance(option, ast.Constant | ast.JoinedStr)
            ]
        case ast.Return(value=ast.expr() as value) if function in ("excuse", "_excuse"):
            return options_of(value)
    return []


def options_of(value: ast.expr) -> list[ast.expr]:
    """Returns the alternatives of an expression, without those that are empty or false."""
    match value:
        case ast.BoolOp(op=ast.Or(), values=values):
            return [option for part in values for option in options_of(part)]
        case ast.IfExp(body=body, orelse=orelse):
            return options_of(body) + options_of(orelse)
        case ast.Constant(value=constant) if not constant:
            return []
    return [value]


@cache
def excuses_in_the_rules() -> dict[str, ast.expr]:
    return {
        f"{path.relative_to(package).as_posix()} {place}": excuse
        for package in RULES
        for path in package.rglob("*.py")
        for place, excuse in excuses_in(path.read_text())
    }


@pytest.mark.parametrize(
    ("function", "body"),
    [
        ("rule", "tally.saw('a', excuse='x'); tally.saw('b', excuse=excuse)"),
        ("rule", "excuse = ''; excuse = 'x'; excuse = cause(); excuse = f'{y}'; return 'z'"),
        ("excuse", "return 'x'; return f'{y}'; return ''"),
        ("_excuse", "return x or y; return False"),
        ("_excuse", "return 'x' if x else 'y' if y else ''"),
    ],
)
def test_a_second_excuse_in_a_function_is_noticed(function: str, body: str) -> None:
    found = dict(excuses_in(f"def {function}(excuse=''): {body}"))
    assert list(found) == [f"{function} 1", f"{function} 2"]


def test_every_excuse_has_a_limit() -> None:
    assert set(excuses_in_the_rules()) == {name for name, limits in EXCUSES.items() if limits}


def test_every_allowance_has_a_limit() -> None:
    page = (ROOT / "docs/reference/allowances.md").read_text()
    documented = re.findall(r"^- \**(.*)", page, re.MULTILINE)
    tested = [name for name, limits in ALLOWANCES.items() if limits]
    assert sorted(next(filter(text.startswith, tested), text) for text in documented) == sorted(ALLOWANCES)


def test_the_tests_that_are_named_exist() -> None:
    files = [*(ROOT / "tests/checkers").glob("test_*.py"), ROOT / "tests/mutants/test_liveness.py"]
    tests = {
        name for path in files for name in re.findall(r"^def (test_\w+)", path.read_text(), re.MULTILINE)
    }
    assert {limit for _, limit in LIMITS if isinstance(limit, str)} <= tests


@pytest.mark.parametrize("pair", PAIRS)
def test_a_violation_is_covered_only_within_the_limit(pair: Pair) -> None:
    assert pair.judge(pair.covered) == set()
    assert pair.judge(pair.beyond) == {pair.code}


@pytest.mark.parametrize(("name", "pair"), NOTED_PAIRS)
def test_a_violation_becomes_a_note_only_within_the_limit(name: str, pair: NotedPair) -> None:
    """The note has the words of this very excuse, so no other one has covered the violation."""
    words = next(
        node.value for node in ast.walk(excuses_in_the_rules()[name]) if isinstance(node, ast.Constant)
    )
    (note,) = pair.judge(pair.covered)
    assert words in note
    assert pair.judge(pair.beyond) == {pair.code}
