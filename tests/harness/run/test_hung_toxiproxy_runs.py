"""A run in which the real Toxiproxy deadlocks ends with a verdict, and has the replacement on record."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import RunResult
from support import conclusive_run

pytestmark = [pytest.mark.integration, pytest.mark.needs("toxiproxy")]

PLAN = Plan(workload="register", duration=5.0, clients=6, rate=100.0, seed=1, toxiproxy="real")
PHASES = """
[[phase]]
quiet = 1

[[phase.fault]]
name = "support.toxiproxy_hang:Deadlock"
seconds = 0.1
"""


def run_with_deadlock(plan: Plan, folder: Path) -> RunResult:
    """A mutant that has not shown itself gets a longer run."""
    (phases := folder / "phases.toml").write_text(PHASES)
    result = conclusive_run(replace(plan, phases=str(phases)), folder, enough=lambda _: not plan.mutant)
    assert result.results["faults"]["unplanned"] == {"toxiproxy-hang": 1}
    return result


def test_a_correct_store_is_valid(tmp_path: Path) -> None:
    result = run_with_deadlock(PLAN, tmp_path)
    result.check()
    assert (result.results["faults"]["took_effect"], result.results["faults"]["total"]) == (1, 1)
    # A checkpoint may record the replacement before the planned fault has ended.
    planned, hang = sorted(result.directory.faults(), key=lambda fault: fault["name"] == "toxiproxy-hang")
    assert "no response from toxiproxy to DELETE" in hang["evidence"]["proof"]
    assert planned["start_ns"] < hang["start_ns"] < hang["end_ns"] < planned["end_ns"] <= hang["served_ns"]
    excused = {(cause.effect, cause.member) for cause in causes_of(hang)}
    assert {effect for effect, _ in excused} == {Effect.PARTITION, Effect.CLIENTS}
    assert excused >= {(effect, member) for effect, _ in excused for member in ("m1", "m2", "m3")}
    assert "Toxiproxy hung and was replaced" in result.directory.report_file.read_text(encoding="utf-8")


def test_a_mutant_is_still_found(tmp_path: Path) -> None:
    result = run_with_deadlock(replace(PLAN, mutant="stale-reads", rate=300.0, duration=4.0), tmp_path)
    assert result.verdict == "invalid"
