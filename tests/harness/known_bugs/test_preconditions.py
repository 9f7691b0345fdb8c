"""Every known bug explains its symptom only in a run that shows its precondition.

A case is a small run in parts: lines of the history, faults, lines of m1's log and fields of `Run`. The real
check judges it, once whole and once without each part of the precondition.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.explain.accused import Accuser
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.registry import applied, find
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.member_logs import check_logs
from gauntlet.harness.known_bugs import symptoms
from gauntlet.harness.known_bugs.entry import KnownBug
from gauntlet.harness.known_bugs.harmless_bugs import ENDLESS_TTL
from gauntlet.harness.known_bugs.hints import Lookalikes
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.known_bugs.matching import affecting, recognise
from gauntlet.harness.known_bugs.table import BY_REFERENCE, KNOWN_BUGS
from gauntlet.harness.known_bugs.version_time_ranges import while_it_ran
from gauntlet.harness.records.schema import FaultRecord
from porcupine.search import Verdict
from support.history_lines import SECOND, Line, answer, call, fault, kv, message, run_of, stream, watcher


class Fault(NamedTuple):
    record: Line


class Logged(NamedTuple):
    """Lines of m1's log, which stand after its start and before a `Crash`, as messages or as fields."""

    messages: Sequence[str | Line]


class Crash(NamedTuple):
    message: str
    frames: Sequence[str] = ()


class Fields(NamedTuple):
    """Of `Run`, or the `cuts` and `renames` of `recognise`."""

    values: dict[str, Any]


@dataclass(frozen=True)
class Case:
    """check: its name. A `Finding` among the parts stands for a check that needs a whole run directory.

    instead: replaces the last part of the precondition with something just beyond the bug's cause. Every bug
    that suppresses violations needs it."""

    check: str
    common: Sequence[Any]
    precondition: Sequence[Any]
    instead: Sequence[Any] = ()


def suffers(effect: str, member: str, start: float, end: float, **more: Any) -> Fault:
    return Fault(fault(effect, member, start, end) | more)


def failed_operation(member: str, site: str) -> Fault:
    return suffers(
        "restart",
        member,
        0.4,
        0.5,
        name="fail",
        params={"site": site, "error": "EIO"},
        evidence={"applied": True},
    )


def logged(*messages: str | Line) -> Logged:
    return Logged(messages)


def crash(message: str, frames: Sequence[str], *precondition: Any, instead: Sequence[Any] = ()) -> Case:
    return Case("logs", [Crash(message, frames)], precondition, instead)


def on(member: str, lines: Any) -> Any:
    return (
        [line | {"member": member} for line in lines]
        if isinstance(lines, list)
        else lines | {"member": member}
    )


def of_ann(lines: Any) -> Any:
    return [line | {"user": "ann"} for line in lines] if isinstance(lines, list) else lines | {"user": "ann"}


FIVE = [
    {"ID": number, "name": f"m{number}", "peerURLs": [f"http://m:{number}"], "clientURLs": ["http://c:1"]}
    for number in range(1, 6)
]
REFUSED_AS_UNHEALTHY = [
    Fields({"facts": Facts({"m1": MemberFacts(strict_reconfig_check=True)})}),
    call("Cluster/MemberList", 1, {"linearizable": True}, answer(1, members=FIVE)),
    call("Cluster/MemberAdd", 100, {"peerURLs": ["http://new:1"]}, error="x")
    | {"error": {"code": "UNAVAILABLE", "message": "etcdserver: unhealthy cluster"}},
]
NIL = "runtime error: invalid memory address or nil pointer dereference"
RESTART = suffers("restart", "m1", 0.45, 0.5)
STARTING = "starting an etcd server"
SNAPSHOT, INSTALLED = "applied incoming Raft snapshot", "applied snapshot"
SECOND_MEMBER = on("m2", call("KV/Range", 0, {"key": "z"}, answer(1), took=0.01))

# ---- keys ----


def put(at: float, key: str, value: str, revision: int, **more: Any) -> Line:
    return call("KV/Put", at, message(key=key, value=value, **more), answer(revision), took=0.01)


def read(at: float, revision: int, *kvs: Line, **request: Any) -> Line:
    response = answer(revision, kvs=list(kvs), count=len(kvs))
    return call("KV/Range", at, {"key": "a", **request}, response, took=0.01)


def compact(at: float, revision: int, header: int = 9) -> Line:
    return call("KV/Compact", at, message(revision=revision), answer(header), took=0.01)


def txn(*operations: Line) -> Line:
    return {"request_txn": {"success": list(operations)}}


def done(revision: int, *responses: Line) -> Line:
    return {"response_txn": answer(revision, succeeded=True, responses=list(responses))}


def served(at: float, request: Line, response: Line) -> Line:
    return call("KV/Txn", at, request["request_txn"], response["response_txn"])


PUT_A, PUT_DONE = {"request_put": {"key": "a", "value": "1"}}, {"response_put": answer(2)}
DELETE_A, DELETED = {"request_delete_range": {"key": "a"}}, {"response_delete_range": answer(2)}
DELETE_ALL = {"request_delete_range": {"key": "a", "range_end": "\0"}}
A1, A2 = kv("a", "1", 2, 2, 1), kv("a", "2", 3, 2, 2)
TWO_PUTS = [put(0.1, "a", "1", 2), put(0.2, "a", "2", 3)]
STALE = [*TWO_PUTS, read(1, 2, A1)]
PUT_AND_DELETE = served(1, txn(DELETE_A, PUT_A), done(2, DELETED, PUT_DONE))
OPEN_DELETE = served(1, txn(DELETE_ALL, PUT_A), done(2, DELETED, PUT_DONE))
CANCELLED_READ = call("KV/Txn", 1, {"success": [{"request_range": {"key": "a"}}]})
THREE_KEYS = [put(0.1, "a", "3", 2), put(0.2, "b", "2", 3), put(0.3, "c", "1", 4)]


def smallest_value(found: Line) -> Line:
    request = {"key": "a", "range_end": "z", "limit": 1, "sort_target": "VALUE"}
    return call("KV/Range", 1, request, answer(4, kvs=[found], count=3, more=True))


def refused_and_applied(error: str) -> Case:
    def refused(*operations: Line) -> Line:
        return call("KV/Txn", 0.1, {"success": [PUT_A, *operations]}, error=error)

    finding = Finding("refusals", Code.REFUSED_WRITE_APPLIED, "", operations=[1])
    with_a_read = refused({"request_range": {"key": "b", "revision": 99}})
    return Case("", [finding, SECOND_MEMBER, read(1, 2, A1)], [with_a_read], [refused()])


def stale_txn(request: Line, *responses: Line) -> Line:
    compare = [{"key": "a", "target": "VALUE", "value": "1"}]
    return call("KV/Txn", 1, {"compare": compare, **request}, done(2, *responses)["response_txn"])


