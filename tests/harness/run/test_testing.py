"""Runs for test suites, without pytest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.run_listing import find_runs
from gauntlet.harness.targets import TargetError
from gauntlet.harness.testing import ClusterUnderTest, Settings

QUICK = {
    "target": "fake",
    "workload": "register",
    "faults": "none",
    "duration": 0.5,
    "nodes": 1,
    "clients": 4,
    "rate": 120.0,
}


def left(folder: Path) -> bool:
    """Is there data of members? Their logs must be there."""
    assert [*folder.rglob("m1.log")]
    return bool([*folder.rglob("m1.data")])


@pytest.mark.parametrize(
    ("changes", "stays"), [({}, False), ({"keep_data": True}, True), ({"target": "fake:refuses"}, True)]
)
def test_data_of_a_cluster_goes_when_all_was_valid(
    fakes: list[Any], tmp_path: Path, changes: dict[str, Any], stays: bool
) -> None:
    with ClusterUnderTest(Settings.of({**QUICK, **changes}), tmp_path) as cluster:
        valid = cluster.run().verdict == "valid"
        assert left(tmp_path)
    assert left(tmp_path) is stays is (not valid or "keep_data" in changes)


def test_data_of_a_cluster_stays_after_an_error(fakes: list[Any], tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError), ClusterUnderTest(Settings.of(QUICK), tmp_path):
        raise ZeroDivisionError
    assert left(tmp_path)


def test_a_cluster_that_does_not_start_leaves_nothing(fakes: list[Any], tmp_path: Path) -> None:
    settings = Settings(Plan(target="fake:broken"))
    with pytest.raises(TargetError), ClusterUnderTest(settings, tmp_path):
        pass
    assert [*tmp_path.iterdir()] == []


def test_a_cluster_without_a_run_is_not_listed(fakes: list[Any], tmp_path: Path) -> None:
    with ClusterUnderTest(Settings.of(QUICK), tmp_path / "test_one") as cluster:
        pass
    assert find_runs(tmp_path) == find_runs(tmp_path / "test_one") == []
    (cluster.directory / "history.jsonl").touch()  # now it is a run that lost its plan
    assert [run.state for run in find_runs(tmp_path)] == ["broken"]
