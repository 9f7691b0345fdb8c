"""A member's lines keep the order of its log, at the times of the run."""

import json
from datetime import UTC, datetime, timedelta

import pytest
from gauntlet.harness.analysis.timed_logs import read_logs
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of

ZERO = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.fixture
def shown(write_run):
    """Returns the seconds and the text of each line in a window. logged: the same, by the member's clock."""

    def of(logged, faults=()):
        begin = {"at": ZERO.isoformat(), "cores": 1, "load": [0, 0, 0]}
        path = write_run([], {"versions": {"m1": "3.7.4"}, "machine": {"begin": begin}}, list(faults))
        lines = (
            {"level": "info", "ts": (ZERO + timedelta(seconds=at)).isoformat(), "msg": text}
            for at, text in logged
        )
        (path / "members" / "m1.log").write_text(
            "\n".join(json.dumps(line, separators=(",", ":")) for line in lines)
        )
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
