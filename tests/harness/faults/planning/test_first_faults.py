"""Every default run on a cluster of ours has a snapshot, a crash of a follower, a partition of the leader,
and a quorum without power."""

from collections import Counter
from dataclasses import astuple
from pathlib import Path

import pytest
from gauntlet.harness.cli import call as gauntlet
from gauntlet.harness.engine.planning.fault_choice import choose, owed_faults
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults import FaultContext, Schedule, make_plan, parse_faults
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from porcupine.search import Verdict

DECISIVE = ["snapshot-recovery", "power", "isolate", "power"]
SIMULATED = Plan(target="simulated")


def schedules(plan, seeds=range(30)):
    target = prepare(plan, Path()).target
    return [choose(plan.changed({"seed": seed}), target)[1] for seed in seeds]


def first_faults(schedule):
    return [phase.faults[0].name for phase in schedule.phases if phase.faults]


@pytest.mark.parametrize("duration", [10.0, 20.0, 60.0])
@pytest.mark.parametrize("nodes", [3, 5])
def test_they_come_first(duration, nodes):
    for schedule in schedules(SIMULATED.changed({"duration": duration, "nodes": nodes})):
        assert first_faults(schedule)[:4] == DECISIVE
        snapshot, crash, partition = (phase.faults[0].params["members"] for phase in schedule.phases[:3])
        assert snapshot == crash[:1]
        assert partition == ["leader"]
        (second,) = schedule.phases[3].faults
        assert sorted([len(set(crash)), len(set(second.params["members"]))]) == [1, nodes]
        ids = [*(fault.id for fault in schedule.faults if fault is not second), second.id]
        assert ids == [f"f{n + 1}" for n in range(len(ids))]
        of_the_leader, of_a_follower, *companions = schedule.phases[2].faults
        assert of_a_follower.params["members"] == snapshot
        assert of_a_follower.start < of_the_leader.start < of_a_follower.end < 1
        companions += schedule.phases[1].faults[1:]
        assert {fault.fault.kind for fault in companions} <= {"client", "admin"}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"left_out": "power"}, ["snapshot-recovery", "kill", "isolate"]),
        ({"nodes": 1}, ["power"]),
        ({"faults": "all,disaster"}, DECISIVE),
    ],
)
def test_a_cluster_gets_those_that_it_allows(changes, expected):
    for schedule in schedules(SIMULATED.changed(changes), range(5)):
        assert first_faults(schedule)[: len(expected)] == expected == list(schedule.decisive)


def test_every_other_fault_still_gets_its_share():
    drawn = schedules(SIMULATED, range(300))
    runs = Counter(name for schedule in drawn for name in {fault.name for fault in schedule.faults})
    usable = {kind.name() for kind in parse_faults("all")} - drawn[0].refused.keys()
    assert min(runs[name] for name in usable) >= 15


@pytest.mark.parametrize("changes", [{"faults": "process,peer"}, {"duration": 9.0}])
def test_other_runs_keep_their_schedules(changes):
    plan = SIMULATED.changed(changes)
    target = prepare(plan, Path()).target
    for seed, schedule in enumerate(schedules(plan, range(5))):
        kinds = parse_faults(plan.faults)
        drawn = make_plan(kinds, target.member_names, str(seed), plan.duration, target.capabilities)
        for_a_failover = f"f{len(drawn.faults) + 1}"
        kept = [astuple(fault) for fault in schedule.faults if fault.id != for_a_failover]
        assert kept == list(map(astuple, drawn.faults))


def test_a_slow_machine_does_not_leave_them_out_of_a_run_of_the_default_length():
    for duration, owed in ((20.0, DECISIVE), (10.0, [])):
        plan = SIMULATED.changed({"duration": duration})
        assert owed_faults(plan, prepare(plan, Path()).faults) == owed


def test_both_losses_of_power_take_place_when_the_time_is_up():
    plan = SIMULATED.changed({"faults": "all,power"})
    prepared = prepare(plan, Path())
    faults = prepared.faults
    schedule = Schedule(faults, FaultContext(prepared.target), None)
    schedule.owed = owed_faults(plan, faults)
    turns = []
    for _ in range(3):
        schedule.records = [{"name": name, "evidence": {"took_effect": True}} for name in ("isolate", *turns)]
        turns += [fault.name for fault in schedule._in_time(faults.phases[3], 0.0).faults]
    assert turns == ["power"] * 2


@pytest.mark.integration
@pytest.mark.parametrize("mutant", ["", "missing-sync", "stale-reads"])
def test_they_take_effect_and_find_the_mutants_that_need_them(mutant, tmp_path):
    plan = SIMULATED.changed({"mutant": mutant, "seed": 1, "duration": 10.0, "rate": 60.0, "workload": "kv"})
    outcome = attempt(plan, tmp_path / "run")
    assert outcome.verdict is (Verdict.INVALID if mutant else Verdict.VALID)
    if not mutant:
        faults = RunDirectory(tmp_path / "run").faults()
        assert {fault["name"] for fault in faults if fault["evidence"]["took_effect"]} >= set(DECISIVE)


@pytest.mark.nightly
@pytest.mark.needs("strace")
@pytest.mark.parametrize("seed", [101, 1])
def test_the_quorums_loss_of_power_finds_a_missing_sync_in_real_processes(seed, tmp_path):
    plan = Plan(mutant="missing-sync", seed=seed, duration=10.0, rate=60.0, workload="register")
    first = (phase.faults[0] for phase in prepare(plan, Path()).faults.phases[:4])
    (quorum,) = (fault for fault in first if len(fault.params["members"]) == 3)
    assert attempt(plan.changed({"only": quorum.id}), tmp_path / "run").verdict is Verdict.INVALID
    (record,) = RunDirectory(tmp_path / "run").faults()
    assert not [fate for fate in ("kept", "cut", "torn") if fate in record["evidence"]["proof"]]


TWO_ISOLATIONS = """
[[phase]]
fault = [
    { name = "isolate", members = ["m1"], seconds = 0.4 },
    { name = "isolate", members = ["m2"], seconds = 0.4, start = 0.2 },
]
"""


def test_an_isolation_is_proven_by_links_that_an_earlier_one_has_left_open(tmp_path):
    (tmp_path / "plan.toml").write_text(TWO_ISOLATIONS)
    options = ["--workload=register", "--rate=20", "--duration=2", "--seed=1", f"--out={tmp_path / 'run'}"]
    assert gauntlet(["run", "--target=simulated", f"--plan={tmp_path / 'plan.toml'}", *options]) == 0
    assert [fault["evidence"]["took_effect"] for fault in RunDirectory(tmp_path / "run").faults()] == [
        True
    ] * 2