KEYS = {
    "etcd#22209": Case(
        "etcd",
        [
            call("Lease/LeaseGrant", 0, {"ID": 7, "TTL": 60}, answer(1, ID=7, TTL=60)),
            put(0.2, "a", "1", 2, lease=7),
        ],
        [read(1, 2, kv("a", "", 2, 2, 1), keys_only=True)],
        [read(1, 2, A1)],
    ),
    "etcd#22612": Case(
        "etcd", THREE_KEYS, [smallest_value(kv("b", "2", 3, 3, 1))], [smallest_value(kv("a", "3", 2, 2, 1))]
    ),
    "etcd#16380": Case(
        "etcd",
        [],
        [
            served(
                1,
                txn(txn(PUT_A), txn(DELETE_A)),
                done(2, done(2, PUT_DONE), done(2, {"response_delete_range": answer(2, deleted=1)})),
            )
        ],
        [PUT_AND_DELETE],
    ),
    "etcd#22395": Case("etcd", [], [OPEN_DELETE], [PUT_AND_DELETE]),
    "etcd#22376": crash(
        "range failed to find revision pair", [], OPEN_DELETE, compact(2, 2), instead=[compact(0.5, 1, 1)]
    ),
    "txn refused for its reads": refused_and_applied("etcdserver: permission denied"),
    "etcd#18667": refused_and_applied(c.FUTURE_REVISION.message),
    "compare-only txn": Case(
        "etcd",
        [*TWO_PUTS, SECOND_MEMBER],
        [stale_txn({})],
        [stale_txn({"success": [{"request_range": {"key": "z"}}]}, {"response_range": answer(2)})],
    ),
    "etcd#13554": Case("etcd", [], [read(1, 1, sort_order=7)], [call("KV/Range", 1, {"key": ""}, answer(1))]),
    "etcd#14110": crash(
        "unexpected error during txn",
        ["etcdserver.doSerialize"],
        CANCELLED_READ,
        instead=[on("m2", CANCELLED_READ)],
    ),
    "etcd#14891": crash(
        NIL,
        ["etcdserver.warnOfExpensiveReadOnlyTxnRequest"],
        CANCELLED_READ,
        instead=[on("m2", CANCELLED_READ)],
    ),
}

# ---- watches ----


def events(at: float, *kvs: Line) -> tuple[float, Line]:
    return at, answer(kvs[-1]["mod_revision"], events=[{"kv": pair} for pair in kvs])


def created(revision: int, at: float = 0.05, **more: Any) -> tuple[float, Line]:
    return at, answer(revision, created=True, **more)


def watch_stream(*messages: tuple[float, Line]) -> list[Line]:
    """A message with a header is a response."""
    kinds = [(at, "response" if "header" in content else "request", content) for at, content in messages]
    return stream("Watch/Watch", *kinds)


def create(at: float, **request: Any) -> tuple[float, Line]:
    return at, {"create_request": {"key": "a", **request}}


EVERYTHING = {"key": "\0", "range_end": "\0", "start_revision": 2}
PROGRESS: Line = {"progress_request": {}}
FROM_2 = create(0, start_revision=2, progress_notify=True)
OVERTAKEN = [created(1), (0.3, answer(3, watch_id=-1)), events(0.4, A1, A2)]
A4 = kv("a", "2", 4, 4, 1)
DELETED_AT_3 = [
    put(0.1, "a", "1", 2),
    call("KV/DeleteRange", 0.2, {"key": "a"}, answer(3, deleted=1), took=0.01),
    put(0.6, "a", "2", 4),
    watch_stream(create(0.55, start_revision=3), created(3, 0.56), events(0.7, A4)),
]


def without_prev_kv(*cancel: tuple[float, Line]) -> list[Line]:
    return watch_stream(create(0, prev_kv=True), created(1), events(0.15, A1), *cancel, events(0.4, A2))


def second_watch(watch_id: int) -> list[Line]:
    """It is for another key than the cancelled watch with the ID 7, and gets an event of that one."""
    return watch_stream(
        *(create(0, watch_id=7), created(1, watch_id=7)),
        *((0.3, {"cancel_request": {"watch_id": 7}}), (0.4, answer(2, watch_id=7, canceled=True))),
        *(create(0.5, key="b", watch_id=watch_id), created(2, 0.6, watch_id=watch_id)),
        (0.7, answer(2, watch_id=watch_id, events=[{"kv": A1}])),
    )


WATCHES = {
    "etcd#20693": Case(
        "watch",
        [],
        [
            watcher(
                {"key": "a", "start_revision": -1},
                created(1),
                (1, answer(0, canceled=True, compact_revision=-1)),
            )
        ],
        [watcher({"key": "a"}, created(1), (1, answer(0, canceled=True, compact_revision=-1)))],
    ),
    "etcd#18089": Case("watch", DELETED_AT_3, [compact(0.3, 3, 3)], [compact(0.3, 2, 3)]),
    "etcd#19179": Case(
        "watch", DELETED_AT_3, [compact(0.3, 3, 3), RESTART], [suffers("restart", "m1", 0.22, 0.25)]
    ),
    "etcd#13541": crash(
        "unexpected fault address",
        ["mvcc.kvsToEvents"],
        watcher({"key": "a"}),
        instead=[on("m2", watcher({"key": "a"}))],
    ),
    "etcd#15220": Case(
        "watch",
        TWO_PUTS,
        [watch_stream(FROM_2, (0.25, PROGRESS), *OVERTAKEN)],
        [watch_stream(FROM_2, created(1), (0.3, answer(3)), events(0.4, A1, A2))],
    ),
    "etcd#20221": Case(
        "watch",
        TWO_PUTS,
        [watcher({"key": "a", "start_revision": 3}, created(1), events(0.3, A1, A2))],
        [watch_stream(create(0.25, start_revision=3), created(3, 0.26), events(0.3, A1, A2))],
    ),
    "progress before a new watch": Case(
        "watch",
        TWO_PUTS,
        [watch_stream((0, PROGRESS), FROM_2, *OVERTAKEN)],
        [watch_stream(FROM_2, created(1), (0.3, answer(3)), events(0.4, A1, A2))],
    ),
    "watch without prev_kv": Case(
        "watch", TWO_PUTS, [without_prev_kv((0.3, {"cancel_request": {}}))], [without_prev_kv()]
    ),
    "watch ID used again": Case("watch", TWO_PUTS[:1], [second_watch(7)], [second_watch(8)]),
}

# ---- leases ----


def grant(at: float, ttl: int = 5) -> Line:
    return call("Lease/LeaseGrant", at, {"ID": 7, "TTL": ttl}, answer(1, ID=7, TTL=ttl))


def renew(at: float, ttl: int = 5) -> list[Line]:
    response = answer(1, ID=7, TTL=ttl)
    return stream("Lease/LeaseKeepAlive", (at, "request", {"ID": 7}), (at + 0.1, "response", response))


def revoke(at: float) -> Line:
    return call("Lease/LeaseRevoke", at, {"ID": 7}, answer(1))


def gone(at: float) -> Line:
    return call("Lease/LeaseRevoke", at, {"ID": 7}, error=c.LEASE_NOT_FOUND.message)


def remaining(at: float, ttl: int, *keys: str, granted: int = 5) -> Line:
    response = answer(2, ID=7, TTL=ttl, grantedTTL=granted, keys=list(keys))
    return call("Lease/LeaseTimeToLive", at, message(ID=7, keys=bool(keys)), response)


