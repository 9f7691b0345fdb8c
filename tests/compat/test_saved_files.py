"""Runs, histories, hunts and baselines of every release open whole; those of a later one are left alone."""

from __future__ import annotations

import json
import tarfile
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import judge_one
from gauntlet.harness.bench.results import Results
from gauntlet.harness.cli import call
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.judge import judge, read_run
from gauntlet.harness.records.pytest_attempts import RecordedTest
from gauntlet.harness.rundir import RunDirectory
from porcupine import HistoryError

RELEASES = Path(__file__).parent / "releases"
COMMITS = sorted(path.name for path in RELEASES.iterdir() if path.is_dir())
Capture = pytest.CaptureFixture[str]


@pytest.fixture(params=COMMITS)
def files(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    with tarfile.open(RELEASES / request.param / "files/files.tar.xz") as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("verdict", ["valid", "invalid"])
def test_a_run_opens_whole(files: Path, verdict: str, capsys: Capture) -> None:
    run = RunDirectory(files / "runs" / verdict)
    before, then = contents(run.path), run.read_results()
    assert call(["runs", str(run.path), "--json"]) == 0
    (listed,) = json.loads(capsys.readouterr().out)
    assert (listed["state"], listed["format_version"]) == (verdict, 1)
    assert call(["report", str(run.path)]) == 0
    assert call(["recheck", str(run.path)]) == then["exit_code"]
    assert (
        call(["check", str(run.path), "--verify-certificate", str(run.certificate_file)]) == then["exit_code"]
    )

    now = run.read_results()
    assert now["format_version"] == 2
    assert now.keys() >= then.keys()
    assert now["stats"]["operations"] == then["stats"]["operations"]
    same = then["faults"].keys() - {"cost"}  # the time and memory of that check
    assert {name: now["faults"][name] for name in same} == {name: then["faults"][name] for name in same}
    verdicts = [{(each["name"], each["verdict"]) for each in results["checks"]} for results in (then, now)]
    assert verdicts[0] <= verdicts[1]
    del before[run.results_file]
    assert before.items() <= contents(run.path).items()


@pytest.mark.parametrize("files", ["e84eb54"], indirect=True)
def test_the_record_of_a_test_opens_whole(files: Path, capsys: Capture) -> None:
    assert call(["runs", "tests"]) == 0
    listed = " ".join(capsys.readouterr().out.split())
    assert "test_fails_after_a_valid_run" in listed
    assert "its own assertion" in listed
    stored = json.loads(next(files.rglob("pytest.json")).read_text())
    assert stored.pop("format_version") == 1
    assert stored.items() <= msgspec.to_builtins(msgspec.convert(stored, RecordedTest)).items()


@pytest.mark.parametrize("files", ["00ec67c"], indirect=True)
@pytest.mark.parametrize("killed_at", ["results.v1.json", "results.json"])
def test_the_original_results_survive_a_kill(files: Path, killed_at: str) -> None:
    run = RunDirectory(files / "runs/valid")
    original, replace = run.results_file.read_bytes(), Path.replace

    def dying(source: Path, target: Path) -> Path:
        if target.name == killed_at:
            source.write_text("{")
            raise SystemExit
        return replace(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "replace", dying)
        with pytest.raises(SystemExit):
            judge(run)
    assert run.results_file.read_bytes() == original
    assert judge(run)["verdict"] == judge(run)["verdict"] == "valid"
    assert (run.path / "results.v1.json").read_bytes() == original


@pytest.mark.parametrize("files", sorted({*COMMITS} - {"00ec67c"}), indirect=True)
def test_a_hunt_and_a_baseline_open_whole(files: Path) -> None:
    with closing(HuntDirectory(files / "hunt")) as hunt:
        assert len(hunt.outcomes) == len((files / "hunt/runs.jsonl").read_text().splitlines())
        assert {hunt.folder(each) for each in hunt.findings()} == set(files.glob("hunt/findings/*")) != set()
        page = hunt.write_index(hunt.findings()).read_text()
        hunt.extend(1)
        hunt.note(hunt.outcomes[0])
    old, *_, new = map(json.loads, (files / "hunt/runs.jsonl").read_text().splitlines())
    assert new["outcome"].keys() == old["outcome"].keys()  # the release refuses any other field there
    assert json.loads((files / "hunt/hunt.json").read_text())["format_version"] == 1
    assert call(["runs", "hunt"]) == 0
    assert (files / "hunt/index.html").read_text() == page
    baseline = files / "baseline.json"
    assert len(Results.load(baseline).samples) == len(json.loads(baseline.read_text())["samples"]) > 0


@pytest.mark.parametrize("files", ["8aec900"], indirect=True)
@pytest.mark.parametrize(
    ("name", "kind", "command"),
    [
        *(("runs/valid/plan.json", "run", f"{each} runs/valid") for each in ("recheck", "check", "runs")),
        ("runs/valid/results.json", "run", "recheck runs/valid"),
        ("runs/valid/certificate.jsonl", "certificate", "recheck runs/valid"),
        ("runs/valid/history.jsonl", "history", "report runs/valid"),
        ("runs/valid/history.jsonl", "history", "check runs/valid/history.jsonl --model etcd"),
        ("hunt/hunt.json", "hunt", "runs hunt"),
        *((f"hunt/{each}", "hunt", "hunt --out hunt") for each in ("hunt.json", "runs.jsonl")),
        ("baseline.json", "baseline", "bench --show baseline.json"),
    ],
)
def test_a_newer_format_is_refused(files: Path, name: str, kind: str, command: str, capsys: Capture) -> None:
    (files / name).write_text(json.dumps({"format" if kind == "baseline" else "format_version": 9}) + "\n")
    before = contents(files)
    assert call(command.split()) == 3
    assert f"{name}: {kind} format 9 is newer" in capsys.readouterr().err.replace("line 1: ", "")
    assert contents(files) == before


@pytest.mark.parametrize("files", ["8aec900"], indirect=True)
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("runs.jsonl", ""),
        ("runs.jsonl", "{}\n"),
        ("finding.json", "{"),
        ("hunt.json", '{"given": {"target": "simulated", "first": "1"}, "seconds": 1, "settings": []}'),
    ],
)
def test_a_damaged_hunt_is_named_and_loses_nothing(
    files: Path, name: str, text: str, capsys: Capture
) -> None:
    next((files / "hunt").rglob(name)).write_text(text)
    before = contents(files)
    assert call(["hunt", "--out", "hunt"]) == 3
    assert name in capsys.readouterr().err
    assert contents(files) == before


