"""scripts/track_record.py credits a run to a bug only when no look-alike explains it."""

from __future__ import annotations

import json
import runpy
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.harness.engine.prepare import prepare
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults import known_faults
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.symptoms import KNOWN, Symptom
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory

SCRIPT = runpy.run_path(str(Path(__file__).parents[3] / "scripts" / "track_record.py"))
DIFFER = Code.MEMBERS_DIFFER


def run(labels: str, had: str = "", nodes: int = 3, seed: int = 1) -> Outcome:
    """labels: separated by semicolons. had: faults and calls."""
    faults = ",".join(word for word in had.split() if "/" not in word) or "none"
    plan = Plan("simulated", nodes=nodes, workload="kv", faults=faults, seed=seed, duration=40.0)
    symptoms = (
        Symptom(KNOWN, label) if "#" in label else Symptom("etcd", label, call="KV/Range")
        for label in labels.split(";")
    )
    ids = tuple(each.id for each in prepare(plan, Path()).faults.faults)
    calls = tuple(word for word in had.split() if "/" in word)
    return Outcome(plan, symptoms=tuple(symptoms), faults=ids, calls=calls)


def credited(release: str, outcome: Outcome, *shrunk: Outcome) -> set[int]:
    return {each.bug.number for each in SCRIPT["attribute"](release, 0.0, outcome, shrunk)}


@pytest.mark.parametrize(
    ("release", "labels", "had", "nodes", "bugs"),
    [
        ("3.5.2", DIFFER, "kill", 3, {13766}),
        ("3.5.2", DIFFER, "pause", 3, set()),
        ("3.5.2", DIFFER, "kill Maintenance/Defragment", 3, set()),
        ("3.5.2", DIFFER, "kill compact", 3, set()),
        ("3.5.2", DIFFER, "kill bit-flip", 3, set()),
        ("3.5.2", f"{DIFFER};etcd#18667", "kill", 3, set()),
        ("3.5.4", DIFFER, "kill", 3, set()),
        ("3.5.4", Code.REVISION_REUSED, "power", 1, {14370}),
        ("3.5.4", Code.REVISION_REUSED, "power", 3, set()),
        ("3.5.4", Code.REVISION_REUSED, "power KV/Compact", 1, set()),
        ("3.5.4", "etcd#15220;etcd#18089", "KV/Compact", 1, {15220, 18089}),
        ("3.5.5", Code.FALSE_PERMISSION_DENIED, "snapshot-recovery Auth/AuthEnable", 3, {14571}),
        ("3.5.5", Code.WRITE_APPLIED_TWICE, "kill defragment compact", 1, {14685}),
        ("3.5.5", f"{DIFFER};{Code.REVISION_REUSED}", "kill defragment", 3, {14685}),
        ("3.5.5", f"{DIFFER};{Code.REVISION_REUSED}", "kill compact", 3, {17780}),
        ("3.5.5", f"{DIFFER};{Code.REVISION_REUSED}", "kill compact defragment", 3, set()),
        ("3.5.5", Code.EVENT_SENT_TWICE, "snapshot-recovery", 3, {15271}),
        ("3.5.5", Code.SILENT_SKIP_OVER_COMPACTION, "compact", 1, {17529}),
        ("3.5.17", "panic: failed to open snapshot backend", "isolate", 3, {18055}),
        ("3.5.17", "etcd#19179", "compact restart", 1, {19179}),
        ("3.5.17", "etcd#19179", "compact", 1, set()),
        ("3.5.17", Code.EVENT_BEFORE_START, "snapshot-recovery", 3, {20221}),
        ("3.5.17", "panic: Page expected to be: N", "snapshot-recovery defragment", 3, {20271}),
        ("3.5.17", Code.STALE_RESPONSE, "pause", 3, {20418}),
        ("3.5.17", f"{Code.STALE_RESPONSE};{DIFFER}", "pause", 3, set()),
    ],
)
def test_attribution(release: str, labels: str, had: str, nodes: int, bugs: set[int]) -> None:
    assert credited(release, run(labels, had, nodes)) == bugs


def test_only_faults_that_began_count() -> None:
    assert not credited("3.5.2", replace(run(DIFFER, "kill"), faults=()))
    with pytest.raises(HarnessError, match="not in its schedule"):
        credited("3.5.2", replace(run(DIFFER, "kill"), faults=("f999",)))


