"""The cluster check: what members say of themselves, one against the other."""

from __future__ import annotations

from base64 import b64encode
from hashlib import sha256
from typing import Any

import pytest
from gauntlet.checkers.cluster.refusals import URLS_TAKEN
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.checkers.history import Run
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.timeline.members import NOT_READY
from porcupine.search import Verdict
from support.history_lines import SECOND, Line, answer, call, kv, message, run_of, stream, watcher

ONE, LEARNER = {"ID": 1, "clientURLs": ["http://1"]}, {"ID": 2, "isLearner": True}
VOTER = {"ID": 2}


def status(at: float, **fields: Any) -> Line:
    return call("Maintenance/Status", at, {}, {"header": {"member_id": fields.pop("of", 1)}, **fields})


def members(rpc: str, at: float, *there: Line, **request: Any) -> Line:
    return call(f"Cluster/{rpc}", at, message(**request), answer(0, members=list(there)))


def hashed(at: float, hashed_: int, compacted: int) -> Line:
    return call(
        "Maintenance/HashKV", at, {"revision": 9}, answer(9, hash=hashed_, compact_revision=compacted)
    )


def ignored(at: float) -> Line:
    """A promotion that was given up after 1.5 s."""
    line = call("Cluster/MemberPromote", at, {"ID": 2}, took=1.5)
    return {**line, "error": {"code": "DEADLINE_EXCEEDED", "message": ""}}


def puts(*seconds: int) -> list[Line]:
    """Twelve in each of these seconds."""
    times = (second + each / 12 for second in seconds for each in range(1, 13))
    return [call("KV/Put", at, {"key": "a"}, answer(9), took=0.01) for at in times]


PROMOTED = members("MemberPromote", 9, ONE, {**VOTER, "clientURLs": ["http://2"]}, ID=2)
COMPACTED = call("KV/Compact", 0, {"revision": 5}, answer(9))
ADDED = call("Cluster/MemberAdd", 0, {"isLearner": True}, answer(0, member=LEARNER, members=[ONE, LEARNER]))


def told(at: float, **header: Any) -> Line:
    return call("KV/Range", at, {"key": "a", "serializable": True}, {"header": header})


def on(member: str, at: float, **header: Any) -> Line:
    return {**told(at, **header), "member": member}


RAISED = {"memberID": 1, "alarm": "NOSPACE"}


def alarm(at: float, action: str, *alarms: Line) -> Line:
    return call("Maintenance/Alarm", at, {"action": action, **RAISED}, answer(9, alarms=list(alarms)))


def copied(*pieces: tuple[int, str]) -> list[Line]:
    messages = [
        (0.1 + number, "response", message(remaining_bytes=left, blob={"base64": blob}))
        for number, (left, blob) in enumerate(pieces)
    ]
    return stream("Maintenance/Snapshot", (0, "request", {}), *messages, (9, "ended", {"code": "OK"}))


def piece(content: bytes) -> str:
    return b64encode(content).decode()


def emptied(*hashes: int) -> list[Line | list[Line]]:
    """A key is put and deleted, which a watcher of everything is told; then somebody asks for hashes."""
    put, gone = {"kv": kv("a", "1", 2, 2, 1)}, {"type": "DELETE", "kv": {"key": "a", "mod_revision": 3}}
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    told = watcher(everything, (0, {"created": True}), (0.5, answer(3, events=[put, gone])))
    asked = [
        call("Maintenance/HashKV", at, {"revision": 3}, answer(3, hash=each, compact_revision=3))
        for at, each in enumerate(hashes, 1)
    ]
    return [told, call("KV/Compact", 0.6, {"revision": 3}), *asked]


def inner_put(at: float, depth: int) -> Line:
    """So many txns deep."""
    request: Line = {"request_put": {"key": "a"}}
    response: Line = {"response_put": answer(9)}
    for _ in range(depth):
        request = {"request_txn": {"success": [request]}}
        response = {"response_txn": answer(9, succeeded=True, responses=[response])}
    return call("KV/Txn", at, request["request_txn"], response["response_txn"])


DIGEST = piece(sha256(b"abcd").digest())

