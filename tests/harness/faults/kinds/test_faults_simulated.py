"""Every fault on a cluster in simulated time: it takes effect, it is healed, and the cluster serves again."""

from __future__ import annotations

import asyncio
import errno
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest
from gauntlet.harness.faults import FaultPlan, Phase, PlannedFault, known_faults
from gauntlet.harness.targets import TargetOptions
from gauntlet.simulation.options import Options
from gauntlet.simulation.target import SimulatedMember, SimulatedTarget

MEMBERS = ["m1", "m2", "m3", "m4"]
# Small segments, rare heartbeats and commits, and packets that arrive together save CPU.
CHEAP = Options(segment_bytes=1 << 20, heartbeat_ms=200, commit_ms=2000, grid_ms=5)


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["recovery", "network", "client", "process", "machine", "admin"])
@pytest.mark.parametrize(
    ("machines", "quiet", "seconds"),
    [
        pytest.param(CHEAP, 0.2, 0.4, id="brief"),
        pytest.param(Options(), 0.5, 1.0, id="long", marks=pytest.mark.nightly),
    ],
)
def test_every_fault_takes_effect_and_is_healed(
    kind: str, machines: Options, quiet: float, seconds: float, lines: Any, carried_out: Any
) -> None:
    options = TargetOptions(directory=Path(), nodes=len(MEMBERS), spares=2 * (kind == "admin"), seed=1)
    short_log = replace(machines, snapshot_count=10, catch_up_entries=5)
    cluster = SimulatedTarget("simulated", options, short_log, keep=False)
    faults = [
        fault
        for fault in known_faults().values()
        if fault.kind == kind and fault.refusal(cluster.capabilities, MEMBERS) is None
    ]
    phases = []
    for number, fault in enumerate(faults):
        end = 1.0 if fault.name() == "bandwidth" else seconds  # it measures the traffic first
        planned = PlannedFault(f"f{number}", fault, 0.0, end, fault.draw(Random(number), MEMBERS))
        phases.append(Phase(quiet, (planned,)))

    async def main() -> None:
        async with cluster as target:
            await carried_out(FaultPlan(tuple(phases)), target, lines)

    asyncio.run(main())
    for fault, record in zip(faults, lines.lines, strict=True):
        assert record["evidence"]["applied"], record
        assert record["evidence"]["took_effect"], record
        assert record["evidence"]["proof"]
        assert record["start_ns"] < record["end_ns"] <= record["served_ns"]
        assert (record["name"], record["about"]) == (fault.name(), fault.about())
        stood_still = record["name"] in ("pause", "stale-leader") or record["params"].get("by") == "pause"
        assert bool(record["paused"]) == stood_still
        for trait in ("only_holds", "keeps_leader", "noticeable"):
            assert record[trait] == getattr(fault, trait)
        assert not (record["restarts"] and stood_still)
        assert record["restarts"] or record["name"] not in ("kill", "restart", "power", "stale-candidate")
        assert "m" in record["words"]
        assert len(record["words"]) < 60


def test_a_write_that_is_refused_as_the_disk_is_mended_is_no_death(
    lines: Any, carried_out: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever had a write refused is ended by the fault, and not a moment later by itself."""
    mend, break_disk = SimulatedMember.mend_disk, SimulatedMember.break_disk

    async def not_yet(member: SimulatedMember, error: int) -> None:
        member.process.excused = True

    async def at_last(member: SimulatedMember) -> bool:
        await break_disk(member, errno.EIO)
        member.simulated.files.refused += 1
        return await mend(member)

    monkeypatch.setattr(SimulatedMember, "break_disk", not_yet)
    monkeypatch.setattr(SimulatedMember, "mend_disk", at_last)
    cluster = SimulatedTarget("simulated", TargetOptions(directory=Path(), seed=1), CHEAP, keep=False)
    fault = PlannedFault("f1", known_faults()["failing-disk"], 0.0, 1.0, {"members": ["m1"], "error": "EIO"})

    async def main() -> None:
        async with cluster as target:
            before = target.members["m1"].pid
            await carried_out(FaultPlan((Phase(0.5, (fault,)),)), target, lines)
            assert target.members["m1"].pid != before

    asyncio.run(main())


@pytest.mark.parametrize("delay", [0.0, 3.0, 8.0])
def test_stale_candidate_lasts_until_the_election_however_slow_the_restart(
    delay: float, lines: Any, carried_out: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    restart, leaders = SimulatedMember.restart, []

    async def slowly(member: SimulatedMember) -> None:
        await asyncio.sleep(delay)
        await restart(member)

    class Observed(known_faults()["stale-candidate"]):
        async def heal(self) -> None:
            leaders.append((self.context.leader(), self.members[2]))
            await super().heal()

    monkeypatch.setattr(SimulatedMember, "restart", slowly)
    cluster = SimulatedTarget("simulated", TargetOptions(directory=Path(), seed=1), CHEAP, keep=False)
    fault = PlannedFault("f1", Observed, 0.0, 4.5, Observed.draw(Random(1), MEMBERS[:3]))

    async def main() -> None:
        async with cluster as target:
            await carried_out(FaultPlan((Phase(0.5, (fault,)),)), target, lines)

    asyncio.run(main())
    [(leader, restarted)] = leaders
    assert leader == restarted


def test_which_faults_excuse_no_deposed_leader_and_no_damage() -> None:
    keeping = {name for name, kind in known_faults().items() if kind.keeps_leader}
    assert keeping == {"stalled-database", "compact", "defragment", "no-space", "switch-auth"}
    assert {name for name, kind in known_faults().items() if kind.noticeable} == {"torn-file"}


def test_which_faults_leave_members_their_processes_and_files() -> None:
    """They excuse neither a corrupt store nor a term that goes back."""
    holding = {name for name, kind in known_faults().items() if kind.only_holds}
    assert holding == {
        *("pause", "sleep-at", "stalled-disk", "stalled-database", "slow-disk"),
        *("unread-log", "clock", "crowd"),
        *("compact", "defragment", "move-leader", "no-space", "grow", "switch-auth"),
    }
