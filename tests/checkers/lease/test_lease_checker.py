"""Each lease guarantee: kept by a valid history, and its smallest violation caught under its own name."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest
from gauntlet.checkers.lease import judge_leases
from gauntlet.checkers.registry import judge_one
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation
from porcupine.search import Verdict
from support.history_lines import SECOND, Line, answer, call, kv, message, run_of, stream

GONE = "etcdserver: requested lease not found"
IN_USE = "etcdserver: lease already exists"


def grant(at: float, ttl: int = 5, id: int = 7, asked: int = 7, **more: Any) -> Line:
    return call("Lease/LeaseGrant", at, message(ID=asked, TTL=ttl), answer(1, ID=id, TTL=ttl), **more)


def keep(at: float, ttl: int = 5) -> list[Line]:
    return stream(
        "Lease/LeaseKeepAlive",
        (at, "request", {"ID": 7}),
        (at + 0.1, "response", answer(1, ID=7, TTL=ttl)),
    )


def revoke(at: float, **more: Any) -> Line:
    return call("Lease/LeaseRevoke", at, {"ID": 7}, None if more else answer(9), **more)


def left(at: float, ttl: int, granted: int = 5, keys: list[str] | None = None) -> Line:
    response = answer(1, ID=7, TTL=ttl, grantedTTL=granted, keys=keys)
    return call("Lease/LeaseTimeToLive", at, message(ID=7, keys=keys is not None), response)


def none_left(at: float) -> Line:
    return call("Lease/LeaseTimeToLive", at, {"ID": 7}, answer(1, ID=7, TTL=-1))


def put(at: float, lease: int = 7, revision: int = 2, **more: Any) -> Line:
    request = message(key="k", value="v", lease=lease)
    return call("KV/Put", at, request, None if more else answer(revision), **more)


def present(at: float, lease: int = 7, revision: int = 2) -> Line:
    shown = kv("k", "v", revision, 2, 1, lease)
    return call("KV/Range", at, {"key": "k"}, answer(5, kvs=[shown], count=1))


def absent(at: float) -> Line:
    return call("KV/Range", at, {"key": "k"}, answer(5))


def operations(*lines: Line | list[Line]) -> Sequence[Operation]:
    return run_of(*lines).history


def judged(lines: list[Any], **more: Any) -> CheckResult:
    return judge_leases(operations(*lines), leader_changes=(), **more)


def broken(result: CheckResult) -> list[str]:
    return [name for name, each in result.details["guarantees"].items() if each["state"] == "invalid"]


VALID: dict[str, list[Any]] = {
    "whole life": [
        grant(0),
        put(0.2),
        present(1),
        keep(3),
        left(4, 3, keys=["k"]),
        left(8.5, 0),
        none_left(9),
        absent(9.2),
    ],
    "revoked": [grant(0), put(0.2), revoke(1), none_left(2), absent(2), put(3, error=GONE)],
    "revoked without an answer": [
        grant(0),
        revoke(1, outcome="unknown"),
        none_left(2),
    ],
    "ran out": [grant(0), none_left(5.5)],
    "kept on and on": [grant(0), *(keep(at) for at in range(1, 40, 3)), left(41, 1)],
    "late but within bounds": [grant(0), left(8, -2)],
    "granted again": [grant(0), revoke(1), grant(2), left(3, 3)],
    "in use": [grant(0), call("Lease/LeaseGrant", 1, {"ID": 7, "TTL": 5}, error=IN_USE)],
    "chosen by the server": [grant(0, asked=0, id=1), grant(1, asked=0, id=2)],
    "deleted": [grant(0), put(0.2), call("KV/DeleteRange", 1, {"key": "k"}, answer(3, deleted=1)), absent(2)],
    "put without lease": [grant(0), put(0.2), put(1, lease=0, revision=3), none_left(6), present(7, 0, 3)],
    "not yet": [none_left(0), grant(1), left(2, 3)],
    "side by side": [grant(0), none_left(0.05), left(1, 4)],
}

VIOLATIONS: dict[str, dict[str, list[Any]]] = {
    "lives": {
        "gone": [grant(0), none_left(4)],
        "gone though kept": [grant(0), keep(4), none_left(8)],
        "keep-alive refused": [grant(0), keep(2, ttl=0)],
        "put refused": [grant(0), put(2, error=GONE)],
        "not to revoke": [grant(0), revoke(2, error=GONE)],
    },
    "ends": {
        "still there": [grant(0), left(11, -6)],
        "its key": [grant(0), put(0.2), present(20)],
        "after a session": [
            grant(0),
            call("Election/Resign", 1, {"leader": {"lease": 7}}, answer(1)),
            keep(20),
        ],
        "kept too late": [grant(0), keep(20)],
    },
    "final": {
        "after a revocation": [grant(0), revoke(1), left(2, 2)],
        "after its end": [grant(0), none_left(6), keep(7)],
        "taken for a put": [grant(0), revoke(1), put(2)],
    },
    "unique": {
        "server's": [grant(0, asked=0), grant(1, asked=0)],
        "client's": [grant(0), grant(1)],
        "another": [grant(0, asked=8)],
    },
    "ttl": {
        "granted": [grant(0), left(1, 3, granted=6)],
        "too short": [grant(0), left(1, 1)],
        "too long": [grant(0), left(3, 4)],
        "more than granted": [grant(0), left(0.05, 6)],
        "key": [grant(0), left(1, 3, keys=["x"])],
    },
    "keys_go": {
        "revoked": [grant(0), put(0.2), revoke(1), present(2)],
        "ran out": [grant(0), put(0.2), none_left(6), present(7)],
    },
    "keys_stay": {
        "alive by time": [grant(0), put(0.2), absent(3)],
        "alive by sight": [grant(0), put(0.2), keep(4), absent(8), left(8.2, 0)],
    },
}


@pytest.mark.parametrize("case", VALID)
def test_a_valid_history_passes(case: str) -> None:
    result = judged(VALID[case])
    assert result.verdict is Verdict.VALID, result.summary


@pytest.mark.parametrize(
    ("guarantee", "case"), [(name, case) for name, cases in VIOLATIONS.items() for case in cases]
)
def test_a_violation_has_its_own_name(guarantee: str, case: str) -> None:
    result = judged(VIOLATIONS[guarantee][case])
    assert result.verdict is Verdict.INVALID
    assert broken(result) == [guarantee], result.details["findings"]
    assert result.explanation is not None
    assert result.explanation["operations"]
    assert " on m1 (" in result.explanation["text"]


def test_a_fault_puts_the_end_off() -> None:
    lines = [grant(0), left(12, 3)]
    assert broken(judged(lines)) == ["ends", "ttl"]
    fault = {"name": "kill", "start_ns": 2 * SECOND, "end_ns": 4 * SECOND}
    assert not broken(judged(lines, faults=[fault]))
    assert not broken(judge_leases(operations(*lines), leader_changes=[4 * SECOND]))


def test_near_a_fault_answers_from_memory_are_not_relied_upon() -> None:
    fault = {"name": "cut", "start_ns": 3 * SECOND, "end_ns": 4 * SECOND}
    assert not broken(judged([grant(0), none_left(3)], faults=[fault]))
    assert broken(judged([grant(0), put(3, error=GONE)], faults=[fault])) == ["lives"]


def test_a_new_leader_renews_before_anybody_has_noticed_it() -> None:
    assert not broken(judge_leases(operations(grant(0), left(4, 4)), leader_changes=[5 * SECOND]))
    assert broken(judge_leases(operations(grant(0), left(4, 4)), leader_changes=[9 * SECOND])) == ["ttl"]


def test_an_unseen_leader_change_is_allowed_for() -> None:
    assert not broken(judge_leases(operations(grant(0), left(11, 4))))
    assert broken(judge_leases(operations(grant(0), left(30, 0)))) == ["ends"]


def test_a_server_may_raise_a_short_ttl_and_the_answer_be_lost() -> None:
    lost = call("Lease/LeaseGrant", 0, {"ID": 7, "TTL": 3})
    assert not broken(judged([lost, left(1, 4, granted=5)]))
    assert broken(judged([grant(0, 3), lost, left(1, 1, granted=2)])) == ["ttl"]


@pytest.mark.parametrize("answered", [True, False])
def test_only_a_grant_that_was_sent_by_then_explains_a_ttl(answered: bool) -> None:
    def history(again: float, told: float) -> list[Line]:
        second = grant(again, 9) if answered else call("Lease/LeaseGrant", again, {"ID": 7, "TTL": 9})
        return [grant(0), revoke(2), second, left(told, 3, granted=9)]

    assert broken(judged(history(again=3, told=1))) == ["ttl"]
    assert not broken(judged(history(again=3, told=8.5)))


def test_a_lease_may_be_older_than_the_history_and_its_id_be_used_again() -> None:
    again = grant(2) | {"response": answer(9, ID=7, TTL=5)}
    assert not broken(judged([left(0, 8, granted=9, keys=["old"]), revoke(1), again]))


def test_an_id_may_be_granted_again_while_somebody_asks_for_it() -> None:
    assert not broken(judged([grant(0), left(19.99, 4), grant(20)]))


def test_without_leases_there_is_nothing_to_check() -> None:
    result = judged([put(0, lease=0)])
    assert result.verdict is Verdict.UNKNOWN
    assert "nothing to check" in result.summary


# ---- one change in a valid history, drawn at random ----


def live(seed: int) -> list[Operation]:
    """A lease that is kept for a while, with a key, then left alone until it is gone."""
    rng = random.Random(f"{seed}:lease")
    ttl, now = rng.randint(3, 9), 0.0
    lines: list[Any] = [grant(0, ttl=ttl), put(0.2)]
    renewed = 0.0
    for _ in range(rng.randint(3, 10)):
        now += rng.uniform(0.3, 0.8) * ttl * 0.9
        if now - renewed > 0.8 * ttl:
            now = renewed + 0.8 * ttl
        lines += [left(now, int(renewed + ttl - now), granted=ttl), present(now + 0.15)]
        now += 0.3
        lines.append(keep(now, ttl))
        renewed = now
    end = renewed + ttl + rng.uniform(0.2, 2)
    lines += [none_left(end), absent(end + 0.2), none_left(end + 1)]
    return list(operations(*lines))


Mutation = Callable[[random.Random, list[Operation]], set[str]]


def early_end(rng: random.Random, history: list[Operation]) -> set[str]:
    """A time-to-live answer says gone, at a time when the lease lives."""
    place = rng.choice([n for n, each in enumerate(history[:-3]) if type(each.call).__name__ == "TimeToLive"])
    answer: Any = history[place].response
    history[place] = replace(history[place], response=answer._replace(ttl=-1, granted_ttl=0))
    return {"lives", "final"}


def lost_key(rng: random.Random, history: list[Operation]) -> set[str]:
    place = rng.choice([n for n, each in enumerate(history[:-3]) if type(each.call).__name__ == "Range"])
    answer: Any = history[place].response
    history[place] = replace(history[place], response=answer._replace(kvs=(), count=0))
    return {"keys_stay"}


def key_stays(rng: random.Random, history: list[Operation]) -> set[str]:
    shown: Any = next(each.response for each in history if type(each.call).__name__ == "Range")
    place = next(n for n in range(len(history) - 1, 0, -1) if type(history[n].call).__name__ == "Range")
    history[place] = replace(history[place], response=shown)
    return {"keys_go"}


def comes_back(rng: random.Random, history: list[Operation]) -> set[str]:
    answer: Any = history[-1].response
    history[-1] = replace(history[-1], response=answer._replace(ttl=1, granted_ttl=granted(history)))
    return {"final"}


def granted(history: list[Operation]) -> int:
    answer: Any = history[0].response
    return int(answer.ttl)


def late_end(rng: random.Random, history: list[Operation]) -> set[str]:
    """Everything from the end on is moved by a minute, and the lease is still there."""
    last: Any = history[-3]
    moved = replace(
        last, call_time_ns=last.call_time_ns + 60 * SECOND, return_time_ns=last.return_time_ns + 60 * SECOND
    )
    answer = last.response._replace(ttl=0, granted_ttl=granted(history))
    history[-3:] = [replace(moved, response=answer)]
    return {"ends"}


def wrong_ttl(rng: random.Random, history: list[Operation]) -> set[str]:
    place = rng.choice([n for n, each in enumerate(history[:-3]) if type(each.call).__name__ == "TimeToLive"])
    answer: Any = history[place].response
    history[place] = replace(history[place], response=answer._replace(ttl=answer.ttl + rng.choice([-3, 3])))
    return {"ttl"}


@pytest.mark.parametrize(
    "mutation",
    [early_end, lost_key, key_stays, comes_back, late_end, wrong_ttl],
    ids=lambda each: each.__name__,
)
@pytest.mark.parametrize("seeds", [12, pytest.param(40, marks=pytest.mark.nightly)])
def test_every_random_change_is_caught_by_a_fitting_guarantee(mutation: Mutation, seeds: int) -> None:
    for seed in range(seeds):
        history = live(seed)
        clean = judge_leases(history, leader_changes=())
        assert clean.verdict is Verdict.VALID, (seed, clean.summary)
        expected = mutation(random.Random(f"{seed}:{mutation.__name__}"), history)
        result = judge_leases(history, leader_changes=())
        assert result.verdict is Verdict.INVALID, seed
        assert expected & set(broken(result)), (seed, result.summary)


@pytest.mark.parametrize(("ids", "verdict"), [((), "valid"), ((7,), "valid"), ((7, 8), "invalid")])
def test_a_list_of_leases_may_be_old_but_knows_none_that_nobody_was_granted(
    ids: tuple[int, ...], verdict: str
) -> None:
    run = run_of(
        call("Lease/LeaseGrant", 0, {"ID": 7, "TTL": 60}, answer(1, ID=7, TTL=60)),
        call("KV/Put", 1, {"key": "a"}, answer(2)),
        call("Lease/LeaseLeases", 2, {}, answer(2, leases=[{"ID": each} for each in ids])),
    )
    assert judge_one("lease", replace(run, direct=True)).verdict == verdict
    assert judge_one("lease", run).verdict == "valid"  # others may have been granted leases


@pytest.mark.parametrize(
    ("rate", "since", "labels"),
    [(0.7, 0, {}), (1.0, 0, {"TTL too short": 1}), (0.7, 9, {"TTL too short": 1})],
)
def test_a_slow_clock_that_is_put_right_takes_its_lag_from_what_it_has_renewed(
    rate: float, since: int, labels: dict[str, int]
) -> None:
    span = {"start_ns": since * SECOND, "end_ns": (since + 4) * SECOND}
    clock = {"name": "clock", "kind": "machine", "params": {"rate": rate}, **span}
    assert judged([grant(3.8), left(4.2, 3)], faults=[clock]).details["labels"] == labels


@pytest.mark.parametrize(
    ("paused", "gone_at", "labels"),
    [
        ("m1", 8, ["lease renewed in vain after a pause"]),
        ("m2", 8, ["lease ended early after a leader's pause"]),
        ("m1", 12, []),
    ],
)
def test_a_renewal_by_a_member_that_stood_still_is_told_apart(
    paused: str, gone_at: int, labels: list[str]
) -> None:
    pause = {"name": "snapshot-recovery", "paused": [paused], "start_ns": SECOND, "end_ns": 5 * SECOND}
    lines = operations(grant(0, 7), keep(4.5, 7), revoke(gone_at, error=GONE))
    assert list(judge_leases(lines, [pause], [3 * SECOND]).details["labels"]) == labels


@pytest.mark.parametrize(
    ("elected", "gone_at", "named"), [(2, 5.2, True), (0.5, 5.2, False), (2, 3, False), (2, 16, False)]
)
def test_an_end_as_a_deposed_leader_wakes_is_told_apart(elected: float, gone_at: float, named: bool) -> None:
    pause = {"name": "pause", "paused": ["m2"], "start_ns": SECOND, "end_ns": 5 * SECOND}
    lines = operations(grant(0), *(keep(at) for at in range(2, int(gone_at), 2)), revoke(gone_at, error=GONE))
    (label,) = judge_leases(lines, [pause], [int(elected * SECOND)]).details["labels"]
    assert label == "lease ended early" + named * " after a leader's pause"


@pytest.mark.parametrize(("paused", "who"), [("m1", " by a member that stood still"), ("m2", "")])
def test_a_time_to_live_by_a_member_that_stood_still_is_told_apart(paused: str, who: str) -> None:
    pause = {"name": "pause", "paused": [paused], "start_ns": SECOND, "end_ns": 5 * SECOND}
    lines = operations(grant(0), [{**line, "member": "m3"} for line in keep(4)], left(4.9, -1))
    assert list(judge_leases(lines, [pause], [3 * SECOND]).details["labels"]) == [f"TTL too short{who}"]


@pytest.mark.parametrize(
    ("stalled", "elected", "named"), [("m1", 3, True), ("m2", 3, False), ("m1", 0.5, False)]
)
def test_so_is_one_by_a_leader_that_was_replaced_while_its_disk_stalled(
    stalled: str, elected: float, named: bool
) -> None:
    stall = {"name": "stalled-disk", "targets": [stalled], "start_ns": SECOND, "end_ns": 5 * SECOND}
    lines = operations(grant(0), [{**line, "member": "m3"} for line in keep(4)], left(4.9, -1))
    (label,) = judge_leases(lines, [stall], [int(elected * SECOND)]).details["labels"]
    assert label == "TTL too short" + named * " by a member that stood still"


@pytest.mark.parametrize(
    ("stalled", "elected", "named"), [("m1", 3, True), ("m2", 3, False), ("m1", 0.5, False)]
)
def test_and_one_that_lacks_a_renewal_which_such_a_leader_acknowledged(stalled, elected, named):
    stall = {"name": "stalled-disk", "targets": [stalled], "start_ns": SECOND, "end_ns": 5 * SECOND}
    lines = operations(grant(0), keep(4), {**left(4.9, -1), "member": "m3"})
    (label,) = judge_leases(lines, [stall], [int(elected * SECOND)]).details["labels"]
    assert label == "TTL too short" + named * " by a member that stood still"


@pytest.mark.parametrize(
    ("moved", "outcome", "seen", "valid"),
    [
        (4.5, "unknown", 13, True),
        (4.5, "unknown", 25, False),
        (4.5, "ok", 13, False),
        (11, "unknown", 13, False),  # the lease was late before
        (-20, "unknown", 13, False),
    ],
)
def test_a_revocation_that_a_failed_transfer_drops_comes_a_request_timeout_later(moved, outcome, seen, valid):
    more = {"outcome": outcome} if outcome == "unknown" else {"response": answer(0)}
    move = call("Maintenance/MoveLeader", 30 + moved, {"targetID": 2}, **more)
    lines = sorted([grant(30), move, left(30 + seen, -8)], key=lambda line: line["call_ns"])
    assert ("ends" not in broken(judged(lines))) == valid


def test_a_change_of_members_is_named_where_a_lease_lives_too_long() -> None:
    update = call("Cluster/MemberUpdate", 3, {"ID": 1}, answer(0))
    too_long = "TTL too long"
    assert judged([grant(0), left(4, 4)]).details["labels"] == {too_long: 1}
    after = judged([grant(0), update, left(4, 4)])
    assert after.details["labels"] == {f"{too_long} after a change of members": 1}


@pytest.mark.parametrize(
    ("lines", "label"),
    [
        ([grant(0), keep(0.2, ttl=0), put(1), present(2), left(3, 1)], "lease ended early"),
        ([grant(0), revoke(1), keep(2), none_left(3), put(4, error=GONE)], "lease came back"),
    ],
)
def test_a_wrong_answer_from_memory_accuses_no_right_one(lines: list[Any], label: str) -> None:
    """As a leader gives it that has not carried out yet what another member has answered."""
    assert judged(lines).details["labels"] == {label: 1}


def test_a_keep_alive_tells_the_ttl_of_the_grant_and_excuses_nothing_by_another() -> None:
    assert broken(judged([grant(0), keep(1, ttl=5000)])) == ["ttl"]
    assert broken(judged([grant(0), put(0.2), keep(1, ttl=4), present(600)])) == ["ends", "ttl"]


def test_near_a_fault_a_keep_alive_after_the_end_proves_nothing() -> None:
    fault = {"start_ns": 0, "end_ns": SECOND // 2}
    assert not broken(judged([grant(0), revoke(1), keep(2), put(3, error=GONE)], faults=[fault]))


@pytest.mark.parametrize(
    "fault",
    [
        {"kind": "client"},
        {"kind": "machine", "keeps_leader": True},
    ],
)
def test_a_fault_that_unseats_no_leader_excuses_no_keep_alive_after_the_end(fault: dict[str, object]) -> None:
    during = {**fault, "start_ns": 0, "end_ns": 3 * SECOND}
    assert broken(judged([grant(0), revoke(1), keep(2)], faults=[during])) == ["final"]


@pytest.mark.parametrize(("leaders", "found"), [([0], ["final"]), ([0, SECOND], [])])
def test_only_a_second_leader_can_have_left_a_stale_one(leaders: list[int], found: list[str]) -> None:
    assert broken(judge_leases(operations(grant(0), revoke(1), keep(2)), leader_changes=leaders)) == found


def test_the_lock_and_election_services_write_the_keys_that_they_are_named() -> None:
    unlock = call("Lock/Unlock", 1, {"key": "k"}, answer(3))
    assert not broken(judged([grant(0), put(0.2), unlock, absent(2)]))
    proclaim = call("Election/Proclaim", 1, {"leader": {"key": "k", "lease": 7}}, answer(3))
    assert not broken(judged([grant(0), proclaim, left(2, 3, keys=["k"])]))


def test_a_slow_grant_may_come_after_a_whole_life_of_its_id() -> None:
    slow = grant(0, ttl=60) | {"return_ns": 5 * SECOND, "client": "slow"}
    assert not broken(judged([slow, grant(1, ttl=2)]))


@pytest.mark.parametrize(("until", "named"), [(5, True), (2.5, False)])
def test_a_deposed_leader_revokes_only_soon_after_its_disk_goes_on(until, named):
    stall = {"name": "stalled-disk", "targets": ["m2"], "start_ns": SECOND, "end_ns": int(until * SECOND)}
    lines = operations(grant(0), keep(4), keep(8), keep(12), revoke(13, error=GONE))
    (label,) = judge_leases(lines, [stall], [2 * SECOND]).details["labels"]
    assert ("after a leader's pause" in label) == named


def test_a_member_that_recovers_has_woken_before_its_fault_ends() -> None:
    recovery = {"kind": "recovery", "paused": ["m2"], "start_ns": SECOND, "end_ns": 9 * SECOND}
    lines = operations(grant(0), keep(2), keep(4), revoke(5.2, error=GONE))
    (label,) = judge_leases(lines, [recovery], [2 * SECOND]).details["labels"]
    assert label == "lease ended early after a leader's pause"


@pytest.mark.parametrize(
    ("lines", "named"),
    [
        ([grant(0), revoke(5), grant(5.2, 600), revoke(6, error=GONE), revoke(11, error=GONE)], True),
        ([grant(0, 60), revoke(1), grant(2), revoke(7), grant(7.2, 600), revoke(8, error=GONE)], True),
        ([grant(0), revoke(1), grant(2, 600), revoke(3, error=GONE)], False),
        ([grant(0, 60), revoke(1), grant(62, 600), revoke(63, error=GONE)], False),
        ([grant(0), revoke(5), grant(5.2, 600), put(15), revoke(16, error=GONE)], False),
        ([grant(0), revoke(5), grant(5.2, 600), put(6), absent(7), revoke(9)], False),
    ],
    ids=["seen twice", "third lease", "before that end", "revoked long ago", "outlived it", "only the key"],
)
def test_an_end_that_was_meant_for_an_earlier_lease_is_told_apart(lines: list[Line], named: bool) -> None:
    (label,) = judged(lines).details["labels"]
    assert label.endswith("as the last with its ID ran out") == named


@pytest.mark.parametrize(
    ("before", "after", "labels"),
    [
        ([], [keep(11), revoke(12, error=GONE)], {"lease came back": 1}),
        ([], [keep(11), keep(11.5), put(12, error=GONE), none_left(13)], {"lease came back": 2}),
        ([grant(0)], [keep(11), revoke(12, error=GONE)], {"lease came back": 1}),
        ([grant(9)], [keep(11), revoke(12, error=GONE)], {"lease ended early": 1}),
        ([], [put(10.5), keep(11), revoke(12, error=GONE)], {"lease ended early": 1}),
        ([], [grant(10.5), keep(11), revoke(12, error=GONE)], {"lease ended early": 1}),
        ([], [keep(11), left(12, 4), revoke(13)], {}),
    ],
    ids=["late", "twice", "id ran out", "id in use", "put since", "granted since", "older than the history"],
)
def test_a_keep_alive_after_a_revocation_that_overlaps_the_grant(before, after, labels):
    assert judged([*before, grant(10), revoke(10.001), *after]).details["labels"] == labels


def test_only_a_lease_that_is_there_can_be_revoked() -> None:
    assert list(judged([grant(0), revoke(1), revoke(2)]).details["labels"]) == ["lease came back"]
    assert not judged([grant(0), revoke(1), grant(2), revoke(3)]).details["labels"]