WRONG = {
    "revision went back": [told(0, revision=9), told(1, revision=8)],
    "answers of two clusters": [told(0, cluster_id=7), told(1, cluster_id=8)],
    "two members with one id": [on("m1", 0, member_id=7), on("m2", 1, member_id=7)],
    "member with another id": [ADDED, *(told(at, member_id=id) for at, id in enumerate((7, 8, 7)))],
    "change is not in its own answer": [members("MemberRemove", 0, ONE, VOTER, ID=2)],
    "alarm is not told": [alarm(0, "ACTIVATE", RAISED), alarm(1, "GET")],
    "write without space": [alarm(0, "GET", RAISED), inner_put(1, 1), alarm(2, "DEACTIVATE", RAISED)],
    "inner txn put a key without space": [alarm(0, "ACTIVATE", RAISED), inner_put(1, 2)],
    "write without space after another alarm was lowered": [
        alarm(0, "ACTIVATE", RAISED),
        call("Maintenance/Alarm", 1, {"action": "DEACTIVATE", "alarm": "CORRUPT"}, answer(9)),
        inner_put(2, 1),
    ],
    "member calls a store without keys corrupt": [
        *emptied(7),
        call("KV/Compact", 2, {"revision": 3}, answer(3)),
        alarm(3, "GET", {"memberID": 1, "alarm": "CORRUPT"}),
    ],
    "snapshot of another length": copied((3, piece(b"ab")), (0, piece(b"cd")), (0, DIGEST)),
    "snapshot with a wrong digest": copied((2, piece(b"ab")), (0, piece(b"ce")), (0, DIGEST)),
    "term went back": [status(0, raftTerm=3, leader=1), status(1, raftTerm=2, leader=2)],
    "members hold different data": [hashed(0, 7, 5), hashed(1, 8, 5)],
    "hash of a store without keys changed": emptied(7, 8),
    "member calls its store corrupt": [alarm(0, "GET", {"memberID": 1, "alarm": "CORRUPT"})],
    "learner became a voter by itself": [ADDED, members("MemberUpdate", 1, ONE, VOTER, ID=2)],
    "promoted a learner that never started": [
        ADDED,
        members("MemberPromote", 1, ONE, VOTER, ID=2),
        members("MemberList", 2, ONE, VOTER),
    ],
    "hash of an older compaction": [COMPACTED, hashed(1, 7, 3)],
    "hash of the compaction at 0": [
        call("KV/Compact", 0, {}, answer(1)),
        call("KV/Compact", 1, {"revision": 5}, answer(9)),
        call("Maintenance/HashKV", 2, {}, answer(9, hash=7, compact_revision=-1)),
    ],
    "member calls a store that was compacted at 0 corrupt": [
        call("KV/Compact", 0, {}, answer(1)),
        alarm(1, "GET", {"memberID": 1, "alarm": "CORRUPT"}),
    ],
    "never answered": [ignored(0), ignored(2), ignored(4), *puts(0, 2, 4)],
    "told of a removed member": [
        members("MemberRemove", 0, ONE, ID=2),
        members("MemberList", 1, ONE, VOTER, linearizable=True),
    ],
    "not told of a member": [
        call("Cluster/MemberAdd", 0, {}, answer(0, member=VOTER, members=[ONE, VOTER])),
        members("MemberList", 1, ONE, linearizable=True),
    ],
}
HERE, MOVED = ({**ONE, "peerURLs": [url]} for url in ("http://here", "http://there"))
MOVE = {"ID": 1, "peerURLs": MOVED["peerURLs"]}
NOT_MOVED = call("Cluster/MemberUpdate", 1, MOVE, error="etcdserver: Peer URLs already exists")
BEFORE, AFTER = (members("MemberList", at, each, linearizable=True) for at, each in ((0, HERE), (3, MOVED)))
WRONG["refused update was carried out"] = [BEFORE, NOT_MOVED, AFTER]
NOT_FOUND = {"code": "UNIMPLEMENTED", "message": "Not Found"}
BY_JSON = {**call("Maintenance/HashKV", 1, {}, error="Not Found"), "gateway": True, "error": NOT_FOUND}
WRONG["not offered by the gateway"] = [hashed(0, 7, 5), BY_JSON]
RIGHT = {
    "an update that was refused once": [BEFORE, NOT_MOVED, call("Cluster/MemberUpdate", 2, MOVE), AFTER],
    "a refused update that would have changed nothing": [NOT_MOVED, AFTER],
    "what the member does not offer at all": [BY_JSON, hashed(0, 7, 5) | {"member": "m2"}],
    "one answer overtook another": [told(0, revision=9), told(0.05, revision=8)],
    "a machine that joins again": [ADDED, *(on("m4", at, member_id=id) for at, id in enumerate((7, 8, 9)))],
    "an alarm that was lowered": [
        alarm(0, "ACTIVATE", RAISED),
        alarm(1, "DEACTIVATE", RAISED),
        alarm(2, "GET"),
    ],
    "a put while an alarm is raised": [alarm(0, "ACTIVATE", RAISED), inner_put(0.05, 1)],
    "a put after an alarm may have been lowered": [
        alarm(0, "ACTIVATE", RAISED),
        call("Maintenance/Alarm", 1, {"action": "DEACTIVATE", **RAISED}),
        alarm(2, "GET", RAISED),
        inner_put(3, 1),
    ],
    "a delete without space": [
        alarm(0, "ACTIVATE", RAISED),
        call("KV/DeleteRange", 1, {"key": "a"}, answer(9, deleted=1)),
    ],
    "an alarm that a member raised": [alarm(0, "GET", RAISED)],
    "a store that has no ids and no headers": [
        members("MemberList", 0, {"name": "kine"}, linearizable=True),
        call("Maintenance/HashKV", 1, {}, {"hash": 7}),
    ],
    "a store without keys": emptied(7, 7),
    "a whole copy": copied((2, piece(b"ab")), (0, piece(b"cd")), (0, DIGEST)),
    "a leader is told before the term is": [
        status(0, raftTerm=2, leader=1),
        status(1, raftTerm=2, leader=2),
    ],
    "hashes of different compactions": [hashed(0, 7, 3), hashed(1, 8, 5)],
    "a learner that serves is promoted": [
        ADDED,
        members("MemberPromote", 1, ONE, {**VOTER, "clientURLs": ["http://2"]}, ID=2),
    ],
    "a learner that tells its addresses later": [
        ADDED,
        members("MemberPromote", 1, ONE, VOTER, ID=2),
        members("MemberList", 2, ONE, {**VOTER, "clientURLs": ["http://2"]}),
    ],
    "a promotion after which nobody asked": [ADDED, members("MemberPromote", 1, ONE, VOTER, ID=2)],
    "a promotion whose answer was lost": [
        ADDED,
        call("Cluster/MemberPromote", 1, {"ID": 2}),
        members("MemberList", 2, ONE, VOTER),
    ],
    "promotions whose answers were lost once": [ignored(0), ignored(2), ignored(4), *puts(0, 2, 4), PROMOTED],
    "a few puts among many got no response": [
        *({**ignored(at), "rpc": "KV/Put", "request": {"key": "a"}} for at in (0, 2, 4)),
        *puts(0, 2, 4),
    ],
    "a member that answers nobody": [ignored(0), ignored(2), ignored(4), *puts(0, 2)],
    "the hash that a compaction found": [call("KV/Compact", 0, {"revision": 9}, answer(9)), hashed(1, 7, 3)],
    "a hash of the newest compaction": [COMPACTED, hashed(1, 7, 5)],
    "a member that may have been removed": [
        call("Cluster/MemberAdd", 0, {}, answer(0, member=VOTER, members=[ONE, VOTER])),
        call("Cluster/MemberRemove", 0.5, {"ID": 2}),
        members("MemberList", 1, ONE, VOTER, linearizable=True),
        members("MemberList", 2, ONE, linearizable=True),
    ],
    "a member that was added without an answer": [
        members("MemberList", 0, ONE, linearizable=True),
        call("Cluster/MemberAdd", 1, {"peerURLs": ["http://new:1"]}),
        members("MemberList", 2, ONE, VOTER | {"peerURLs": ["http://new:1"]}, linearizable=True),
        members("MemberRemove", 3, ONE, ID=2),
    ],
    "a removal of nobody without an answer": [
        call("Cluster/MemberRemove", 0, {"ID": 7}),
        members("MemberList", 1, ONE, linearizable=True),
    ],
    "a member's own list of the past": [
        members("MemberRemove", 0, ONE, ID=2),
        members("MemberList", 1, ONE, VOTER) | {"member": "m2"},
        hashed(1, 7, 5),
    ],
}