def test_a_kept_run_tells_its_own_faults(tmp_path: Path) -> None:
    fault = {"type": "fault", "id": "f1", "name": "snapshot-recovery", "params": {"by": "kill"}}
    (tmp_path / "faults.jsonl").write_text(json.dumps({**fault, "start_ns": 0}) + "\n")
    assert credited("3.5.2", replace(run(DIFFER), faults=("f1",), directory=tmp_path)) == {13766}


def test_a_run_that_shrinks_to_two_look_alikes_counts_for_neither() -> None:
    first = run(f"{DIFFER};{Code.REVISION_REUSED}", "kill compact defragment")
    one, other = run(DIFFER, "kill defragment"), run(Code.REVISION_REUSED, "kill compact")
    assert credited("3.5.5", first, one) == {14685}
    assert not credited("3.5.5", first, one, other)


def test_the_tables_agree_with_the_harness() -> None:
    assert SCRIPT["OF_FAULTS"].keys() <= known_faults().keys()
    for bug in SCRIPT["BUGS"]:
        if known := BY_REFERENCE.get(f"etcd#{bug.number}"):  # a hunt then gives its name, not its label
            assert known.affects(bug.release)
            assert all(known.reference in each.labels for each in bug.signatures)


def hunted(path: Path, seconds: float) -> None:
    asked = {"given": {"target": f"simulated:etcd:{path.name}", "first": 1}, "seconds": 600, "settings": []}
    first = run(DIFFER, "kill KV/Compact")
    with closing(HuntDirectory.create(path, asked)) as directory:
        for outcome in (first, run(DIFFER, "kill", seed=2), run(DIFFER, "pause", seed=3)):
            directory.spent += seconds / 3
            directory.note(outcome)
        directory.write(Finding(first.symptoms[0], first, small=run(DIFFER, "kill")))
    (path / "index.html").touch()


@pytest.fixture
def commands(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    started: list[str] = []

    def start(command: list[str], **_: object) -> subprocess.CompletedProcess[str]:
        started.append(" ".join(command[3:-1]))
        return subprocess.CompletedProcess(command, 1)

    monkeypatch.setattr(subprocess, "run", start)
    monkeypatch.setattr(HuntDirectory, "seconds", property(lambda directory: directory.spent))
    return started


def test_finished_hunts_become_one_table(
    tmp_path: Path, commands: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    for release in ("3.5.2", "3.5.4", "3.5.5", "3.5.17"):
        hunted(tmp_path / release, 600)
    SCRIPT["main"](["--out", str(tmp_path)])
    printed = capsys.readouterr().out
    assert not commands
    assert "| 3.5.2 | yes | 200 | 2 | members differ (seed 1, shrunk: `kv` with `kill`) |" in printed
    assert printed.count("| no |") == 15
    assert "members differ (KV/Range) (runs: 1)\n- 3.5.4" in printed


def test_a_hunt_gets_ten_minutes_and_no_hints(tmp_path: Path, commands: list[str]) -> None:
    path = tmp_path / "3.5.2"
    SCRIPT["hunt"]("3.5.2", 1, path)
    hunted(path, 300)
    SCRIPT["hunt"]("3.5.2", 1, path)
    assert commands == ["hunt --target simulated:etcd:3.5.2 --for 10m --first 1 --out", "hunt --out"]
    with pytest.raises(HarnessError, match="another hunt"):
        SCRIPT["hunt"]("3.5.2", 2, path)


@pytest.mark.parametrize(
    ("hashes", "defragmented", "bugs"),
    [((1, 1, 2), "m2", {13766}), ((1, 1, 2), "m3", set()), ((1, 2, 3), "m2", set())],
)
def test_a_defragmentation_counts_on_the_member_that_differs(hashes, defragmented, bugs, tmp_path):
    kept = RunDirectory(tmp_path)
    kept.write_members({"hashes": {"members": {f"m{n}": {"hash": each} for n, each in enumerate(hashes, 1)}}})
    kept.faults_file.write_text(json.dumps({"id": "f1", "name": "kill"}))
    kept.history_file.write_text(json.dumps({"rpc": "Maintenance/Defragment", "member": defragmented}))
    outcome = replace(run(DIFFER, "kill Maintenance/Defragment"), faults=("f1",), directory=tmp_path)
    assert credited("3.5.2", outcome) == bugs
