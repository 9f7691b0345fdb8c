"""A saved run is matched with known bugs by its history, its faults and its members' logs."""

import asyncio
from pathlib import Path

from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import record

RECEIVED = '{"level":"info","msg":"applied incoming Raft snapshot"}\n'
CRASHED = '{"level":"panic","msg":"failed to open snapshot backend"}\n'


def recorded(folder: Path, bugs_of: str, mutant: str = "") -> RunDirectory:
    """A run of the simulated node, to be judged as if it were that release of etcd."""
    plan = Plan(
        "simulated", mutant, workload="register", faults="stale-leader", duration=6.0, rate=10.0, seed=1
    )
    directory = asyncio.run(record(plan, folder / "run"))
    directory.update_plan(bugs_of=bugs_of)
    return directory


def test_the_log_tells_whether_a_crash_had_two_snapshots(tmp_path: Path) -> None:
    directory = recorded(tmp_path, "3.7.4")
    log = directory.members / "m1.log"
    written = log.read_text()
    for snapshots, verdict in ((1, "invalid"), (2, "valid")):
        log.write_text(written + RECEIVED * snapshots + CRASHED)
        assert judge(directory)["verdict"] == verdict


def test_a_grave_bug_is_named_and_the_run_stays_invalid(tmp_path: Path) -> None:
    directory = recorded(tmp_path, "3.6.8", "stale-reads")
    results = judge(directory)
    (hint,) = results["hints"]
    assert results["verdict"] == "invalid"
    assert hint.endswith("/20418). It is fixed in 3.6.9")
    directory.update_plan(bugs_of="3.6.9")
    assert judge(directory)["hints"] == []
