"""`gauntlet runs`: every directory is listed as what it is, and the page leads to the reports."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.records.pytest_attempts import RecordedTest
from gauntlet.harness.records.run_listing import find_runs
from gauntlet.harness.report.single_test_page import write_test

Capture = pytest.CaptureFixture[str]


def make(path: Path, day: int, results: dict[str, Any] | None, **plan: Any) -> None:
    path.mkdir(parents=True)
    usual = {"target": "etcd:/opt/some where/etcd", "workload": "register", "faults": "isolate,kill"}
    started = f"2026-12-{day:02}T03:04:05.678+00:00"
    full = {**usual, "seed": 7, "duration": 25.0, "state": "complete", "started": started, **plan}
    (path / "plan.json").write_text(json.dumps(full))
    if results is not None:
        service = {"ok_per_second": 100.0 + day, "p99_ms": 20.0 * day, "outage_seconds": 1.5}
        results = {"stats": {"operations": 1234, "service": service}, **results}
        (path / "results.json").write_text(json.dumps(results))
        (path / "report.html").write_text("a report")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    runs = tmp_path / "gauntlet-runs"
    why = {"label": "stale read", "headline": "m2 answered <'a'>, 2.7 s after 'b' had replaced it"}
    make(runs / "b", 2, {"verdict": "invalid", "explanation": why})
    make(runs / "a", 3, {"verdict": "valid"})
    make(runs / "c", 4, {"verdict": "unknown", "undecided": {"reason": "only 4 of 10 succeeded"}})
    make(runs / "test_it" / "runs" / "d", 5, {"verdict": "valid"}, target="reference")
    make(runs / "f", 6, None, state="failed", error="m1 does not start")
    make(runs / "g", 7, None, state="running")
    make(runs / "h", 8, None)
    (runs / "notes").mkdir()
    (runs / "notes" / "history.jsonl").touch()
    (runs / "__pycache__").mkdir()
    (runs / "torn").mkdir()
    (runs / "torn" / "plan.json").write_text('{"target": ')
    return runs


def test_the_table(folder: Path, capsys: Capture) -> None:
    assert call(["runs", str(folder)]) == 0
    lines = capsys.readouterr().out.splitlines()
    told = [re.sub(r"\s{2,}", "|", line.strip()) for line in lines]
    assert told[0] == "time (UTC)|verdict|workload|target|faults|seed|duration|operations"
    assert told[1:3] == [
        "broken|notes: no run: it has no plan.json",
        "broken|torn: plan.json is not JSON: Expecting value: line 1 column 12 (char 11)",
    ]
    assert told[3:10] == [
        "2026-12-02 03:04:05|invalid|register|etcd:etcd|isolate,kill|7|25 s|1,234",
        "2026-12-03 03:04:05|valid|register|etcd:etcd|isolate,kill|7|25 s|1,234",
        "2026-12-04 03:04:05|unknown|register|etcd:etcd|isolate,kill|7|25 s|1,234",
        "2026-12-05 03:04:05|valid|register|Gauntlet's Python node|isolate,kill|7|25 s|1,234",
        "2026-12-06 03:04:05|failed|f: m1 does not start",
        "2026-12-07 03:04:05|running|g: it has not ended, or was killed",
        "2026-12-08 03:04:05|not judged|h: gauntlet recheck checks it",
    ]
    assert told[11].startswith("9 runs in ")
    assert str(folder / "index.html") in told[12]


def test_the_table_fits_a_terminal(folder, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "80")
    assert call(["runs", str(folder)]) == 0
    table = click.unstyle(capsys.readouterr().out).partition("\n\n")[0].splitlines()
    assert table[0].split()[2:] == ["verdict", "workload", "target", "seed"]
    assert max(map(len, table)) <= 80


def attempt(folder: Path, test: str, day: int, outcome: str) -> Path:
    """Writes an attempt at a test that made one valid run on Gauntlet's node."""
    home = folder / test / str(day)
    make(home, day, {"verdict": "valid"}, target="reference", versions={"members": {"m1": "3.7.4"}})
    write_test(home, RecordedTest(f"test_it.py::{test}", outcome, tested="reference (3.7.4)", runs=["."]))
    return home


def test_only_the_newest_attempt_at_a_test_is_counted(tmp_path: Path, capsys: Capture) -> None:
    attempt(tmp_path, "test_fixed", 1, "failed")
    attempt(tmp_path, "test_fixed", 2, "passed")
    attempt(tmp_path, "test_other", 3, "passed")
    assert call(["runs", str(tmp_path)]) == 0
    printed = capsys.readouterr().out
    assert ": 2 valid; not counted: 1 earlier attempt\n" in printed
    assert re.findall(r"(\w+) +test_it.py::(\w+(?: \(earlier\))?)", printed) == [
        ("failed", "test_fixed (earlier)"),
        ("valid", "test_fixed"),
        ("valid", "test_other"),
    ]
    top, _, further_down = (tmp_path / "index.html").read_text().partition("Earlier attempts")
    assert re.findall(r"<li><b>(\d+)</b> <span>(\w+)", top) == [("2", "valid")]
    assert re.findall(r'<tr role="row" data-state="(\w+)"', top) == ["valid", "valid"]
    assert re.findall(r'<tr role="row" data-state="(\w+)"', further_down) == ["failed"]