def of(lines: list[Line]) -> Run:
    run = run_of(*lines)
    run.direct = True
    return run


@pytest.mark.parametrize(
    ("gateway", "serves_others", "verdict"),
    [(True, False, "invalid"), (None, True, "invalid"), (None, False, "valid"), (False, False, "valid")],
)
def test_a_gateway_that_serves_nothing_is_off_unless_known_to_be_on(gateway, serves_others, verdict):
    run = of([hashed(0, 7, 5), BY_JSON, hashed(2, 7, 5) | {"gateway": serves_others}])
    run.facts = Facts({"m1": MemberFacts(gateway=gateway)})
    assert by_name("cluster")(run).verdict == verdict


@pytest.mark.parametrize("label", WRONG)
def test_contradictions_are_found(label: str) -> None:
    found = by_name("cluster")(of(WRONG[label]))
    assert found.verdict is Verdict.INVALID
    assert found.details["labels"] == {label: 1}


@pytest.mark.parametrize("name", RIGHT)
def test_what_can_be_explained_is_valid(name: str) -> None:
    found = by_name("cluster")(of(RIGHT[name]))
    assert found.verdict is Verdict.VALID, found.summary


def test_who_starts_anew_may_have_forgotten_the_last_revisions() -> None:
    run = of(WRONG["revision went back"])
    for kind, verdict in (("network", Verdict.INVALID), ("process", Verdict.VALID)):
        run.faults = [{"kind": kind, "start_ns": 500_000_000, "end_ns": 600_000_000}]
        assert by_name("cluster")(run).verdict is verdict
    run.faults = [{**run.faults[0], "name": "pause", "only_holds": True}]
    assert by_name("cluster")(run).verdict is Verdict.INVALID


