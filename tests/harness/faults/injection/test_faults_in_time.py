"""A punctual schedule begins no fault that cannot end within the plan's duration."""

import asyncio
from types import SimpleNamespace

import pytest
from gauntlet.harness.engine.planning.fault_choice import is_punctual
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults import FaultContext, FaultPlan, Phase, PlannedFault, Schedule
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.kinds.process import Restart, Upgrade
from gauntlet.harness.faults.planning.plan_generator import overhead_of
from gauntlet.harness.plan import Plan
from gauntlet.simulation.net import Conditions, Network
from gauntlet.simulation.running_loop import VirtualTime
from gauntlet.simulation.world import World


class Quick(Fault):
    """Does nothing."""

    kind, needs = "admin", "process"

    async def start(self):
        await asyncio.sleep(self.params.get("takes", 0))

    async def took_effect(self):
        return self.params.get("works", True)

    async def heal(self):
        pass

    def words(self):
        return self.name()


class Slow(Quick):
    """Is known to take long."""

    overhead = 10.0


def carried_out(*phases, **settings):
    """The IDs of the faults that began, and when the schedule ended. A phase is quiet, kind and params."""
    planned = (
        Phase(quiet, (PlannedFault(f"f{number}", kind, 0.0, 2.0, params),))
        for number, (quiet, kind, params) in enumerate(phases, 1)
    )
    return carry_out(FaultPlan((*planned, Phase(3.0)), duration=20.0), **settings)


def carry_out(plan, **settings):
    target = SimpleNamespace(has_links=False, programs=(), wait_healthy=lambda _: asyncio.sleep(0))
    lines = SimpleNamespace(write=lambda _: None, flush=lambda: None)

    async def run():
        world = World(1)
        VirtualTime(world, Network(world, Conditions()).add_machine("client", "10.0.1.1")).begin()
        schedule = Schedule(plan, FaultContext(target), lines)
        vars(schedule).update({"punctual": True, **settings})
        await schedule.run(clock := RunClock(asyncio.get_running_loop().time))
        return [record["id"] for record in schedule.records], pytest.approx(clock.seconds(), abs=0.01)

    return asyncio.run(run())


ON_TIME, LATE = (1, Quick, {}), (1, Quick, {"takes": 11})


def test_a_schedule_that_is_on_time_loses_nothing():
    assert carried_out(*[ON_TIME] * 5) == (["f1", "f2", "f3", "f4", "f5"], 18)


def test_after_a_slow_fault_the_rest_that_does_not_fit_is_left_out():
    assert carried_out(LATE, *[ON_TIME] * 4) == (["f1", "f2"], 20)
    assert carried_out(LATE, *[ON_TIME] * 4, punctual=False) == (["f1", "f2", "f3", "f4", "f5"], 27.5)


def test_a_fault_with_a_large_overhead_gives_way_to_the_next_unless_it_is_owed():
    phases = (ON_TIME, ON_TIME, (1, Slow, {}), (1, Slow, {}), ON_TIME)
    assert carried_out(*phases)[0] == ["f1", "f2", "f5"]
    assert carried_out(*phases, owed=["slow"])[0] == ["f1", "f2", "f3", "f5"]


def test_a_restart_has_its_overhead_for_each_member_and_an_upgrade_once():
    def overhead(kind, *members):
        return overhead_of(PlannedFault("f1", kind, 0.0, 1.0, {"members": members, "rolling": False}))

    assert overhead(Restart, "m1", "m2", "m3") == 3 * overhead(Restart, "leader") == 3 * Restart.overhead
    assert overhead(Upgrade, "m1", "m2", "m3") == Restart.overhead


def test_faults_go_on_until_one_has_taken_effect():
    assert carried_out((1, Quick, {"takes": 25, "works": False}), ON_TIME, ON_TIME)[0] == ["f1", "f2"]


def test_the_quiet_stretch_gives_way_where_the_load_is_to_end_under_a_fault():
    phases = (*[ON_TIME] * 4, (6, Quick, {}))
    assert carried_out(*phases)[0] == ["f1", "f2", "f3", "f4"]
    assert carried_out(*phases, ends_with_a_fault=True) == (["f1", "f2", "f3", "f4", "f5"], 20)


def test_what_repeats_or_shrinks_a_run_keeps_all_its_faults():
    assert is_punctual(Plan(target="reference"))
    assert not is_punctual(Plan(target="reference", only="f1,f9"))
    assert not is_punctual(Plan(target="simulated"))


@pytest.mark.parametrize(("named", "ids"), [((), ["f1", "f2"]), (("quick", "slow"), ["f1", "f2", "f1b"])])
def test_a_named_fault_that_was_covered_comes_again_under_load(named, ids):
    covered = PlannedFault("f1", Quick, 0.5, 1.0, {"works": False})
    plan = FaultPlan((Phase(1, (covered, PlannedFault("f2", Slow, 0.0, 2.0, {}))), Phase(1)), named=named)
    ended_the_load = []
    assert carry_out(plan, before_last_heal=lambda: ended_the_load.append(True))[0] == ids
    assert bool(ended_the_load) == (not named)
    assert carry_out(FaultPlan((Phase(1, (covered,)), Phase(1)), named=named))[0] == ["f1"]