def test_a_pass_in_another_job_hides_no_failure(tmp_path: Path, capsys: Capture) -> None:
    attempt(tmp_path / "one job", "test_it", 1, "failed")
    attempt(tmp_path / "another", "test_it", 2, "passed")
    assert call(["runs", str(tmp_path)]) == 0
    assert ": 1 failed, 1 valid\n" in capsys.readouterr().out


def test_a_narrow_terminal_keeps_the_names_of_tests_and_targets(tmp_path, capsys, monkeypatch):
    attempt(tmp_path, "test_a_lock_survives_a_failover", 1, "passed")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "80")
    assert call(["runs", str(tmp_path)]) == 0
    row, below = click.unstyle(capsys.readouterr().out).splitlines()[1:3]
    assert below == "tested: Gauntlet's Python node"
    assert "test_it.py::test_a_lock_survives_a_failover" in row
    assert len(row) <= 80


def test_people_read_the_name_of_the_node_and_programs_its_target(tmp_path: Path, capsys: Capture) -> None:
    attempt(tmp_path, "test_it", 1, "passed")
    home = attempt(tmp_path, "test_it", 2, "passed")
    assert call(["runs", str(tmp_path)]) == 0
    for shown in (
        capsys.readouterr().out,
        (tmp_path / "index.html").read_text(),
        (home / "test.html").read_text(),
    ):
        assert "s Python node" in shown
        assert "3.7.4" not in shown
    assert call(["runs", str(tmp_path), "--json"]) == 0
    assert {run["tested"] for run in json.loads(capsys.readouterr().out)} == {"reference (3.7.4)"}


def test_a_hunt_is_a_row_that_leads_to_its_page(tmp_path, capsys):
    (tmp_path / "hunt-1").mkdir()
    for name in ("hunt.json", "index.html"):
        (tmp_path / "hunt-1" / name).touch()
    assert call(["runs", str(tmp_path)]) == 0
    assert "broken" not in capsys.readouterr().out
    assert 'href="hunt-1/index.html"' in (tmp_path / "index.html").read_text()


def test_the_page_leads_to_every_report(folder: Path) -> None:
    assert call(["runs", str(folder)]) == 0
    assert call(["runs", str(folder)]) == 0, "the page of the last time is no run"
    page = (folder / "index.html").read_text(encoding="utf-8")
    links = re.findall(r'<a href="([^"]*)"', page)
    assert all((folder / link).exists() for link in links)
    assert {"a/report.html", "test_it/runs/d/report.html", "g", "notes"} <= set(links)
    assert "m2 answered &lt;&#x27;a&#x27;&gt;, 2.7 s after" in page
    assert "only 4 of 10 succeeded" in page
    table = page.partition("<tbody")[2]
    assert re.findall(r">(\d) Dec 2026", table) == list("2876453"), "failures first, then the newest"
    trends = page.partition('id="trends"')[2].partition("</section>")[0]
    assert "register on etcd:etcd" in trends
    assert trends.count("<circle") == 3 * 3, "three measures of three runs that can be compared"
    assert "Python node" not in trends, "one run is no trend"
    assert not re.search(r"(?:src|@import|url\()|https?://", page)


@pytest.mark.integration
def test_a_browser_shows_the_page_within_its_window(
    folder: Path, ask: Callable[[Path, int], tuple[int, int, int]]
) -> None:
    assert call(["runs", str(folder)]) == 0
    assert ask(folder / "index.html", 500) == (500, 0, 0)


def test_json_tells_all(folder: Path, capsys: Capture) -> None:
    assert call(["runs", str(folder), "--json"]) == 0
    runs = json.loads(capsys.readouterr().out)
    assert [run["state"] for run in runs].count("valid") == 2
    assert runs[2]["service"]["p99_ms"] == 40.0
    assert runs[2]["target"] == "etcd:/opt/some where/etcd"


def test_a_folder_of_nothing(tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert call(["runs"]) == 3
    assert "gauntlet-runs is not a folder; `gauntlet run` makes" in capsys.readouterr().err
    (tmp_path / "gauntlet-runs").mkdir()
    assert call(["runs"]) == 0
    assert "0 runs in gauntlet-runs: none" in capsys.readouterr().out


def test_a_run_is_found_from_its_own_directory(folder: Path) -> None:
    assert [run.path.name for run in find_runs(folder / "a")] == ["a"]
