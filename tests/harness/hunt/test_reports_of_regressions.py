"""A report leads to the patch. The saved runs are of etcd 3.7.4 with the mistake that their names tell."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest
from gauntlet.harness.analysis.diagnosis import Crash, crash_of
from gauntlet.harness.analysis.log_lines_on_timeline import Line, Logs
from gauntlet.harness.analysis.member_logs import findings
from gauntlet.harness.hunt import attempt
from gauntlet.harness.hunt.bug_report import REPORT, write_report
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Incident, Members
from gauntlet.harness.text.member_log_parser import parse

SAVED = Path(__file__).parent / "saved"
SECOND = 10**9


@pytest.fixture
def report_of(tmp_path, monkeypatch):
    def report_of(name: str) -> str:
        async def unpack(_plan, path, _observer):
            with tarfile.open(SAVED / f"{name}.tar.xz") as archive:
                archive.extractall(path)
            return RunDirectory.open(path)

        monkeypatch.setattr(attempt, "record", unpack)
        found = Findings()
        found.add(attempt.attempt(Plan("simulated:etcd:3.7.4", episodes=("kill",)), tmp_path / "run"))
        write_report(found.new()[0], tmp_path)
        return (tmp_path / REPORT).read_text()

    return report_of


def test_a_panic_is_told_with_the_file_that_the_loss_of_power_destroyed(report_of):
    report = report_of("received-database-not-synced")
    assert "1 lost (0000000000000164.snap.db)" in report.splitlines()[0]
    assert "- logged: the crash at 1.815 s" in report
    assert "calls were the last" not in report, "that process had served nobody"


def test_records_that_come_back_are_told_with_the_interrupted_defragmentation(report_of):
    title = report_of("defragmentation-reuses-its-file").splitlines()[0]
    assert title.endswith("a crash had interrupted a defragmentation of m1 at 0.757 s")


def logged(second: int, message: str, level: str = "info") -> str:
    return json.dumps({"level": level, "ts": f"T{second}", "msg": message}, separators=(",", ":"))


def start(second: int) -> str:
    return logged(second, "starting an etcd server")


@pytest.mark.parametrize(
    ("log", "started", "crashed"),
    [
        ([start(1), start(4), logged(5, "boom", "panic"), start(7)], 4, 5),
        ([start(1), start(4), logged(5, "boom", "panic")], 4, 5),
        ([start(1), logged(2, "ready"), "panic: boom", start(7)], 1, 2),
        ([start(1), start(4), "panic: boom"], 4, 9),
    ],
)
def test_a_panic_is_dated_by_the_process_whose_log_has_it(log, started, crashed):
    timed = [line for line in log if line.startswith("{")]
    logs = Logs(lines=[Line(int(json.loads(line)["ts"][1:]) * SECOND, "m1", False, line) for line in timed])
    [finding] = findings("m1", parse(log))
    members = Members(died=[Incident("m1 died", at_ns=9 * SECOND)])
    assert crash_of(finding.to_json(), logs, members) == Crash(started * SECOND, crashed * SECOND)
