"""Faults by the names, and on the cluster sizes, of release 00ec67c."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest
from gauntlet.harness.faults import FAULTS, FaultPlan, Schedule, known_faults, make_plan, parse_faults
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.targets import PEER_NETWORK, TargetOptions, create_target
from gauntlet.harness.testing import Settings, run_once

MEMBERS = ["m1", "m2", "m3"]
ALIASES = ["isolate-leader", "kill-all", "comeback"]


def drawn(faults: str, size: int = 3) -> FaultPlan:
    return make_plan(parse_faults(faults), MEMBERS[:size], "7", 60.0)


@pytest.mark.parametrize(
    ("faults", "size"),
    [*((name, 3) for name in FAULTS), ("split,bridge", 3), ("split,kill-all", 3), ("cut,split", 2)],
)
def test_what_is_named_is_drawn(faults: str, size: int) -> None:
    assert {each.name for each in drawn(faults, size).faults} == set(faults.split(","))


def test_aliases_hit_the_members_that_they_name() -> None:
    assert all(each.params["members"] == ["leader"] for each in drawn("isolate-leader").faults)
    assert all(sorted(each.params["members"]) == MEMBERS for each in drawn("kill-all").faults)


def test_schedules_of_8aec900_stay() -> None:
    assert not known_faults().keys() & ALIASES
    assert drawn("all").refused.keys() == {"split", "bridge"}
    assert drawn("split,kill").phases == drawn("kill").phases


def test_a_written_plan_splits_three_members(tmp_path: Path) -> None:
    path = tmp_path / "plan.toml"
    path.write_text('[[phase]]\n[[phase.fault]]\nname = "split"\n')
    assert [each.name for each in read_plan(path, MEMBERS, "7", [PEER_NETWORK]).faults] == ["split"]


@pytest.mark.nightly
@pytest.mark.parametrize("name", [*ALIASES, "split", "bridge"])
def test_it_takes_effect(name: str, tmp_path: Path) -> None:
    given = {"faults": name, "workload": "register", "duration": 6, "clients": 6, "rate": 100, "seed": 1}
    result = run_once(Settings.of(given), tmp_path)
    result.check()
    assert f'"{name}"' in result.directory.faults_file.read_text()


def test_a_schedule_takes_a_target_and_a_leader(tmp_path: Path) -> None:
    async def carry_out() -> Schedule:
        async with create_target("simulated", TargetOptions(tmp_path)) as target:
            plan = make_plan([FAULTS["isolate-leader"]], target.member_names, "7", 1.0, target.capabilities)
            writer = SimpleNamespace(write=print, flush=print)
            schedule = Schedule(plan, target, writer, leader=lambda: "m2")
            now = asyncio.get_running_loop().time
            await schedule.run(SimpleNamespace(ns=lambda: int(now() * 1e9)))
            return schedule

    schedule = asyncio.run(carry_out())
    assert [record["words"] for record in schedule.records] == ["m2 isolated"]
    assert schedule.recovered_ns is not None
