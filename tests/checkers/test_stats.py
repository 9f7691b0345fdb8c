"""What a run proves: the check `stats`, and what becomes of several verdicts."""

from __future__ import annotations

from dataclasses import replace

import pytest
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.history import Run
from gauntlet.checkers.registry import by_name, judge
from gauntlet.checkers.run import Load
from gauntlet.checkers.service.stats import quantiles
from gauntlet.checkers.verdict import CheckResult, first_explanation, overall
from porcupine import Verdict
from support.history_lines import answer, call, kv, run_of, watcher


def test_half_of_the_operations_outside_faults_must_succeed() -> None:
    lost = [call("KV/Range", at, {"key": "a"}, error="no") for at in range(6)]
    run = run_of(*lost, *(call("KV/Range", at, {"key": "a"}, answer(2)) for at in range(6, 10)))
    verdict, results = judge(run, ["etcd"])
    assert verdict is Verdict.UNKNOWN
    assert "only 4 of 10" in results[-1].summary
    run.faults = [{"id": "f1", "name": "cut", "start_ns": 0, "end_ns": 3_500_000_000, "targets": []}]
    verdict, results = judge(run, ["etcd"])
    assert verdict is Verdict.VALID
    assert results[-1].details["inside_faults"] == {"operations": 4, "ok": 0, "share": 0.0}
    assert results[-1].details["errors"] == {"UNKNOWN: no": 6}


def test_nothing_recorded_is_unknown() -> None:
    verdict, results = judge(Run(), ["etcd", "watch"])
    assert verdict is Verdict.UNKNOWN
    assert {result.verdict for result in results} == {Verdict.UNKNOWN}
    assert overall([]) is Verdict.UNKNOWN


def test_invalid_outranks_unknown_outranks_valid() -> None:
    valid, unknown, invalid = (
        CheckResult(
            verdict.value, verdict, "", {}, {"label": verdict.value} if verdict == "invalid" else None
        )
        for verdict in (Verdict.VALID, Verdict.UNKNOWN, Verdict.INVALID)
    )
    assert overall([valid, unknown]) is Verdict.UNKNOWN
    assert overall([unknown, invalid, valid]) is Verdict.INVALID
    assert overall([valid]) is Verdict.VALID
    assert first_explanation([valid, unknown, invalid]) == {"label": "invalid"}


def test_fault_windows_merge_and_an_open_one_lasts() -> None:
    windows = Windows([Span(10, 20), Span(15, 30), Span(50, 1 << 62)])
    spans = {(0, 9): False, (0, 10): True, (30, 31): True, (31, 49): False, (49, 50): True, (99, 99): True}
    assert {span: windows.touches(*span) for span in spans} == spans


def test_quantiles() -> None:
    assert quantiles([]) == {}
    assert quantiles([n * 1_000_000 for n in range(1, 101)])["p50"] == 51.0
    assert quantiles([5_000_000]) == dict.fromkeys(("p50", "p90", "p99", "p99.9", "p100"), 5.0)


def test_checkers_by_name() -> None:
    with pytest.raises(ValueError, match=r"there are: .*etcd.*stats.*watch"):
        by_name("nonsense")


def test_a_write_without_an_answer_that_the_store_shows_has_succeeded() -> None:
    """Else whoever gives up early proves nothing, though it is known what all its writes did."""
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    put = [call("KV/Put", at, {"key": "a", "value": str(at)}) for at in range(3)]
    told = [
        (at + 0.5, answer(at + 2, events=[{"kv": kv("a", str(at), at + 2, 2, at + 1)}])) for at in range(3)
    ]
    seen = watcher(everything, (0, {"created": True}), *told)
    read = call("KV/Range", 4, {"key": "b"}, answer(4))
    verdict, (_, stats) = judge(run_of(*put, seen, read), ["etcd"])
    assert verdict is Verdict.VALID, stats.summary
    assert "3 of them without a response" in stats.summary
    assert judge(run_of(*put, read), ["etcd"])[1][1].verdict is Verdict.UNKNOWN


def test_there_is_no_outage_while_nobody_asks() -> None:
    first, last = (call("KV/Range", at, {"key": "a"}, answer(2)) for at in (0, 10))
    refused = [call("KV/Range", 1 + tenth / 10, {"key": "a"}, error="no") for tenth in range(30)]
    for between, seconds in (([], 0), (refused, 3)):
        service = by_name("stats")(run_of(first, *between, last)).details["service"]
        assert int(service["outage_seconds"]) == seconds


@pytest.mark.parametrize(("clients", "verdict"), [({1, 2}, Verdict.VALID), ({1}, Verdict.UNKNOWN)])
def test_a_served_administrator_does_not_make_up_for_the_workload(
    clients: set[int], verdict: Verdict
) -> None:
    puts = [
        call("KV/Put", at, {"key": "a"}, answer(2) if at % 5 == 0 else None, client=1) for at in range(20)
    ]
    run = run_of(*puts, *(call("Maintenance/Status", at, {}, answer(2), client=2) for at in range(20)))
    run.load = Load("register", clients, answered=True)
    assert by_name("stats")(run).verdict is verdict


@pytest.mark.parametrize(("probes", "verdict"), [({2}, Verdict.VALID), (set(), Verdict.UNKNOWN)])
def test_calls_that_probes_give_up_do_not_count(probes: set[int], verdict: Verdict) -> None:
    given_up = [call("KV/Put", at, {"key": "b"}, None, client=2) for at in range(5)]
    run = run_of(call("KV/Put", 0, {"key": "a"}, answer(2), client=1), *given_up)
    run.load = Load("register", {1}, answered=True, probes=probes)
    assert by_name("stats")(run).verdict is verdict