def format_1(*steps: tuple[str, dict[str, Any], dict[str, Any]]) -> list[str]:
    """One after the other: (op, args, response)."""
    common = {"client": 1, "key": "k", "outcome": "ok"}
    return [
        json.dumps(
            {**common, "op": op, "args": args, "response": told, "call_ns": 2 * n, "return_ns": 2 * n + 1}
        )
        for n, (op, args, told) in enumerate(steps)
    ]


@pytest.mark.parametrize(("seen", "verdict"), [(2, "valid"), (1, "invalid")])
def test_the_other_operations_of_format_1(seen: int, verdict: str) -> None:
    appended = {"txn": [["append", "x", 2]]}
    pair = {"key": "k", "value": str(seen), "mod_revision": 2}
    histories = {
        "set": format_1(("add", {"element": 2}, {}), ("read", {}, {"elements": [seen]})),
        "counter": format_1(("add", {"amount": 2}, {}), ("read", {}, {"value": seen})),
        "queue": format_1(("enqueue", {"element": 2}, {}), ("drain", {}, {"elements": [seen]})),
        "txn": format_1(
            ("txn", appended, appended), ("txn", {"txn": [["r", "x", None]]}, {"txn": [["r", "x", [seen]]]})
        ),
        "etcd": format_1(
            ("put", {"value": "2"}, {"revision": 2}), ("range", {}, {"revision": 2, "kvs": [pair]})
        ),
        "lock": format_1(
            ("lock", {"lease": 7}, {"revision": 5, "key": "k/7", "create_revision": 5}),
            ("unlock", {"key": "k/7"}, {"revision": 6}),
            ("lock", {"lease": 8}, {"revision": 8, "key": "k/8", "create_revision": 4 * seen}),
        ),
    }
    found = {name: judge_one(name, read(lines)).verdict for name, lines in histories.items()}
    assert found == dict.fromkeys(histories, verdict)


@pytest.mark.parametrize(
    ("step", "verdict"),
    [
        (("put", {"value": "x", "lease": 7}, {"revision": 2}), "invalid"),
        (("lease_keep_alive", {"id": 7}, {"revision": 1, "ttl": 5}), "invalid"),
        (("delete", {}, {"revision": 9, "deleted": 1}), "valid"),
    ],
)
def test_format_1_keeps_the_verdict_of_the_search(step: Any, verdict: str) -> None:
    result = judge_one("etcd", read(format_1(step)))
    assert result.verdict == verdict
    assert "decided_by" in result.details


def test_a_broken_line_of_format_1_is_named() -> None:
    with pytest.raises(HistoryError, match="line 2: the field 'expected' is missing"):
        read(format_1(("get", {}, {}), ("cas", {"value": "x"}, {})))


@pytest.mark.parametrize("files", ["00ec67c"], indirect=True)
def test_watches_of_format_1_are_read_and_judged(files: Path) -> None:
    run = RunDirectory(files / "runs/valid")
    event = {"type": "put", "key": "a", "value": "x", "mod_revision": 2}
    told: list[dict[str, Any]] = [
        {"kind": "create", "request": {"key": "a"}},
        {"kind": "created", "revision": 1},
        *[{"kind": "events", "revision": 2, "events": [event]}] * 2,
    ]
    lines = (json.dumps({**each, "client": 1, "watcher": "w", "at_ns": n}) for n, each in enumerate(told))
    run.watches_file.write_text("\r\n".join(lines), encoding="utf-8-sig")
    (watcher,) = read_run(run).watches
    assert [len(each.events) for each in watcher.deliveries] == [0, 1, 1]
    assert call(["check", str(run.watches_file), "--model", "watch"]) == 1
    assert ("watch", "invalid") in {(each["name"], each["verdict"]) for each in judge(run)["checks"]}
