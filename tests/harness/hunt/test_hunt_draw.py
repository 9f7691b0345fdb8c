"""What a seed decides, and what it leaves alone."""

from __future__ import annotations

from pathlib import Path

import pytest
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults import Command, known_faults, parse_faults
from gauntlet.harness.hunt.draw import SEVERE, drawn, for_episodes, settings_of
from gauntlet.harness.plan import Plan
from gauntlet.workloads.registry import MIXED, find, taken, workloads

HELP_OF_3_7 = """
  --snapshot-count '10000'
  --snapshot-catchup-entries '5000'
  --feature-gates ''
    CompactHashCheck=true|false (ALPHA - default=false)
"""
HELP_OF_3_6 = f"{HELP_OF_3_7}  --experimental-compact-hash-check-enabled 'false'"
HELP_OF_3_5 = """
  --snapshot-count '10000'
  --experimental-compaction-batch-limit 1000
"""


def test_members_are_told_what_their_version_knows() -> None:
    newer, older = settings_of(HELP_OF_3_7), settings_of(HELP_OF_3_5)
    assert ["--feature-gates=CompactHashCheck=true"] in newer
    assert any("--snapshot-catchup-entries=1" in ways for ways in newer)
    assert [ways[0] for ways in older] == [
        "--snapshot-count=10",
        "--experimental-compaction-batch-limit=1",
    ]
    assert settings_of(HELP_OF_3_6) == newer  # a feature by two names is refused
    both = "--feature-gates=CompactHashCheck=true,LeaseCheckpoint=true"
    assert both in settings_of(f"{HELP_OF_3_7} LeaseCheckpoint")[-1]


def test_a_seed_draws_the_same_run_each_time_and_another_seed_another() -> None:
    settings = settings_of(HELP_OF_3_7)
    plans = [drawn(seed, "reference", {}, settings) for seed in range(40)]
    assert plans == [drawn(seed, "reference", {}, settings) for seed in range(40)]
    assert len({(plan.workload, plan.faults, plan.flags) for plan in plans}) > 20
    assert {plan.nodes for plan in plans} == {1, 3, 5}
    for plan in plans:
        parse_faults(plan.faults)
        assert not plan.strict


def test_no_workload_waits_long_for_its_turn() -> None:
    plans = [drawn(seed, "reference", {"faults": "none"}, []) for seed in range(1000, 1078)]
    assert {plan.workload for plan in plans} == {*workloads(), MIXED}
    for plan in plans:
        assert {*taken(plan.workload, plan.clients, plan.seed)} == {*find(plan.workload)}


def test_every_severe_fault_really_comes_within_thirteen_seeds() -> None:
    for first in (0, 13, 6500):
        plans = [drawn(seed, "reference", {}, []) for seed in range(first, first + 13)]
        runs = [prepare(plan, Path()) for plan in plans]
        coming = {each.fault.name() for run in runs for each in run.faults.faults}
        assert coming >= {
            name for name in SEVERE if known_faults()[name].needs in runs[0].target.capabilities
        }
        assert sum(plan.faults == "none" for plan in plans) == 5


def test_sizes_and_faults_are_drawn_to_fit_what_was_asked_for() -> None:
    def plans(target: str, **given: object) -> list[Plan]:
        return [drawn(seed, target, given, []) for seed in range(24)]

    assert {plan.nodes for plan in plans("reference", faults="stale-leader")} == {3, 5}
    assert {plan.nodes for plan in plans("etcd:3.6.17,3.6.17,3.6.17,3.7.4")} <= {1, 3}
    for plan in plans("reference", nodes=1):
        assert plan.faults == "none" or {*plan.faults.split(",")} & {*SEVERE}


def test_what_was_asked_for_is_not_drawn() -> None:
    given = {"workload": "kv", "faults": "kill", "nodes": 5, "flags": ("--max-wals=2",), "strict": True}
    plans = [drawn(seed, "reference", given, settings_of(HELP_OF_3_7)) for seed in range(20)]
    for plan in plans:
        assert (plan.workload, plan.faults, plan.nodes, plan.flags[0]) == ("kv", "kill", 5, "--max-wals=2")
    assert {plan.strict for plan in plans} == {True, False}
    assert (
        drawn(7, "simulated", {"workload": "kv"}, []).command().startswith("gauntlet simulate --workload kv")
    )


def test_tls_and_assertions_are_drawn_where_members_can_have_them():
    def draws(target, **given):
        plans = [drawn(seed, target, {"faults": "none", **given}, []) for seed in range(30)]
        return {plan.tls for plan in plans}, {plan.env for plan in plans}

    assert draws("reference") == ({True, False}, {(), ("ETCD_VERIFY=all",)})
    assert draws("reference", tls=True, env=("A=1",)) == ({True}, {("A=1",), ("ETCD_VERIFY=all", "A=1")})
    assert draws("command:true {flags}")[0] == {False}
    assert draws("endpoints:127.0.0.1:1") == ({False}, {()})


def test_auto_compaction_is_drawn_unless_the_user_has_configured_it():
    settings = settings_of("--auto-compaction-retention '0'")

    def compacts(**given):
        plans = (drawn(seed, "reference", {"faults": "none", **given}, settings) for seed in range(40))
        return {plan.others_compact for plan in plans}

    assert compacts() == {True, False}
    assert compacts(flags=("--auto-compaction-mode=revision",)) == {False}
    assert compacts(env=("ETCD_AUTO_COMPACTION_RETENTION=0",)) == {False}


def test_the_command_of_a_drawn_run_says_all_of_it() -> None:
    plan = next(
        plan for seed in range(40) if (plan := drawn(seed, "reference", {}, settings_of(HELP_OF_3_7))).flags
    )
    assert f"--flag={plan.flags[0]}" in plan.command()
    assert Plan.from_json(plan.to_json()) == plan


def test_commands_that_a_package_offers_are_not_drawn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(known_faults(), "command", Command)
    assert not any("command" in drawn(seed, "endpoints:127.0.0.1:1", {}, []).faults for seed in range(40))


@pytest.mark.parametrize("draw", [drawn, for_episodes])
def test_a_retention_that_crashes_a_waiting_member_is_for_single_members_and_strict_runs(draw):
    settings = settings_of("--auto-compaction-retention '0'")
    plans = [draw(seed, "simulated:etcd:3.7.4", {"strict": True}, settings) for seed in range(80)]
    with_it = {(plan.nodes == 1, plan.strict) for plan in plans if plan.flags}
    assert with_it == {(True, False), (True, True), (False, True)}
