"""Every fault on a cluster in simulated time: it takes effect, it is healed, and the cluster serves again."""

from __future__ import annotations

import asyncio
import errno
import re
from collections import defaultdict
from pathlib import Path
from random import Random
from typing import Any

import pytest
from gauntlet.harness.faults import FaultPlan, Phase, PlannedFault, known_faults
from gauntlet.harness.targets import Target, TargetOptions
from gauntlet.harness.targets.links import PEER
from gauntlet.harness.tasks import ended
from gauntlet.simulation.options import Options
from gauntlet.simulation.target import SimulatedMember, SimulatedTarget

MEMBERS = ["m1", "m2", "m3", "m4"]
NAMES = re.compile(r"m\d|f\d+")
SHORT_LOG = Options(snapshot_count=10, catch_up_entries=5)


@pytest.mark.parametrize("kind", ["recovery", "network", "client", "process", "machine"])
def test_every_fault_takes_effect_and_is_healed(kind: str, lines: Any, carried_out: Any) -> None:
    options = TargetOptions(directory=Path(), nodes=len(MEMBERS), seed=1)
    cluster = SimulatedTarget("simulated", options, SHORT_LOG, keep=False)
    faults = [
        fault
        for fault in known_faults().values()
        if fault.kind == kind and fault.refusal(cluster.capabilities, MEMBERS) is None
    ]
    phases = [
        Phase(0.5, (PlannedFault(f"f{number}", fault, 0.0, 1.0, fault.draw(Random(number), MEMBERS)),))
        for number, fault in enumerate(faults)
    ]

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
        assert record["only_holds"] == fault.only_holds
        assert "m" in record["words"]
        assert len(record["words"]) < 60


async def observe(target: Target, seen: list[object]) -> None:
    """What Toxiproxy, the members and an idle connection through each link show, whenever that changes, and
    without who is hit."""
    members = list(target.members.values())
    pids, disks = [each.pid for each in members], [each.disk_counts() for each in members]
    links = [*target.links.all(PEER), *map(target.links.client, target.members)]
    idle = [await asyncio.open_connection(*link.listen) for link in links]
    ends = [asyncio.create_task(reader.read()) for reader, _ in idle]
    try:
        while True:
            states = [
                (
                    *(member.pid is None, member.pid != pid, member.paused),
                    member.disk_counts().refused > disk.refused,
                    member.disk_counts().slowed > disk.slowed,
                )
                for member, pid, disk in zip(members, pids, disks, strict=True)
            ]
            broken = [link.name for link, end in zip(links, ends, strict=True) if end.done()]
            now = (
                sorted(NAMES.sub("", each) for each in (*await target.links.unclean(), *broken)),
                sorted(states),
            )
            if seen[-1:] != [now]:
                seen.append(now)
            await asyncio.sleep(0.02)
    finally:
        for _, writer in idle:
            writer.close()
        await asyncio.gather(*ends, return_exceptions=True)


def test_on_three_members_no_fault_does_what_another_does(lines: Any, carried_out: Any) -> None:
    cluster = SimulatedTarget("simulated", TargetOptions(directory=Path(), seed=1), SHORT_LOG, keep=False)
    doing = defaultdict(set)

    async def main() -> None:
        async with cluster as target:
            members = list(target.members)
            for name, fault in known_faults().items():
                if fault.refusal(target.capabilities, members) is None:
                    seen: list[object] = []
                    observer = asyncio.create_task(observe(target, seen))
                    planned = PlannedFault("f1", fault, 0.0, 3.5, fault.draw(Random(name), members))
                    await carried_out(FaultPlan((Phase(0.5, (planned,)),)), target, lines)
                    await ended(observer)
                    doing[str(seen)].add(name)

    asyncio.run(main())
    # These differ within a member, in its files or its clock, which is what each one's proof is about.
    ending = {"kill", "restart", "power", "bit-flip", "lost-disk", "snapshot-recovery"}
    alike = [names for names in doing.values() if len(names) > 1]
    assert [names for names in alike if not (names <= ending or names == {"clock", "no-space"})] == []
    assert len(doing) > 20


def test_a_write_that_is_refused_as_the_disk_is_mended_is_no_death(
    lines: Any, carried_out: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever had a write refused is ended by the fault, and not a moment later by itself."""
    mend, break_disk = SimulatedMember.mend_disk, SimulatedMember.break_disk

    async def not_yet(member: SimulatedMember, error: int) -> None:
        member.excused = True

    async def at_last(member: SimulatedMember) -> bool:
        await break_disk(member, errno.EIO)
        member.process.files.refused += 1
        return await mend(member)

    monkeypatch.setattr(SimulatedMember, "break_disk", not_yet)
    monkeypatch.setattr(SimulatedMember, "mend_disk", at_last)
    cluster = SimulatedTarget("simulated", TargetOptions(directory=Path(), seed=1), Options(), keep=False)
    fault = PlannedFault("f1", known_faults()["failing-disk"], 0.0, 1.0, {"members": ["m1"], "error": "EIO"})

    async def main() -> None:
        async with cluster as target:
            before = target.members["m1"].pid
            await carried_out(FaultPlan((Phase(0.5, (fault,)),)), target, lines)
            assert target.members["m1"].pid != before

    asyncio.run(main())


def test_which_faults_leave_members_their_processes_and_files() -> None:
    """They excuse neither a corrupt store nor a term that goes back."""
    holding = {name for name, kind in known_faults().items() if kind.only_holds}
    assert holding == {
        *("pause", "sleep-at", "stalled-disk", "stalled-database", "slow-disk"),
        *("unread-log", "clock", "crowd"),
    }