@pytest.mark.parametrize(("restart", "after"), [(0.5, ""), (2, " after a refusal and a restart"), (4, "")])
def test_a_wrong_list_says_whether_a_refused_update_was_read_again(restart: float, after: str) -> None:
    added = ADDED | {"response": answer(0, member=LEARNER, members=[HERE, LEARNER])}
    run = of([added, NOT_MOVED, BEFORE | {"call_ns": 3 * SECOND, "return_ns": 3 * SECOND}])
    run.faults = [{"restarts": True, "start_ns": int(restart * SECOND), "end_ns": int(restart * SECOND)}]
    assert by_name("cluster")(run).details["labels"] == {f"not told of a member{after}": 1}


@pytest.mark.parametrize(
    ("why", "after"), [(URLS_TAKEN, " after a refusal and a restart"), ("permission denied", "")]
)
def test_a_restart_explains_only_an_update_that_came_into_the_log(why: str, after: str) -> None:
    """Also one that came after the restart, where another had come before."""
    earlier = NOT_MOVED | {"request": {"ID": 2, "peerURLs": ["http://here"]}}
    run = of([BEFORE, earlier, call("Cluster/MemberUpdate", 2.5, MOVE, error=f"etcdserver: {why}"), AFTER])
    run.faults = [{"restarts": True, "start_ns": 2 * SECOND, "end_ns": 2 * SECOND}]
    assert by_name("cluster")(run).details["labels"] == {f"refused update was carried out{after}": 1}


@pytest.mark.parametrize(("then", "verdict"), [(8, Verdict.VALID), (7, Verdict.INVALID)])
def test_an_event_may_be_one_revision_ahead_of_its_member(then: int, verdict: Verdict) -> None:
    event = answer(9, events=[{"kv": kv("a", "1", 9, 9, 1)}])
    watch = watcher({"key": "a"}, (0.1, answer(5, created=True)), (0.2, event))
    assert by_name("cluster")(of([*watch, told(1, revision=then)])).verdict is verdict


def test_behind_somebody_s_endpoint_may_be_any_member() -> None:
    run = run_of(*WRONG["two members with one id"], *WRONG["member with another id"][1:])
    assert not run.direct
    assert by_name("cluster")(run).exercised is False


