"""A run that did not test what was asked for does not pass."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults.kinds.network import Isolate
from gauntlet.harness.plan import FaultUnavailable, Plan, PlanError
from gauntlet.harness.records.run_listing import summary
from gauntlet.harness.testing import Settings, run_once

SHORT = Plan("simulated", workload="register", faults="isolate", duration=1.0, rate=4.0, clients=3, seed=1)


@pytest.fixture
def prepared(monkeypatch):
    def prepared(plan, strace):
        monkeypatch.setattr(
            "gauntlet.harness.targets.local.cluster.missing_for_tracing", lambda: None if strace else "strace"
        )
        return prepare(plan, Path())

    return prepared


def test_a_named_fault_is_not_left_out_unasked(prepared):
    plan = Plan(faults="client,power")
    with pytest.raises(FaultUnavailable, match=r"power needs strace.*--allow-missing-faults"):
        prepared(plan, strace=False)
    assert "power" in prepared(replace(plan, allow_missing_faults=True), strace=False).faults.refused


def test_the_command_gives_the_same_schedule_on_another_machine_or_says_why_not(prepared):
    without, full = prepared(Plan(), strace=False), prepared(Plan(), strace=True)
    assert without.faults.phases != full.faults.phases
    assert "--left-out" in without.plan.command()
    assert prepared(without.plan, strace=True).faults.phases == without.faults.phases
    with pytest.raises(FaultUnavailable, match="needs strace"):
        prepared(full.plan, strace=False)


@pytest.mark.parametrize(("effects", "verdict"), [([False, False, True], "valid"), ([False] * 5, "unknown")])
def test_a_run_goes_on_until_a_fault_takes_effect(tmp_path, monkeypatch, effects, verdict):
    left = iter(effects)

    async def took_effect(self):
        return next(left)

    monkeypatch.setattr(Isolate, "took_effect", took_effect)
    result = run_once(Settings(SHORT), tmp_path)
    assert result.verdict == verdict
    assert [each["id"] for each in result.directory.faults()] == [f"f{n + 1}" for n in range(len(effects))]


def test_lost_lines_and_faults_that_were_left_out(tmp_path, capsys):
    whole = run_once(Settings(replace(SHORT, faults="peer")), tmp_path).directory.path
    assert summary(whole).state == "valid"
    assert "faults left out: split" in summary(whole).about
    for name in ("history.jsonl", "faults.jsonl", "members/m1.log"):
        copy = shutil.copytree(whole, tmp_path / Path(name).stem)
        (copy / name).write_text("".join((copy / name).read_text().splitlines(keepends=True)[:-1]))
        assert call(["recheck", str(copy)]) == call(["check", str(copy)]) == 2
        assert f"UNKNOWN: {name} has" in capsys.readouterr().out


def test_a_mistyped_code():
    with pytest.raises(PlanError, match="did you mean stale-response"):
        prepare(Plan(known=("stale-responses",)), Path())
