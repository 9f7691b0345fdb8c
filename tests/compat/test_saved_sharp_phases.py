"""0.5.0 saved a run's sharp phases among its faults. Such a run opens whole, with the two told apart."""

import tarfile
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.faults import known_faults
from gauntlet.harness.judge import read_run
from gauntlet.harness.rundir import RunDirectory


@pytest.fixture
def run(tmp_path):
    with tarfile.open(Path(__file__).with_name("sharp-8e4f1ff.tar.xz")) as archive:
        archive.extractall(tmp_path)
    return RunDirectory(tmp_path / "run")


def test_checks_get_only_faults_of_the_catalog(run):
    assert "slight-latency" in run.faults_file.read_text()
    names = [fault["name"] for fault in read_run(run).faults]
    assert len(names) == 3
    assert set(names) <= known_faults().keys()
    assert [phase["id"] for phase in run.sharp_phases()] == ["s1"]


def test_a_recheck_gives_the_same_results_and_changes_no_record(run):
    then, records = run.read_results(), run.faults_file.read_bytes()
    assert call(["check", str(run.path), "--verify-certificate", str(run.certificate_file)]) == 0
    assert call(["recheck", str(run.path)]) == 0
    now = run.read_results()
    assert now["resolution"] == then["resolution"]
    assert now["faults"] | {"cost": None} == then["faults"] | {"cost": None}
    assert now["stats"]["faults"] == then["stats"]["faults"]
    assert "sharp phase: messages to" in run.report_file.read_text()
    assert run.faults_file.read_bytes() == records