def test_a_slow_member_is_accused_when_it_answers_others_all_the_same() -> None:
    """Four writes during each call; an election during the first, which then says nothing."""
    calls = [ignored(at) for at in (0, 4, 8, 12)]
    writes = [line for line in puts(0, 4, 8, 12) if line["call_ns"] % SECOND < SECOND / 2.5]
    for answered, verdict in ((writes, Verdict.INVALID), (writes[:12], Verdict.VALID)):
        run = run_of(*calls, *answered)
        run.direct, run.leader_changes = True, [0, SECOND // 2]
        assert by_name("cluster")(run).verdict is verdict


@pytest.mark.parametrize(("at", "verdict"), [(0.5, Verdict.VALID), (1.5, Verdict.INVALID)])
def test_a_learner_is_promoted_after_its_start_whatever_it_tells(at: float, verdict: Verdict) -> None:
    voter, times = (
        {**VOTER, "peerURLs": ["http://2"]},
        dict.fromkeys(("call_ns", "return_ns"), int(at * SECOND)),
    )
    start = {"client": 1, "object": "process", "key": "http://2", "call": ["start"], "outcome": "ok", **times}
    told = voter if verdict is Verdict.VALID else {**voter, "clientURLs": ["http://2"]}
    promoted = members("MemberPromote", 1, ONE, voter, ID=2)
    assert (
        by_name("cluster")(run_of(ADDED, start, promoted, members("MemberList", 2, ONE, told))).verdict
        is verdict
    )


@pytest.mark.parametrize(
    ("fault", "excused"),
    [
        ({}, True),
        ({"only_holds": True}, False),
        ({"noticeable": True}, False),
        ({"evidence": {"refused": "m1 is not running"}}, False),
    ],
)
def test_only_a_fault_that_touches_files_excuses_a_corrupt_store(
    fault: dict[str, Any], excused: bool
) -> None:
    run = run_of(WRONG["member calls its store corrupt"])
    run.faults = [{"kind": "machine", **fault, "start_ns": 0, "end_ns": SECOND}]
    assert (by_name("cluster")(run).verdict is not Verdict.INVALID) == excused


@pytest.mark.parametrize(("begins_at", "verdict"), [(9, Verdict.VALID), (8, Verdict.INVALID)])
def test_a_hash_may_be_that_of_a_compaction_before_the_run(begins_at: int, verdict: Verdict) -> None:
    read = call("KV/Range", 0, {"key": "a"}, answer(begins_at))
    compacted = call("KV/Compact", 1, {"revision": 12}, answer(12))
    old = call("Maintenance/HashKV", 2, {"revision": 9}, answer(12, hash=7, compact_revision=3))
    assert by_name("cluster")(run_of(read, compacted, old)).verdict is verdict


@pytest.mark.parametrize(("revision", "store"), [(3, "a store without keys"), (2, "its store")])
def test_a_store_may_lose_its_last_key_while_it_is_compacted(revision: int, store: str) -> None:
    """It does so at revision 3, which explains no alarm that was there before."""
    compacted = call("KV/Compact", 2, {"revision": 2}, answer(2))
    told = call("Maintenance/Alarm", 3, {}, answer(revision, alarms=[{"memberID": 1, "alarm": "CORRUPT"}]))
    result = by_name("cluster")(of([emptied()[0], compacted, told]))
    assert [*result.details["labels"]] == [f"member calls {store} corrupt"]


def test_a_promotion_that_was_refused_makes_no_voter_of_one_that_never_started() -> None:
    error = {"code": "FAILED_PRECONDITION", "message": f"etcdserver: {NOT_READY} with leader"}
    refused = {**call("Cluster/MemberPromote", 1, {"ID": 2}, outcome="unknown"), "error": error}
    result = by_name("cluster")(run_of(ADDED, refused, members("MemberList", 2, ONE, VOTER)))
    assert [*result.details["labels"]] == ["learner became a voter by itself"]


def rivals(*times: float, terms: dict[str, int]) -> list[Line]:
    return [{"at_ns": int(at * SECOND), "terms": terms} for at in times]


OFTEN = [step / 5 for step in range(30)]  # for six seconds
TWO = {"m3": 3, "m1": 2}


@pytest.mark.parametrize(
    ("seen", "election_ms", "state"),
    [
        (rivals(*OFTEN, terms=TWO), 1000, "invalid"),
        (rivals(*OFTEN[:15], terms=TWO) + rivals(*OFTEN[15:], terms={"m1": 2, "m2": 4}), 1000, "invalid"),
        (rivals(*OFTEN, terms=TWO), 2000, "valid"),
        (rivals(0, 0.2, 60, 60.2, terms=TWO), 1000, "valid"),
        (rivals(*OFTEN[:15], terms=TWO) + rivals(*OFTEN[15:], terms={"m1": 4, "m2": 5}), 1000, "valid"),
        (rivals(*OFTEN, terms=TWO), None, "not exercised"),
        ([], 1000, "not exercised"),
    ],
    ids=["stays", "outlives two", "slow timers", "stood still", "led twice", "timers unknown", "no rival"],
)
def test_a_leader_that_was_replaced_has_to_step_down(
    seen: list[Line], election_ms: int | None, state: str
) -> None:
    found = by_name("cluster")(Run(rivals=seen, election_ms=election_ms))
    assert found.details["guarantees"]["leaders"]["state"] == state
    for finding in found.details["findings"]:
        assert "m1 said 30 times that it leads, in term 2" in finding["text"]


@pytest.mark.parametrize(("compactions", "judged"), [((3,), 0), ((3, 5), 0), ((3, 3), 1), ((3, 5, 3, 3), 2)])
def test_only_a_hash_that_is_compared_counts(compactions: tuple[int, ...], judged: int) -> None:
    found = by_name("cluster")(run_of(*(hashed(at, 7, each) for at, each in enumerate(compactions))))
    said = found.details["guarantees"]["hashes"]
    assert (said["state"], said["judged"]) == ("valid" if judged else "not exercised", judged)