M1_LEADS = Fields({"leaders": [(-20 * SECOND, "m1")], "leader_changes": [-20 * SECOND]})
M2_DEPOSED = Fields(
    {
        "leaders": [(-20 * SECOND, "m2"), (3 * SECOND, "m1")],
        "leader_changes": [-20 * SECOND, 3 * SECOND],
        "election_ms": 1000,
    }
)
M2_PAUSED = suffers("pause", "m2", 1, 5)


def revoked_early(ttl: int, at: float = 5.2) -> list[Line]:
    """The lease is granted before m2 stands still, and m1 renews it."""
    return [grant(0, ttl), *renew(4, ttl), gone(at)]


LEASES = {
    "etcd#13932": Case("lease", [M1_LEADS, renew(0.2, 0)], [on("m2", grant(0))], [grant(0)]),
    "etcd#14758": Case("lease", [M1_LEADS, grant(0), renew(2)], [on("m2", revoke(1))], [revoke(1)]),
    "etcd#15247": Case(
        "lease", [M2_DEPOSED], [suffers("stall", "m2", 1, 5), revoked_early(5)], [revoked_early(6)]
    ),
    "revoked by a deposed leader": Case(
        "lease", [M2_DEPOSED], [M2_PAUSED, revoked_early(5)], [revoked_early(6)]
    ),
    "renewed by a deposed leader": Case(
        "lease",
        [
            grant(0),
            on("m2", renew(4.95)),
            on("m3", call("KV/Put", 9, {"key": "a", "lease": 7}, error=c.LEASE_NOT_FOUND.message)),
        ],
        [M2_PAUSED, M2_DEPOSED],
        [M1_LEADS],
    ),
    "lease ID used again": Case(
        "lease", [M1_LEADS, grant(5.2, 600), gone(6)], [[grant(0), revoke(5)]], [[grant(0, 8), revoke(5)]]
    ),
    "lease renewed by members": Case(
        "lease",
        [M1_LEADS, grant(0), remaining(4, 4)],
        [call("Cluster/MemberUpdate", 3, {"ID": 1}, answer(0))],
        [call("Cluster/MemberUpdate", -6, {"ID": 1}, answer(0))],
    ),
}

# ---- authentication ----


def allow(at: float, kind: str, key: str = "a", **more: Any) -> Line:
    permission = message(permType=kind, key=key, **more)
    return call("Auth/RoleGrantPermission", at, {"name": "r", "perm": permission}, answer(1), took=0.01)


ANN = [
    call("Auth/UserAdd", 0, {"name": "ann", "password": "one"}, answer(1), took=0.01),
    call("Auth/RoleAdd", 0.02, {"name": "r"}, answer(1), took=0.01),
    call("Auth/UserGrantRole", 0.04, {"user": "ann", "role": "r"}, answer(1), took=0.01),
]
ENABLE = call("Auth/AuthEnable", 0.1, {}, answer(1), took=0.01)
ANN_PUTS = of_ann(served(2, txn(PUT_A), done(2, PUT_DONE)))
WITH_PREV_KV = txn({"request_put": {"key": "a", "value": "1", "prev_kv": True}})
LEASED_KEY = [grant(0.2), on("m2", watcher(EVERYTHING, created(1), events(1.5, A1 | {"lease": 7})))]


def watches_b(range_end: str) -> Any:
    return of_ann(
        watch_stream(create(1, range_end=range_end), created(1, 1.1), events(2, kv("b", "1", 2, 2, 1)))
    )


AUTHENTICATION = {
    "CVE-2026-33343": Case(
        "auth", ANN, [of_ann(served(2, txn(txn(PUT_A)), done(2, done(2, PUT_DONE))))], [ANN_PUTS]
    ),
    "etcd#21681": Case(
        "auth",
        [*ANN, of_ann(served(2, WITH_PREV_KV, done(2, PUT_DONE)))],
        [allow(0.5, "WRITE")],
        [allow(0.5, "WRITE", "b")],
    ),
    "GHSA-xg4h-6gfc-h4m8": Case("auth", [*ANN, allow(0.5, "READ")], [watches_b("\0")], [watches_b("c")]),
    "CVE-2023-32082": Case("auth", ANN, [of_ann(remaining(2, 3, "a"))], [of_ann(read(2, 1))]),
    "keys of a lease": Case(
        "auth",
        [*ANN, *LEASED_KEY, of_ann(remaining(2, 3, "a")), read(3, 2, A1 | {"lease": 7})],
        [
            on("m2", put(1, "a", "1", 2, lease=7)),
        ],
        [put(1, "a", "1", 2, lease=7)],
    ),
    "etcd#15619": Case(
        "",
        [Finding("administration", Code.PERMISSION_FOR_NO_KEY, "", operations=[0])],
        [allow(1, "READ", "b", range_end="a")],
        [call("Auth/RoleGet", 1, {"role": "r"}, answer(1, perm=[{"key": "b", "range_end": "a"}]))],
    ),
    "replaced permission": Case(
        "auth", [*ANN, allow(1, "WRITE"), of_ann(read(2, 1))], [allow(0.5, "READ")], [allow(0.5, "READ", "b")]
    ),
    "users read during a snapshot": crash(
        NIL,
        ["backend.UnsafeRange", "schema.unsafeGetUser"],
        ENABLE,
        logged(SNAPSHOT),
        instead=[logged(SNAPSHOT, STARTING)],
    ),
    "name above 32,768 bytes": crash(
        "failed to write to a bucket: key too large",
        [],
        call("Auth/RoleAdd", 1, {"name": "n" * 32_769}),
        instead=[call("Auth/RoleAdd", 1, {"name": "n" * 32_768})],
    ),
    "etcd#13086": crash(
        NIL,
        ["auth.(*authStore).RoleGrantPermission"],
        call("Auth/RoleGrantPermission", 1, {"name": "r"}),
        instead=[allow(1, "READ")],
    ),
}

# ---- members ----

FIRST, LEARNER, VOTER = {"ID": 1, "clientURLs": ["http://1"]}, {"ID": 2, "isLearner": True}, {"ID": 2}
ADDED = call("Cluster/MemberAdd", 0, {"isLearner": True}, answer(0, member=LEARNER, members=[FIRST, LEARNER]))
REMOVED = call("Cluster/MemberRemove", 2, {"ID": 2}, answer(0, members=[FIRST]))
MOVE = {"ID": 2, "peerURLs": ["http://there:2380"]}


def members(rpc: str, at: float, *listed: Line, **request: Any) -> Line:
    return call(f"Cluster/{rpc}", at, request, answer(0, members=list(listed)))


def promoted(at: float) -> list[Line]:
    return [members("MemberPromote", at, FIRST, VOTER, ID=2), members("MemberList", at + 1, FIRST, VOTER)]


