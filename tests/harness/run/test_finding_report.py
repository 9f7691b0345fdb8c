"""What a hunt writes for a maintainer of a member that ended."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT, write_report
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.symptoms import symptoms
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import conclude


def test_the_last_calls_before_a_panic_are_told(write_run: Any, operation: Any, tmp_path: Path) -> None:
    """Operations 3, 6 and 9 go to m1."""
    history = [
        operation(3, "KV/Put", 0, 1, {"value": "early"}, {"header": {"revision": 2}}),
        operation(4, "KV/Put", 2, 3, {"value": "deadly"}, {"header": {"revision": 3}}),
        operation(6, "KV/Range", 4, 5, {}),
        operation(7, "KV/Put", 6, 7, {"value": "too late"}, {"header": {"revision": 4}}),
    ]
    died = {"died": [{"error": "m1 died", "log": "", "at_ns": 200 * 10**6}]}
    path = write_run(history, died, versions={"members": {}})
    (path / "members" / "m1.log").write_text("panic: boom\n")
    symptom = symptoms(conclude(RunDirectory(path)).record.checks, {})[0]
    write_report(Finding(symptom, Outcome(Plan(), directory=path)), tmp_path)
    report = (tmp_path / REPORT).read_text()
    assert report.startswith("# panic: boom\n")
    assert "deadly" in report
    assert "too late" not in report


def test_a_member_that_does_not_serve_is_told_with_its_last_error(write_run: Any, operation: Any) -> None:
    log = '{"level":"warn","msg":"Range fails","error":"auth: invalid auth token"}\n{"msg":"/health"}'
    unserved = {"unhealthy": {"error": "m1 does not serve after 5 s", "log": log}, "unserved_member": "m1"}
    history = [operation(3, "KV/Put", 0, 1, {"value": "a"}, {"header": {"revision": 2}})]
    result = conclude(RunDirectory(write_run(history, unserved, versions={"members": {}})))
    assert "5 s; the last error in its log is 'Range fails: auth: invalid auth token'" in result.headline
