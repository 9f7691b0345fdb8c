"""A run's certificate verifies after its workloads have changed, and only if it has every check of the run.

kubernetes-820defb.tar.xz has a run by that release, whose workload `kubernetes` lacked the check `lease`:

    gauntlet simulate --seed 1 -w kubernetes --faults none --duration 2 --clients 3 --keys 8
"""

import json
import shutil
import tarfile
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.testing import Settings, run_once
from gauntlet.workloads.register import Register

SMALL = {
    "target": "simulated",
    "nodes": 1,
    "faults": "none",
    "duration": 1,
    "rate": 40,
    "clients": 3,
    "seed": 1,
}


class WithoutLeases(Register):
    checks = ("etcd", "lease")


@pytest.fixture
def old(tmp_path):
    with tarfile.open(Path(__file__).with_name("kubernetes-820defb.tar.xz")) as archive:
        archive.extractall(tmp_path)
    return RunDirectory(tmp_path / "run")


def record(workload, folder, exit_code=0, **changes):
    result = run_once(Settings.of({**SMALL, "workload": workload, **changes}), folder)
    assert result.exit_code == exit_code
    return result.directory


def verify(run, certificate=None):
    return call(["check", str(run.path), "--verify-certificate", str(certificate or run.certificate_file)])


def altered(run, check, verdict=None):
    """Writes the run's certificate without that check, or with another verdict and no evidence for it."""
    lines, section = [], ""
    for line in map(json.loads, run.certificate_file.read_text().splitlines()):
        section = line.get("check", section)
        if section != check:
            lines.append(line)
    if verdict:
        lines += [{"check": check, "verdict": verdict}, {"certificate": "none"}]
    path = run.path.parent / "altered.jsonl"
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    return path


def test_a_certificate_from_before_the_workload_gained_a_check(old, tmp_path, capsys):
    assert verify(old) == 0
    assert "lease: not covered" in capsys.readouterr().out
    kept = shutil.copy(old.certificate_file, tmp_path)
    assert call(["recheck", str(old.path)]) == 0
    assert "lease" in old.certificate_file.read_text()
    assert (verify(old), verify(old, kept)) == (0, 0)


@pytest.mark.parametrize("check", ["etcd", "watch", "stats"])
def test_an_old_one_needs_every_check_that_its_run_had(old, check, capsys):
    assert verify(old, altered(old, check)) == 3
    assert f"it lacks the check {check}" in capsys.readouterr().err


def test_a_new_one_needs_the_gained_check(tmp_path, capsys):
    run = record("kubernetes", tmp_path)
    assert verify(run, altered(run, "lease")) == 3
    assert "it lacks the check lease" in capsys.readouterr().err


@pytest.mark.parametrize("checks", [("etcd", "lease", "watch"), ("etcd", "watch"), ("etcd",)])
def test_a_users_workload_may_change_its_checks(tmp_path, monkeypatch, checks):
    run = record(WithoutLeases, tmp_path)
    monkeypatch.setattr(WithoutLeases, "checks", checks)
    assert verify(run) == 0
    assert verify(run, altered(run, "etcd")) == 3


def test_a_check_with_nothing_to_judge_takes_nothing_from_a_valid_run(tmp_path):
    run = record(WithoutLeases, tmp_path)
    assert {check["name"]: check["verdict"] for check in run.read_results()["checks"]}["lease"] == "unknown"
    assert verify(run) == 0
    assert verify(run, altered(run, "lease")) == 3


def test_unless_the_run_asked_for_that_check(tmp_path):
    run = record("register", tmp_path, exit_code=2, checks=["lease"])
    assert verify(run) == 2


def test_a_certificate_cannot_pretend_that_a_check_had_nothing_to_judge(old):
    assert verify(old, altered(old, "watch", "unknown")) == 2
