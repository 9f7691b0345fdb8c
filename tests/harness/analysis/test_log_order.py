"""A member's lines keep the order of its log, at the times of the run."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from gauntlet.harness.analysis.log_lines_on_timeline import read_logs
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of

ZERO = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def shown(write_run):
    """Returns the seconds and the text of each line in a window. logged: the same, by the member's clock."""

    def of(logged, faults=(), simulation=None):
        begin = {"at": ZERO.isoformat(), "cores": 1, "load": [0, 0, 0]}
        path = write_run([], {"versions": {"m1": "3.7.4"}, "machine": {"begin": begin}}, list(faults))
        lines = (
            {"level": "info", "ts": (ZERO + timedelta(seconds=at)).isoformat(), "msg": text}
            for at, text in logged
        )
        (path / "members" / "m1.log").write_text(
            "\n".join(json.dumps(line, separators=(",", ":")) for line in lines)
        )
        if simulation is not None:
            (path / "members" / "simulation.json").write_text(json.dumps(simulation))
        logs = read_logs(path, members_of(RunDirectory(path)))
        return [(round(line.at_ns / 1e9, 3), line.text) for line in logs.window(-(10**10), 10**11, 10)]

    return of


def test_lines_of_one_millisecond(shown):
    logged = [(-1, "ready"), (1, "is starting a new election"), (1, "sent a vote"), (1, "became leader")]
    assert shown(logged) == logged


@pytest.mark.parametrize("ahead", [-86_400, -10, 10, 86_400])
@pytest.mark.parametrize("rate", [1, 0.7])
def test_lines_during_and_after_a_wrong_clock(shown, ahead, rate):
    def by_its_clock(at):
        return at - (min(max(at, 2), 17) - 2) * (1 - rate) + (ahead if 2 <= at < 17 else 0)

    times = {"start_ns": 2 * 10**9, "end_ns": 17 * 10**9}
    fault = {"name": "clock", "targets": ["m1"], "params": {"ahead_seconds": ahead, "rate": rate}, **times}
    events = [(1, "before"), (3, "early"), (16, "late"), (18, "killed"), (19, "started")]
    assert shown([(by_its_clock(at), text) for at, text in events], [fault]) == events


@pytest.mark.parametrize("has_fault", [False, True])
def test_lines_of_a_simulated_clock_that_drifts(shown, has_fault):
    """It was right 3 s before the run. A fault ends its drift."""

    def by_its_clock(at):
        if has_fault and at >= 10:
            return at - 0.13 + (60 if at < 15 else 0)
        return at - (at + 3) * 0.01

    times = {"start_ns": 10 * 10**9, "end_ns": 15 * 10**9}
    fault = {"name": "clock", "targets": ["m1"], "params": {"ahead_seconds": 60, "rate": 1}, **times}
    simulation = {"clocks_set_at": ZERO.timestamp() - 3, "clock_rates": {"m1": 0.99}}
    events = [(-1, "ready"), (9, "before"), (12, "during"), (40, "after")]
    logged = [(by_its_clock(at), text) for at, text in events]
    assert shown(logged, [fault] if has_fault else [], simulation) == events


@pytest.mark.parametrize("simulation", [{"digest": "0"}, {"clock_rates": {"m1": 0}}, []])
def test_an_older_or_damaged_summary_of_a_simulation_corrects_nothing(shown, simulation):
    assert shown([(5, "ready")], simulation=simulation) == [(5, "ready")]
