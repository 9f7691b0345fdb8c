"""Where somebody watched the store, holders, leaders and ends of leases are held against what it held."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult
from porcupine.search import Verdict
from support.history_lines import SECOND, Line, answer, call, kv, run_of, watcher

ONE, TWO = kv("q/1", "one", 2, 2, 1, 1), kv("q/2", "two", 3, 3, 1, 2)
NEWER = kv("q/1", "more", 4, 2, 2, 1)
GRANTS = [call("Lease/LeaseGrant", 0, {"ID": id, "TTL": 60}, answer(1, ID=id, TTL=60)) for id in (1, 2)]


def gone(key: str, revision: int) -> Line:
    return {"type": "DELETE", "kv": {"key": key, "mod_revision": revision}}


def store(*events: tuple[float, Line]) -> list[Line]:
    """What a watch of everything was told, a revision at a time."""
    told = [(at, answer(event["kv"]["mod_revision"], events=[event])) for at, event in events]
    return watcher({"key": "\0", "range_end": "\0", "start_revision": 2}, (0, {"created": True}), *told)


# Two queue up at 1 s and 2 s, the first says something new at 3 s and is gone at 5 s.
QUEUE = store(
    (1, {"kv": ONE}),
    (2, {"kv": TWO}),
    (3, {"kv": NEWER}),
    (5, gone("q/1", 5)),
    (9, {"kv": kv("x", "", 6, 6, 1)}),
)
READ = call("KV/Range", 10, {"key": "x"}, answer(6, kvs=[kv("x", "", 6, 6, 1)], count=1))
BEFORE = call("KV/Range", 3.5, {"key": "x"}, answer(4))


def judged(check: str, *lines: Any, known=None) -> CheckResult:
    run = run_of(*GRANTS, QUEUE, BEFORE, READ, *lines)
    run.leader_changes = ()
    return by_name(check)(replace(run, known=known))


def lock(revision: int, lease: int, at: float = 6) -> Line:
    return call("Lock/Lock", at, {"name": "q", "lease": lease}, answer(revision, key=f"q/{lease}"))


def campaign(token: int, lease: int, at: float) -> Line:
    leader = {"name": "q", "key": f"q/{lease}", "rev": token, "lease": lease}
    request = {"name": "q", "lease": lease, "value": "two"}
    return call("Election/Campaign", at, request, answer(token, leader=leader))


def asked(revision: int, shown: Line) -> Line:
    return call("Election/Leader", 6, {"name": "q"}, answer(revision, kv=shown))


def refused(at: float) -> Line:
    return call("Election/Leader", at, {"name": "q"}, error="election: no leader", outcome="failed")


def by_recipe(asked: list[Any], response: list[Any], at: float = 6) -> Line:
    times = {"call_ns": round(at * SECOND), "return_ns": round((at + 0.1) * SECOND)}
    about = {"client": 9, "object": "recipe", "key": "q"}
    return {**about, "call": asked, **times, "outcome": "ok", "response": response}


RIGHT = {
    "by the recipe": ("lock", by_recipe(["lock", 2], [5, "q/2", 3])),
    "elected by the recipe": ("election", by_recipe(["campaign", 2, "two"], [3, "q/2", 3])),
    "in its turn": ("lock", lock(5, 2)),
    "elected in its turn": ("election", campaign(3, 2, 6)),
    "the leader of then": ("election", asked(3, ONE)),
    "the leader with its last value": ("election", asked(4, NEWER)),
    "the next leader": ("election", asked(5, TWO)),
}
WRONG = {
    "granted without its key": ("lock", lock(5, 1)),
    "granted out of order": ("lock", lock(4, 2)),
    "leader with another value": ("election", asked(4, {**NEWER, "value": "one"})),
    "shown who did not lead": ("election", asked(4, TWO)),
    "leader denied": (
        "election",
        [asked(3, ONE), refused(3.7), call("KV/Range", 4, {"key": "x"}, answer(4))],
    ),
}


@pytest.mark.parametrize("name", RIGHT)
def test_what_the_store_bears_out_is_valid(name: str) -> None:
    check, lines = RIGHT[name]
    result = judged(check, lines)
    assert result.verdict is Verdict.VALID, result.summary


@pytest.mark.parametrize("label", WRONG)
def test_what_the_store_contradicts_is_named(label: str) -> None:
    check, lines = WRONG[label]
    assert "the bug" in judged(check, lines, known=lambda *_: "the bug").known_bugs
    result = judged(check, *(lines if isinstance(lines, list) else [lines]))
    assert result.details["labels"] == {label: 1}, result.summary


def test_a_campaign_is_not_won_before_older_keys_are_gone() -> None:
    assert judged("election", campaign(3, 2, 3.1)).details["labels"] == {"granted out of order": 1}


@pytest.mark.parametrize(("continued", "verdict"), [(True, Verdict.VALID), (False, Verdict.UNKNOWN)])
def test_a_grant_before_the_first_revision_of_an_epoch_is_left_to_the_one_before(continued, verdict):
    everything = {"key": "\0", "range_end": "\0"}
    slow_border = call("KV/Range", 1, everything, answer(4, kvs=[ONE], count=1), took=2)
    watch = watcher({**everything, "start_revision": 5}, (3.5, {"created": True}))
    run = run_of(GRANTS[0], slow_border, lock(2, 1, at=2), watch)
    run.leader_changes, run.continued, run.begin_ns = (), continued, SECOND
    assert by_name("lock")(run).verdict is verdict


# ---- leases ----


def lease(*lines: Any) -> CheckResult:
    run = run_of(*lines)
    run.leader_changes = ()
    return by_name("lease")(run)


PUTS = [
    call("KV/Put", 1 + number, {"key": f"k{number}", "value": "v", "lease": 1}, answer(2 + number))
    for number in range(2)
]
KEYS = [(1.1 + number, {"kv": kv(f"k{number}", "v", 2 + number, 2 + number, 1, 1)}) for number in range(2)]
LATE = call("KV/Range", 4, {"key": "x"}, answer(3))


def test_keys_that_vanish_show_that_their_lease_ended_early() -> None:
    events = [gone("k0", 4), gone("k1", 4)]
    both = watcher(
        {"key": "\0", "range_end": "\0", "start_revision": 2},
        (0, {"created": True}),
        *((at, answer(event["kv"]["mod_revision"], events=[event])) for at, event in KEYS),
        (5, answer(4, events=events)),
    )
    result = lease(GRANTS[0], *PUTS, LATE, both)
    assert result.details["labels"] == {"lease ended early": 1}
    revoked = call("Lease/LeaseRevoke", 4.5, {"ID": 1}, answer(4))
    assert lease(GRANTS[0], *PUTS, LATE, both, revoked).verdict is Verdict.VALID
    lost = call("KV/DeleteRange", 4.5, {"key": "k", "range_end": "l"})
    assert lease(GRANTS[0], *PUTS, LATE, both, lost).verdict is Verdict.VALID


def test_a_key_that_a_revocation_leaves_behind_is_found_though_nobody_reads_it() -> None:
    revoked = call("Lease/LeaseRevoke", 4.5, {"ID": 1}, answer(4))
    result = lease(GRANTS[0], *PUTS, LATE, store(*KEYS, (5, gone("k0", 4))), revoked)
    assert result.details["labels"] == {"key outlived its lease": 1}


def test_the_recipe_and_the_service_stand_in_one_queue() -> None:
    result = judged("lock", lock(2, 1, at=1), by_recipe(["lock", 2], [4, "q/2", 3], at=4))
    assert set(result.details["labels"]) == {"granted out of order", "two holders at once"}


@pytest.mark.parametrize(("overwritten", "lost"), [(6, 0), (7, 1)])
def test_an_unfenced_update_that_is_lost_is_a_remark(overwritten: int, lost: int) -> None:
    read = call("KV/Range", 11, {"key": "x"}, answer(6, kvs=[kv("x", "", 6, 6, 1)], count=1), client=9)
    before = kv("x", "", overwritten, 6, overwritten - 5)
    write = call("KV/Put", 12, {"key": "x", "prev_kv": True}, answer(8, prev_kv=before), client=9)
    result = judged("lock", by_recipe(["lock", 2], [5, "q/2", 3]), read, write)
    assert (result.verdict, result.details["unfenced_updates_lost"]) == (Verdict.VALID, lost)
