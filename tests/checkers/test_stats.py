"""What a run proves: the check `stats`, and what becomes of several verdicts."""

from __future__ import annotations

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


def test_an_outage_goes_on_through_local_reads_and_pauses_of_its_clients() -> None:
    first, last = (call("KV/Range", at, {"key": "a"}, answer(2)) for at in (0, 10))
    refused = [call("KV/Range", at, {"key": "a"}, error="no") for at in (0.5, 5, 9.5)]
    local = [call("KV/Range", at, {"key": "a", "serializable": True}, answer(2)) for at in (2, 3, 7)]
    service = by_name("stats")(run_of(first, *refused, *local, last)).details["service"]
    assert service["longest_outage_seconds"] == pytest.approx(9, abs=0.2)
    assert service["longest_outage_resolution_seconds"] == pytest.approx(4.5, abs=0.2)