@pytest.mark.parametrize(("hurried", "verdict"), [(True, Verdict.VALID), (False, Verdict.UNKNOWN)])
def test_calls_that_were_given_no_time_do_not_count(hurried: bool, verdict: Verdict) -> None:
    given_up = [{**call("KV/Range", at, {"key": "a"}, None), "hurried": hurried} for at in range(1, 6)]
    run = run_of(call("KV/Put", 0, {"key": "a"}, answer(2)), *given_up)
    assert by_name("stats")(run).verdict is verdict


NO_SPACE = ("RESOURCE_EXHAUSTED", "etcdserver: mvcc: database space exceeded")
DENIED = ("PERMISSION_DENIED", "etcdserver: permission denied")


def write(at: float, error: tuple[str, str] | None = None, took: float = 0.01) -> dict[str, object]:
    if error is None:
        return call("KV/Put", at, {"key": "a"}, answer(2), took=took)
    line = call("KV/Put", at, {"key": "a"}, error=error[1], took=took)
    return {**line, "error": {"code": error[0], "message": error[1]}}


def alarm(at: float, action: str) -> dict[str, object]:
    return call("Maintenance/Alarm", at, {"action": action, "alarm": "NOSPACE", "memberID": 1}, answer(2))


def longest_outage(*lines: dict[str, object], **fields: object) -> float:
    """Reads and deletes are served all the time, from the first second to the tenth."""
    others = (
        call(rpc, tenth / 10, {"key": "b"}, answer(2), took=0.01)
        for tenth in range(100)
        for rpc in ("KV/Range", "KV/DeleteRange")
    )
    run = replace(run_of(*lines, *others), **fields)
    return round(by_name("stats")(run).details["service"]["longest_outage_seconds"], 1)


def refusals(error: tuple[str, str]) -> list[dict[str, object]]:
    return [write(2 + tenth / 10, error) for tenth in range(51)]


@pytest.mark.parametrize(
    ("error", "seconds"),
    [
        (NO_SPACE, 5),
        (DENIED, 5),
        (("RESOURCE_EXHAUSTED", "etcdserver: too many requests"), 5),
        (("UNAVAILABLE", "etcdserver: request timed out"), 5),
        (("NOT_FOUND", "etcdserver: requested lease not found"), 0),
        (("INVALID_ARGUMENT", "etcdserver: request is too large"), 0),
    ],
)
def test_refused_writes_are_an_outage_although_reads_and_deletes_succeed(error, seconds) -> None:
    assert longest_outage(write(1), *refusals(error), write(7.1), direct=False) == seconds


def test_a_user_who_may_only_read_has_no_outage_while_a_member_is_down() -> None:
    down = [write(at + 0.05, ("UNAVAILABLE", "connection refused")) for at in range(2, 7)]
    assert longest_outage(*refusals(DENIED), *down, direct=False) == 0


@pytest.mark.parametrize(
    ("alarms", "quota", "is_ours", "seconds"),
    [
        ([], None, True, 5),
        ([], 300_000, True, 0),
        ([], 300_000, False, 5),
        ([alarm(1.5, "ACTIVATE"), alarm(7, "DEACTIVATE")], None, True, 0),
        ([alarm(1.5, "ACTIVATE"), alarm(3.85, "DEACTIVATE")], None, True, 3),
    ],
)
def test_only_the_lack_of_space_that_the_run_has_asked_for_is_no_outage(alarms, quota, is_ours, seconds):
    flags = [f"--quota-backend-bytes={quota}"] if quota else []
    lines = [write(1), *alarms, *refusals(NO_SPACE), write(7.1)]
    assert longest_outage(*lines, flags=flags, direct=is_ours) == seconds


@pytest.mark.parametrize(("later", "seconds"), [([], 5), ([write(2.1)], 0)])
def test_a_write_that_waits_is_an_outage_until_a_later_one_is_served(later, seconds) -> None:
    unanswered = write(2, ("DEADLINE_EXCEEDED", "no response"), took=5)
    assert longest_outage(write(1), unanswered, *later, write(9)) == seconds


def test_an_outage_of_all_calls_goes_on_until_a_write_is_served() -> None:
    read = call("KV/Range", 1, {"key": "a"}, answer(2), took=1)
    service = by_name("stats")(run_of(write(0.5), read, *refusals(NO_SPACE), write(7.1))).details["service"]
    assert service["longest_outage_seconds"] == service["outage_seconds"] == pytest.approx(6, abs=0.1)


def test_an_outage_goes_on_through_local_reads_and_pauses_of_its_clients() -> None:
    first, last = (call("KV/Range", at, {"key": "a"}, answer(2)) for at in (0, 10))
    refused = [call("KV/Range", at, {"key": "a"}, error="no") for at in (0.5, 5, 9.5)]
    local = [call("KV/Range", at, {"key": "a", "serializable": True}, answer(2)) for at in (2, 3, 7)]
    service = by_name("stats")(run_of(first, *refused, *local, last)).details["service"]
    assert service["longest_outage_seconds"] == pytest.approx(9, abs=0.2)
    assert service["longest_outage_resolution_seconds"] == pytest.approx(4.5, abs=0.2)