def stays_leader(name: str) -> Case:
    rivals = [{"at_ns": step * SECOND // 10, "terms": {"m1": 2, "m2": 3}} for step in range(10, 80)]
    own, of_another = (suffers("stall", member, 0, 8, name=name) for member in ("m1", "m2"))
    return Case("cluster", [Fields({"rivals": rivals, "election_ms": 1000})], [own], [of_another])


def not_by_json(rpc: str) -> list[Line]:
    unknown = {"gateway": True, "error": {"code": "UNIMPLEMENTED", "message": "Not Found"}}
    served_by_json = read(0.5, 1) | {"gateway": True}
    return [
        call(rpc, 0, {}, answer(1, hash=7)),
        served_by_json,
        call(rpc, 1, {}, error="Not Found") | unknown,
    ]


MEMBERS = {
    "etcd#21694": Case(
        "cluster",
        [ADDED],
        [members("MemberUpdate", 1, FIRST, VOTER, ID=2)],
        [members("MemberList", 1, FIRST, VOTER, linearizable=True)],
    ),
    "etcd#15096": Case("cluster", [M1_LEADS, ADDED], [promoted(0.2)], [promoted(30)]),
    "etcd#20757": Case(
        "",
        [
            Finding("service", Code.NEVER_ANSWERED, "", operations=[0]),
            call("Cluster/MemberPromote", 0, {"ID": 2}, took=0.01),
        ],
        [ENABLE, Fields({"leaders": [(-SECOND, "m2")]})],
        [Fields({"leaders": [(-SECOND, "m1")]})],
    ),
    "etcd#16490": Case("cluster", [], [not_by_json("Maintenance/HashKV")], [not_by_json("Maintenance/Hash")]),
    "etcd#13527": stays_leader("stalled-disk"),
    "etcd#22326": stays_leader("unread-log"),
    "etcd#21966": crash(
        "failed to find local ID",
        ["membership.IsLocalMemberLearner"],
        REMOVED,
        instead=[call("Cluster/MemberUpdate", 1, MOVE, answer(0))],
    ),
    "update of a removed member": crash(
        NIL,
        ["membership.UpdateRaftAttributes"],
        call("Cluster/MemberUpdate", 1, MOVE, answer(0)),
        REMOVED,
        instead=[REMOVED | {"request": {"ID": 3}}],
    ),
    "refused update": Case(
        "cluster",
        [ADDED, members("MemberList", 3, FIRST, linearizable=True)],
        [
            call("Cluster/MemberUpdate", 1, MOVE | {"ID": 1}, error="etcdserver: Peer URLs already exists"),
            suffers("restart", "m1", 2, 2.1),
        ],
        [suffers("restart", "m1", 0.8, 0.9)],
    ),
    "etcd#9173": crash(
        "failed NewURLs",
        ["rafthttp.UpdatePeer"],
        call("Cluster/MemberUpdate", 1, {"ID": 2}),
        instead=[call("Cluster/MemberUpdate", 1, MOVE)],
    ),
}

# ---- alarms, hashes and snapshots ----


def alarm(at: float, *listed: Line, **request: Any) -> Line:
    return call("Maintenance/Alarm", at, request, answer(1, alarms=list(listed)))


def hashed(at: float, value: int, compacted: int, **request: Any) -> Line:
    return call("Maintenance/HashKV", at, request, answer(3, hash=value, compact_revision=compacted))


def seen_by_a_watcher(last: Line) -> list[Line]:
    return watcher(EVERYTHING, created(1), (0.5, answer(3, events=[{"kv": A1}, last])))


NOSPACE = {"memberID": 1, "alarm": "NOSPACE"}
RAISED = alarm(0.2, NOSPACE, action="ACTIVATE", **NOSPACE)
PLAIN_PUT = served(2, txn(PUT_A), done(2, PUT_DONE))
SENDS_A_SNAPSHOT = ["etcdserver.verifySnapshotIndex", "etcdserver.createMergedSnapshotMessage"]
INDEXES = (
    "consistent_index isn't equal to snapshot index. details: map[consistent_index:{} snapshot_index:9]."
)
MAINTENANCE = {
    "etcd#22140": Case(
        "cluster", [RAISED], [served(2, txn(txn(PUT_A)), done(2, done(2, PUT_DONE)))], [PLAIN_PUT]
    ),
    "alarm lowered with another": Case(
        "cluster",
        [Fields({"flags": ()}), read(0, 1), RAISED, PLAIN_PUT],
        [alarm(1, action="DEACTIVATE", alarm="CORRUPT")],
        [alarm(0, action="DEACTIVATE", alarm="CORRUPT")],
    ),
    "alarm action without a name": crash(
        NIL, ["v3rpc.(*maintenanceServer).Alarm"], alarm(1, action=3), instead=[RAISED]
    ),
    "alarm without a name": crash(
        "unimplemented alarm activation", [], alarm(1, action="ACTIVATE", alarm=99), instead=[RAISED]
    ),
    "alarm NONE": crash(
        "failed to write to a bucket: key required", [], alarm(1, action="ACTIVATE"), instead=[RAISED]
    ),
    "alarm without a name in a downgrade": crash(
        "could not visit EnumNumber", [], alarm(1, action="DEACTIVATE", alarm=3), instead=[RAISED]
    ),
    "hash without keys": Case(
        "cluster",
        [compact(0.8, 3, 3), hashed(1, 7, 3, revision=3), hashed(2, 8, 3, revision=3)],
        [seen_by_a_watcher({"type": "DELETE", "kv": {"key": "a", "mod_revision": 3}})],
        [seen_by_a_watcher({"kv": A2})],
    ),
    "compaction at 0": Case(
        "cluster",
        [read(0, 1), compact(1, 2, 3), hashed(2, 7, -1)],
        [compact(0.5, 0, 1)],
        [compact(0.5, 1, 1)],
    ),
    "hash during a snapshot": Case(
        "cluster",
        [read(0, 9), call("Maintenance/Hash", 1, {}, answer(3, hash=7))],
        [logged(SNAPSHOT)],
        [logged("saved snapshot")],
    ),
    "etcd#20426": Case(
        "logs",
        [],
        [Crash(INDEXES.format(10), SENDS_A_SNAPSHOT)],
        [Crash(INDEXES.format(8), SENDS_A_SNAPSHOT)],
    ),
    "compaction before the start": crash(
        NIL,
        ["s.processInternalRaftRequestOnce", "s.Compact", "v3compactor.Run"],
        Fields({"others_compact": True}),
        logged("starting initial corruption check"),
        instead=[logged("ready to serve client requests")],
    ),
    "start without a log": crash(
        NIL,
        ["wal.(*WAL).Close", "storage.(*storage).Close"],
        failed_operation("m1", "sync:wal.Create+119:etcdserver.bootstrapNewWAL"),
        instead=[
            failed_operation("m2", "sync:wal.Create+119:etcdserver.bootstrapNewWAL"),
            failed_operation("m1", "sync:wal.WAL.sync+12:storage.storage.Save"),
        ],
    ),
    "etcd#18055": crash(
        "failed to open snapshot backend",
        [],
        logged(SNAPSHOT, SNAPSHOT),
        instead=[logged(SNAPSHOT, INSTALLED, SNAPSHOT)],
    ),
    "lost rename of a snapshot": Case(
        "etcd",
        STALE,
        [Fields({"renames": [("m1", SECOND // 2)]})],
        [Fields({"renames": [("m1", 2 * SECOND)]})],
    ),
    "damage taken for the end of the log": Case(
        "etcd", STALE, [Fields({"cuts": [("m1", SECOND // 2)]})], [Fields({"cuts": [("m1", 2 * SECOND)]})]
    ),
}

# ---- locks and elections ----


def failed_trial(service: str, **more: Any) -> Finding:
    return Finding("serves", Code.SERVICE_UNAVAILABLE, "", [{"service": service, **more}], part="m1")


def lock(at: float, lease: int, **more: Any) -> Line:
    response = None if "error" in more else answer(3, key=f"l/{lease:x}")
    return call("Lock/Lock", at, {"name": "l", "lease": lease}, response, **more)


OLD_TOKEN = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
DENIED_WAITER = of_ann(lock(3, 7, error="etcdserver: user name is empty"))
LOCKS = {
    "etcd#11408": Case(
        "lock",
        [grant(0), revoke(0.5), *TWO_PUTS, seen_by_a_watcher({"kv": A2}), lock(1, 7)],
        [on("m2", lock(0.2, 8, error="context canceled"))],
        [on("m2", lock(1.2, 8, error="context canceled"))],
    ),
    "etcd#13330": Case(
        "",
        [],
        [failed_trial(symptoms.ABANDONED, logged_in=True)],
        [failed_trial(symptoms.ABANDONED, logged_in=False)],
    ),
    "hang after a denied watch": Case(
        "",
        [Finding("delivers", Code.OBSERVER_STALLED, "", at_ns=9 * SECOND, part="m1"), ENABLE],
        [DENIED_WAITER],
        [on("m2", DENIED_WAITER)],
    ),
    "etcd#17502": Case(
        "",
        [
            Finding("tokens", Code.TOKEN_REFUSED_THEN_ACCEPTED, "", operations=[0]),
            of_ann(lock(1, 7, error=OLD_TOKEN)),
        ],
        [lock(0.5, 8, took=9)],
        [on("m2", lock(0.5, 8, took=9))],
    ),
}

# ---- oddities ----


def endless_ttl() -> Case:
    """A leader may be changing for 5 s after its election at 3 s."""
    return Case(
        "lease",
        [grant(0, 60), remaining(7.9, ENDLESS_TTL, granted=60)],
        [M2_DEPOSED],
        [Fields({"leader_changes": [-20 * SECOND, 2 * SECOND]})],
    )


def refused_hash(revision: int) -> Line:
    return call("Maintenance/HashKV", 2, {"revision": revision}, error=c.COMPACTED.message)


def peer_failed(link: str) -> Logged:
    return logged({"msg": "peer became inactive", "error": f"failed to write 2 on {link} (reset)"})


def power_loss(end: float) -> Fault:
    return suffers("restart", "m1", 1, end, name="power")


DROPPED = {
    "msg": "dropped internal Raft message since sending buffer is full",
    "remote-peer-name": "pipeline",
}
ODDITIES = {
    "etcd#17642": endless_ttl(),
    "TTL during a takeover": endless_ttl(),
    "token outlives a snapshot": Case(
        "",
        [
            Finding("tokens", Code.SERVED_WITHOUT_LOGIN, "", operations=[0, 1]),
            on("m2", call("Auth/UserChangePassword", 1, {"name": "ann"}, answer(1))),
            ANN_PUTS,
        ],
        [logged(SNAPSHOT)],
        [logged("saved snapshot")],
    ),
    "etcd#14523": Case(
        "",
        [failed_trial("Cluster/MemberAdd request", error="UNAVAILABLE: etcdserver: unhealthy cluster")],
        [peer_failed("pipeline")],
        [peer_failed("stream Message")],
    ),
    "etcd#21667": Case(
        "responses",
        [*REFUSED_AS_UNHEALTHY],
        [suffers("restart", "m2", 90, 110)],
        [suffers("restart", "m2", 2, 3)],
    ),
    "ignored read timeout": Case(
        "",
        [Finding("responds", Code.RESPONSES_LOST, "", operations=[0]), call("KV/Put", 38, {"key": "a"})],
        [logged(DROPPED), power_loss(3.1)],
        [power_loss(2.9)],
    ),
    "etcd#14325": Case(
        "responses",
        [read(0, 1), *TWO_PUTS, put(0.3, "a", "3", 4), refused_hash(3)],
        [compact(1, 3, 4)],
        [compact(1, 2, 4)],
    ),
}

# ---- those that are only named ----

DEFRAGMENT = call("Maintenance/Defragment", 0.4, {})
DIFFER = Finding("hashes", Code.MEMBERS_DIFFER, "")
GRAVE = {
    "etcd#13766": Case("etcd", [*STALE, SECOND_MEMBER], [RESTART]),
    "etcd#14370": Case("etcd", STALE, [RESTART, read(0, 1)], [SECOND_MEMBER]),
    "etcd#14571": Case("auth", [*ANN, ANN_PUTS], [logged(SNAPSHOT)]),
    "etcd#14685": Case("", [DIFFER], [DEFRAGMENT, RESTART], [on("m2", DEFRAGMENT)]),
    "etcd#15271": Case(
        "watch",
        [*TWO_PUTS, watcher({"key": "a"}, created(1), events(0.3, A1, A2), events(1, A2))],
        [logged(SNAPSHOT)],
    ),
    "etcd#17529": Case(
        "watch", [*TWO_PUTS, watcher({"key": "a"}, created(1), events(1, A2))], [compact(0.5, 3, 3)]
    ),
    "etcd#17780": Case("etcd", STALE, [RESTART, logged("resume scheduled compaction")]),
    "etcd#14429": crash(
        "failed to recover v3 backend from snapshot",
        [],
        call("Maintenance/Alarm", 0.1, {}, answer(1)),
        RESTART,
    ),
    "etcd#18842": crash(
        NIL,
        ["bbolt.(*Tx).Bucket"],
        logged("starting defragment"),
        instead=[logged("starting defragment", "finished defragment")],
    ),
    "etcd#20271": crash("assertion failed: Page expected to be: 5", [], DEFRAGMENT, logged(SNAPSHOT)),
    "etcd#20418": Case("etcd", [*STALE, SECOND_MEMBER], [suffers("pause", "m1", 0.05, 1)]),
    "etcd#22386": Case("auth", [*ANN, ANN_PUTS], [RAISED]),
}

CASES = KEYS | WATCHES | LEASES | AUTHENTICATION | MEMBERS | MAINTENANCE | LOCKS | ODDITIES | GRAVE
WITH_A_SYMPTOM = [bug.reference for bug in KNOWN_BUGS if bug.shows]


def write_log(parts: Sequence[Any], folder: Path) -> None:
    messages = [text for part in parts if isinstance(part, Logged) for text in part.messages]
    entries = ({"msg": text} if isinstance(text, str) else text for text in (STARTING, *messages))
    lines = [{"level": "info", **entry} for entry in entries]
    for part in parts:
        if isinstance(part, Crash):
            stack = "\n".join(f"{frame}\n\tsource.go:1" for frame in part.frames)
            lines.append({"level": "panic", "msg": part.message, "stacktrace": stack})
    (folder / "m1.log").write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines))


def newest_with(bug: KnownBug) -> str:
    """The first release of its last span that has more than pre-releases."""
    firsts = (span.partition("-")[0] for span in reversed(bug.versions.split()))
    return next(filter(bug.affects, firsts))


def judged(
    bug: KnownBug, check: str, parts: Sequence[Any], folder: Path, changes: Sequence[FaultRecord] = ()
) -> tuple[CheckResult, list[str]]:
    """The result and the hints, on a release with that bug and all its other ones.

    changes: the faults that took the members to other versions."""
    version = newest_with(bug)
    versions = [version, *(later for change in changes for later in change.versions)]
    bugs = [while_it_ran(known, versions, changes) for known in affecting([version])]
    write_log(parts, folder)
    fields = {
        name: value for part in parts if isinstance(part, Fields) for name, value in part.values.items()
    }
    losses = fields.pop("cuts", ()), fields.pop("renames", ())
    run = replace(
        run_of(*(part for part in parts if isinstance(part, dict | list))),
        faults=[part.record for part in parts if isinstance(part, Fault)],
        direct=True,
        **fields,
    )
    lives = Lives(folder)
    known = run.known = Lookalikes(recognise(bugs, run, *losses, lives), {}, [version], run, lives)
    if check:
        result = applied(check_logs.given(folder) if check == "logs" else find(check), run)
    else:
        finding = next(part for part in parts if isinstance(part, Finding))
        tally = Tally([finding.guarantee], known)
        tally.fail(finding, *(operation for operation in run.history if operation.id in finding.operations))
        result = tally.result("by hand", "", {})
    return result, known.advice(result.findings)


def test_every_bug_with_a_symptom_has_a_case() -> None:
    assert sorted(CASES) == sorted(WITH_A_SYMPTOM)
    assert len(BY_REFERENCE) == len(KNOWN_BUGS)
    assert all(case.precondition for case in CASES.values())


def test_every_suppression_has_a_case_just_beyond_its_cause() -> None:
    suppressing = [reference for reference in WITH_A_SYMPTOM if not BY_REFERENCE[reference].counts]
    assert [reference for reference in suppressing if not CASES[reference].instead] == []


def test_a_symptom_needs_a_precondition() -> None:
    with pytest.raises(ValueError, match="needs both a symptom and a precondition"):
        KnownBug("a bug", "it crashes", "3.4-", symptoms.log("panic"))


@pytest.mark.parametrize("reference", WITH_A_SYMPTOM)
def test_with_its_precondition_the_symptom_is_the_bug(reference: str, tmp_path: Path) -> None:
    bug, case = BY_REFERENCE[reference], CASES[reference]
    result, hints = judged(bug, case.check, [*case.common, *case.precondition], tmp_path)
    if bug.counts:
        assert (result.verdict, [*result.known_bugs]) == (Verdict.INVALID, [])
        fix = bug.fixed_in(newest_with(bug))
        assert any(bug.url in hint and hint.endswith(f"fixed in {fix}") for hint in hints)
    else:
        assert ([*result.known_bugs], [*result.findings]) == ([reference], []), result.summary


def test_a_lock_that_a_known_bug_granted_without_its_key_leaves_nothing_undecided(tmp_path: Path) -> None:
    bug, case = BY_REFERENCE["etcd#11408"], CASES["etcd#11408"]
    result, _ = judged(bug, "lock", [*case.common, *case.precondition], tmp_path)
    assert result.verdict is Verdict.VALID, result.summary
    assert "None" not in result.known_bugs[bug.reference]["text"]
    # Nothing shows whether this one had its key, or when that was created.
    result, _ = judged(bug, "lock", [grant(0), lock(1, 7)], tmp_path)
    assert (result.verdict, "create revisions were not recorded" in result.summary) == (Verdict.UNKNOWN, True)


@pytest.mark.parametrize("reference", WITH_A_SYMPTOM)
def test_without_any_part_of_its_precondition_the_symptom_is_invalid(reference: str, tmp_path: Path) -> None:
    bug, case = BY_REFERENCE[reference], CASES[reference]
    for missing in case.precondition:
        rest = [part for part in case.precondition if part is not missing]
        instead = case.instead if missing is case.precondition[-1] else ()
        result, hints = judged(bug, case.check, [*case.common, *rest, *instead], tmp_path)
        assert (result.verdict, [*result.known_bugs]) == (Verdict.INVALID, []), result.summary
        assert not (bug.url and any(bug.url in hint for hint in hints))


NEW = "3.99.0"
FIXED = [
    name for name in WITH_A_SYMPTOM if not (BY_REFERENCE[name].counts or BY_REFERENCE[name].affects(NEW))
]


def change_to(version, at):
    return FaultRecord(start_ns=at * SECOND, end_ns=(at + 1) * SECOND, versions=[version])


@pytest.mark.parametrize("reference", FIXED)
@pytest.mark.parametrize("course", ["upgraded later", "upgraded before", "upgraded and downgraded before"])
def test_an_old_bug_counts_only_while_a_member_runs_its_release(reference, course, tmp_path):
    bug, case = BY_REFERENCE[reference], CASES[reference]
    old = newest_with(bug)
    running, changes = {
        "upgraded later": (old, [change_to(NEW, 10_000)]),
        "upgraded before": (NEW, [change_to(NEW, -200)]),
        "upgraded and downgraded before": (old, [change_to(NEW, -200), change_to(old, -100)]),
    }[course]
    start = Logged([{"msg": STARTING, "etcd-version": running}])
    result, _ = judged(bug, case.check, [start, *case.common, *case.precondition], tmp_path, changes)
    assert (reference in result.known_bugs) == (running == old), result.summary


def test_a_stream_that_skips_keys_by_its_sort_order_contradicts_the_values_as_a_known_bug(tmp_path):
    """Its first piece is sorted by value, and the second begins after the last key of that."""
    values = {"a": "1", "b": "4", "c": "3", "d": "2"}
    keys = {key: kv(key, value, at, at, 1) for at, (key, value) in enumerate(values.items(), start=2)}
    puts = [
        put(found["mod_revision"] / 10, key, values[key], found["mod_revision"])
        for key, found in keys.items()
    ]

    def streamed(sort_target):
        return stream(
            "KV/RangeStream",
            (1, "request", {"key": "a", "range_end": "z", "sort_target": sort_target}),
            (1.1, "response", {"range_response": {"kvs": [keys["a"], keys["c"]]}}),
            (1.2, "response", {"range_response": answer(5, kvs=[keys["d"]], count=3)}),
            (1.3, "ended", {"code": "OK", "message": ""}),
        )

    bug = BY_REFERENCE["etcd#22612"]
    result, _ = judged(bug, "by-values", [*puts, streamed("VALUE")], tmp_path)
    assert ([*result.known_bugs], result.verdict) == ([bug.reference], Verdict.VALID)
    assert judged(bug, "by-values", [*puts, streamed("MOD")], tmp_path)[0].verdict is Verdict.INVALID


def test_an_auth_status_keeps_a_member_from_starting_as_a_list_of_alarms_does(tmp_path):
    bug, case = BY_REFERENCE["etcd#14429"], CASES["etcd#14429"]
    parts = [*case.common, call("Auth/AuthStatus", 0.1, {}, answer(1)), RESTART]
    result, hints = judged(bug, case.check, parts, tmp_path)
    assert (result.verdict, any(bug.url in hint for hint in hints)) == (Verdict.INVALID, True)


def test_a_change_without_a_login_under_no_space_stays_invalid_and_names_the_bug(tmp_path):
    bug = BY_REFERENCE["etcd#22386"]
    root = [
        call("Auth/UserAdd", 0, {"name": "root", "password": "one"}, answer(1), took=0.01),
        call("Auth/UserGrantRole", 0.04, {"user": "root", "role": "root"}, answer(1), took=0.01),
    ]
    result, hints = judged(bug, "auth", [*root, ENABLE, RAISED, PLAIN_PUT], tmp_path)
    assert result.verdict is Verdict.INVALID
    assert "without a login" in result.summary
    assert any(bug.url in hint for hint in hints)


@pytest.mark.parametrize(
    ("rpc", "leader", "bugs"),
    [("MemberPromote", "m2", ["etcd#20757"]), ("MemberPromote", "m1", []), ("MemberRemove", "m2", [])],
)
def test_the_audits_promotion_may_hang_only_at_a_follower(rpc, leader, bugs, tmp_path):
    trial = {"service": f"Cluster/{rpc} request"}
    finding = Finding("serves", Code.SERVICE_UNAVAILABLE, "", [trial], at_ns=SECOND, part="m1")
    parts = [finding, ENABLE, Fields({"leaders": [(-SECOND, leader)]})]
    result, _ = judged(BY_REFERENCE["etcd#20757"], "", parts, tmp_path)
    assert [*result.known_bugs] == bugs


@pytest.mark.parametrize(
    ("service", "error"),
    [
        (symptoms.NEXT_WAITER, OLD_TOKEN),
        (symptoms.NEXT_CANDIDATE, OLD_TOKEN),
        (symptoms.OBSERVED, symptoms.STREAM_ENDED),
    ],
)
def test_a_stored_trial_that_the_members_own_watch_refused_keeps_its_verdict(service, error, tmp_path):
    def bugs(**other):
        parts = [failed_trial(service, **{"error": error, "logged_in": True} | other)]
        return [*judged(BY_REFERENCE["etcd#17502"], "", parts, tmp_path)[0].known_bugs]

    assert bugs() == ["etcd#17502"]
    assert not bugs(logged_in=False)
    assert not bugs(error="UNAUTHENTICATED: etcdserver: invalid auth token")


@pytest.mark.parametrize(("start", "is_hinted"), [(1, True), (2, False)])
def test_a_watcher_from_before_a_compaction_can_lose_later_events(start, is_hinted, tmp_path):
    skipping = watcher({"key": "a", "start_revision": start}, created(1), events(1, A2))
    result, hints = judged(
        BY_REFERENCE["etcd#17529"], "watch", [*TWO_PUTS, compact(0.5, 2, 3), skipping], tmp_path
    )
    assert result.verdict is Verdict.INVALID
    assert any("17529" in hint for hint in hints) == is_hinted


def test_a_grave_bug_takes_only_its_own_crash_of_a_run():
    run = replace(run_of(call("Maintenance/Alarm", 0.1, {}, answer(1))), faults=[RESTART.record])
    known = Lookalikes(lambda *_: None, {}, ["3.5.4"], run)
    listed, other = "failed to recover v3 backend from snapshot", "something new"
    crashes = [
        Finding("logs", text, "", [{"message": text, "frames": []}], code=Code.CRASH_IN_LOG.id)
        for text in (listed, other)
    ]
    assert [known(finding, []) for finding in crashes] == [None, None]
    reported = [finding.to_json() for finding in crashes]
    assert known.fitting(reported, Diagnosis(reported[0])) == {listed: "etcd#14429"}


def not_found(at):
    return call("Lease/LeaseTimeToLive", at, {"ID": 7}, answer(1, ID=7, TTL=-1))


@pytest.mark.parametrize("reference", ["etcd#13932", "etcd#14758"])
@pytest.mark.parametrize(
    ("between", "is_a_lag"),
    [
        ([on("m2", gone(1.3))], True),
        ([gone(1.3)], False),
        ([renew(1.3, 0)], False),
        ([not_found(1.3)], False),
        ([on("m3", renew(1.3, 0))], False),
        ([on("m3", not_found(1.3))], False),
        ([call("KV/Put", 1.3, {"key": "a", "lease": 7}, error=c.LEASE_NOT_FOUND.message)], False),
        ([not_found(1.3), on("m2", gone(1.6))], False),
        ([not_found(1.95)], True),
    ],
)
def test_a_leader_that_has_shown_the_end_of_a_lease_does_not_lag(reference, between, is_a_lag, tmp_path):
    parts = [M1_LEADS, grant(0), on("m2", revoke(1)), *between, renew(2)]
    result, _ = judged(BY_REFERENCE[reference], "lease", parts, tmp_path)
    assert result.verdict is (Verdict.VALID if is_a_lag else Verdict.INVALID)
    assert (reference in result.known_bugs) == is_a_lag


@pytest.mark.parametrize(
    ("responses", "verdict"),
    [
        ([renew(0.2, 0), renew(0.5)], Verdict.VALID),
        ([remaining(0.2, 4), renew(0.5, 0)], Verdict.INVALID),
        ([on("m3", remaining(0.2, 4)), not_found(0.5)], Verdict.INVALID),
    ],
)
def test_an_old_leader_lags_behind_a_grant_only_until_it_has_shown_the_lease(responses, verdict, tmp_path):
    parts = [M1_LEADS, on("m2", grant(0)), *responses]
    assert judged(BY_REFERENCE["etcd#13932"], "lease", parts, tmp_path)[0].verdict is verdict


@pytest.mark.parametrize("version", ["3.4.26", "3.4.27", "3.5.9", "3.5.10", "3.7.4"])
@pytest.mark.parametrize("revision", [-1, 0, 2, 3, 4])
def test_a_hash_is_refused_as_compacted_only_below_the_compaction(version, revision):
    refused = call("Maintenance/HashKV", 2, message(revision=revision), error=c.COMPACTED.message)
    run = run_of(read(0, 1), *TWO_PUTS, put(0.3, "a", "3", 4), compact(1, 3, 4), refused)
    run.known = recognise(affecting([version]), run)
    result = applied(find("responses"), run)
    is_the_bug = revision == 3 and version in ("3.4.26", "3.5.9")
    assert ("etcd#14325" in result.known_bugs) == is_the_bug
    assert bool(result.findings) == (revision != 2 and not is_the_bug)


@pytest.mark.parametrize(
    ("reference", "history"),
    [
        ("etcd#15247", [grant(0), on("m2", renew(4)), gone(5.2)]),
        ("revoked by a deposed leader", [grant(0), on("m2", renew(4)), gone(5.2)]),
        ("renewed by a deposed leader", [grant(0), renew(4.9), gone(9)]),
    ],
)
@pytest.mark.parametrize("stalled", ["m1", "m3"])
def test_only_a_stall_of_the_deposed_leader_triggers_its_bugs(reference, history, stalled, tmp_path):
    seen = Fields(observed_stall(stalled))
    result, _ = judged(BY_REFERENCE[reference], "lease", [seen, *history], tmp_path)
    assert result.verdict is (Verdict.VALID if stalled == "m1" else Verdict.INVALID)


def attached(at):
    return put(at, "a", "1", 2, lease=7)


def with_header(line, **fields):
    return line | {"response": {**fields, "header": {"member_id": 1, "revision": 1}}}


def unlisted(ttl, at):
    """m1 grants and renews the lease, and only its list shows that the lease has gone."""
    granted = with_header(grant(0, ttl), ID=7, TTL=ttl)
    return [granted, renew(4, ttl), with_header(call("Lease/LeaseLeases", at, {}, {}))]


M2_STALLED, M3_PAUSED = suffers("stall", "m2", 1, 5), suffers("pause", "m3", 1, 5)
REVOKED, RENEWED = "revoked by a deposed leader", "renewed by a deposed leader"
NEIGHBOURS = {
    "missing in a list": ([M2_PAUSED, *unlisted(5, 8)], REVOKED),
    "a long lease is missing in a list": ([M2_PAUSED, *unlisted(60, 15)], None),
    "missing in a list after a follower's pause": ([M3_PAUSED, *unlisted(5, 8)], None),
    "a follower was paused": ([M3_PAUSED, revoked_early(5)], None),
    "the successor was paused": (
        [suffers("pause", "m1", 0.5, 5), grant(0), on("m3", renew(4)), gone(5.2)],
        None,
    ),
    "renewed just before the pause": ([M2_PAUSED, renew(0.8), revoked_early(5)], None),
    "granted by the successor": ([M2_PAUSED, grant(3.1, 2), renew(4.5, 2), gone(5.2)], None),
    "gone before the leader woke": ([M2_PAUSED, grant(0, 2), renew(3.2, 2), gone(3.6)], None),
    "ran out before it stepped down": ([M2_PAUSED, revoked_early(7, 8)], REVOKED),
    "ran out after it had stepped down": ([M2_PAUSED, revoked_early(8, 9)], None),
    "revoked after one timeout": ([M2_PAUSED, grant(0), renew(4), renew(8), renew(12), gone(14)], REVOKED),
    "alive after that timeout": ([M2_PAUSED, grant(0), renew(4), renew(8), renew(13.1), gone(14)], None),
    "its key has gone": ([M2_PAUSED, grant(0), attached(0.2), renew(4), read(6, 3)], REVOKED),
    "only its key has gone": ([M2_PAUSED, grant(0), attached(0.2), renew(4), read(6, 3), revoke(7)], None),
    "renewed by a follower that woke with it": (
        [M2_PAUSED, M3_PAUSED, grant(0), on("m3", renew(4.95)), gone(9)],
        RENEWED,
    ),
    "renewed by a follower that woke alone": ([M3_PAUSED, grant(0), on("m3", renew(4.95)), gone(9)], None),
    "lost more than that renewal": ([M2_STALLED, grant(0, 60), on("m2", renew(4.5, 60)), gone(6)], None),
    "a TTL by its own timer": ([M2_STALLED, grant(0), renew(4), on("m2", remaining(4.5, 0))], RENEWED),
    "a TTL below its own timer": ([M2_STALLED, grant(0, 60), on("m2", remaining(4.5, 9, granted=60))], None),
    "a TTL without that renewal": (
        [M2_STALLED, grant(0, 60), on("m2", renew(4, 60)), remaining(4.5, 55, granted=60)],
        RENEWED,
    ),
    "a TTL that lacks more": (
        [M2_STALLED, grant(0, 60), on("m2", renew(4, 60)), remaining(4.5, 9, granted=60)],
        None,
    ),
}


@pytest.mark.parametrize("name", NEIGHBOURS)
def test_a_deposed_leader_harms_a_lease_only_by_its_own_timer(name, tmp_path):
    parts, bug = NEIGHBOURS[name]
    result, _ = judged(BY_REFERENCE[REVOKED], "lease", [M2_DEPOSED, *parts], tmp_path)
    assert ([*result.known_bugs], bool(result.findings)) == (([bug], False) if bug else ([], True))


def test_no_pause_excuses_a_lease_that_another_store_has_lost():
    run = replace(run_of(*unlisted(5, 8)), faults=[M2_PAUSED.record], direct=True, **M2_DEPOSED.values)
    assert [finding["guarantee"] for finding in applied(find("lease"), run).findings] == ["lives"]


@pytest.mark.parametrize("was_denied", [True, False])
def test_a_hanging_waiter_may_reach_its_own_deadline_first(was_denied, tmp_path):
    reference = "hang after a denied watch"
    parts = [failed_trial(symptoms.NEXT_CANDIDATE, error="DEADLINE_EXCEEDED: Deadline Exceeded"), ENABLE]
    if was_denied:
        parts += CASES[reference].precondition
    assert (reference in judged(BY_REFERENCE[reference], "", parts, tmp_path)[0].known_bugs) is was_denied


def observed_stall(member):
    leaders = [(-20 * SECOND, "m1"), (4 * SECOND, "m2")]
    return {
        "leaders": leaders,
        "leader_changes": [at for at, _ in leaders],
        "stalls": [(member, SECOND, 5 * SECOND)],
    }


def test_a_stall_excuses_no_other_store_and_names_its_member():
    run = replace(run_of(grant(0), on("m2", renew(4)), on("m2", gone(5.2))), **observed_stall("m1"))
    (finding,) = applied(find("lease"), run).findings
    assert Accuser(run).accused({**finding, "check": "lease"}) == "m1"
    assert not environment(run).causes


@pytest.mark.parametrize(("link", "bugs"), [("pipeline", ["etcd#14523"]), ("stream Message", [])])
def test_a_peer_that_stays_inactive_also_explains_a_single_refusal(link, bugs, tmp_path):
    parts = [*REFUSED_AS_UNHEALTHY, peer_failed(link)]
    result, _ = judged(BY_REFERENCE["etcd#14523"], "responses", parts, tmp_path)
    assert ([*result.known_bugs], bool(result.findings)) == (bugs, not bugs)


@pytest.mark.parametrize(("kind", "is_known"), [(99, True), ("WRITE", False)])
def test_an_unknown_type_of_permission_crashes_a_downgrade_too(kind, is_known, tmp_path):
    bug, request = (
        BY_REFERENCE["alarm without a name in a downgrade"],
        {"name": "r", "perm": {"permType": kind}},
    )
    assert bug.asks("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(**request)) is is_known
    case = crash("could not visit EnumNumber", [], call("Auth/RoleGrantPermission", 1, request), instead=[])
    result, _ = judged(bug, case.check, [*case.common, *case.precondition], tmp_path)
    assert bool(result.known_bugs) is is_known
