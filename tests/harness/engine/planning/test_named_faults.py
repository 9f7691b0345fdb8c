"""A fault that the user has named gets a turn, and the cluster that it needs."""

from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.engine.planning.prepare import SHORT_SIMULATED_LOG, prepare
from gauntlet.harness.faults import known_faults, make_plan, parse_faults
from gauntlet.harness.faults.registry import GROUPS
from gauntlet.harness.plan import Plan
from gauntlet.harness.testing import Settings, run_once

FIVE = ["m1", "m2", "m3", "m4", "m5"]
FOUR = "kill,pause,restart,power"
LIGHT = {"target": "simulated", "workload": "register", "rate": 20, "clients": 3}


def prepared(**values):
    return prepare(Plan(**{**LIGHT, "seed": 3, **values}), Path())


@pytest.mark.parametrize("seed", "123")
def test_each_fault_gets_a_turn_beside_a_group(seed):
    for name in (*known_faults(), "kill-all", "isolate-leader"):
        plan = make_plan(parse_faults(f"all,{name}"), FIVE, seed, 3.0)
        assert name in [fault.name for fault in plan.faults]


@pytest.mark.parametrize("group", GROUPS)
def test_a_group_adds_no_turn(group):
    kinds = parse_faults(group)
    assert make_plan(kinds, FIVE, "1", 5.0) == make_plan(list(kinds), FIVE, "1", 5.0)


@pytest.mark.parametrize(
    "values", [{}, {"fault_scale": 3}, {"nodes": 1}, {"workload": "auth", "epoch": 2}, {"duration": 0.5}]
)
def test_a_short_run_plans_them_all_and_says_that_it_is_longer(values):
    for seed in range(5):
        run = prepared(**{"faults": FOUR, "duration": 4, "seed": seed, **values})
        assert {fault.name for fault in run.faults.faults} == set(FOUR.split(","))
        assert "so that each named fault gets a turn" in run.overtime


@pytest.mark.parametrize("values", [{"faults": FOUR, "duration": 100}, {"faults": "all", "duration": 3}])
def test_nothing_is_said_if_no_name_makes_the_run_longer(values):
    assert not prepared(**values).overtime


def test_a_fault_that_is_left_out_gets_no_turn():
    run = prepared(faults=FOUR, left_out="power", duration=4)
    assert {fault.name for fault in run.faults.faults} == {"kill", "pause", "restart"}


@pytest.mark.integration
def test_a_store_that_never_syncs_is_invalid_if_power_is_named(tmp_path, capsys):
    options = (
        f"--mutant missing-sync -w register --rate 20 --clients 3 --faults {FOUR} --duration 10 --seed 3"
    )
    assert call(["run", "--target", "simulated", *options.split(), "--out", str(tmp_path / "run")]) == 1
    assert "power would not fit" in "".join(capsys.readouterr())


@pytest.mark.parametrize("faults", ["snapshot-recovery", "snapshot-recovery,kill", "peer,snapshot-recovery"])
def test_snapshot_recovery_gets_its_short_log_when_it_is_named(faults):
    assert set(SHORT_SIMULATED_LOG) <= set(prepared(faults=faults, duration=2).target.options.flags)


def test_it_does_in_a_schedule_file_too_and_a_group_leaves_the_log_to_the_seed(tmp_path):
    (path := tmp_path / "plan.toml").write_text('[[phase]]\n[[phase.fault]]\nname = "snapshot-recovery"\n')
    assert set(SHORT_SIMULATED_LOG) <= set(prepared(phases=str(path)).target.options.flags)
    assert not prepared(faults="peer", duration=5).target.options.flags


@pytest.mark.integration
def test_snapshot_recovery_takes_effect_with_a_seed_that_draws_a_long_log(tmp_path):
    given = {**LIGHT, "faults": "snapshot-recovery", "duration": 5, "seed": 847326182}
    run_once(Settings.of(given), tmp_path).check()


def test_with_a_cluster_for_each_epoch_the_notice_is_about_an_epoch():
    assert prepared(faults=FOUR, workload="auth", duration=20, epoch=4).overtime.startswith("an epoch lasts")
