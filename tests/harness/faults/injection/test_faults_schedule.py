"""The schedule, mostly on a target that is only endpoints: client faults, records, and that all is healed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.faults import FaultContext, FaultPlan, Phase, PlannedFault, Schedule, known_faults
from gauntlet.harness.targets import Target, TargetError, TargetOptions, create_target
from gauntlet.harness.toxiproxy.client import ToxiproxyRefused
from gauntlet.simulation.options import Options
from gauntlet.simulation.target import SimulatedTarget

Run = Callable[[Coroutine[Any, Any, None]], None]
Healthy = Callable[[int], AbstractAsyncContextManager[list[str]]]


@asynccontextmanager
async def endpoints(healthy: Healthy, folder: Path) -> AsyncIterator[Target]:
    async with healthy(2) as addresses:
        options = TargetOptions(directory=folder, toxiproxy="embedded")
        async with create_target("endpoints:" + ",".join(addresses), options) as target:
            yield target


Planned = tuple[str, float, float, dict[str, Any]]


def phases(*phases: tuple[Planned, ...]) -> FaultPlan:
    kinds, numbers = known_faults(), count(1)
    return FaultPlan(
        tuple(
            Phase(
                0.0,
                tuple(PlannedFault(f"f{next(numbers)}", kinds[name], a, b, c) for name, a, b, c in faults),
            )
            for faults in phases
        )
    )


def plan(*faults: Planned) -> FaultPlan:
    return phases(faults)


EVERY_CLIENT_FAULT = phases(
    (
        ("client-cut", 0.0, 0.4, {"members": ["m1"]}),
        ("client-latency", 0.1, 0.5, {"members": ["m2"], "latency_ms": 200, "jitter_ms": 10}),
    ),
    (
        ("client-mute", 0.0, 0.3, {"members": ["m1"], "lost": "requests"}),
        ("client-mute", 0.0, 0.3, {"members": ["m2"], "lost": "answers"}),
    ),
    (
        ("client-bandwidth", 0.0, 0.3, {"members": ["m1"], "rate_kb_s": 1}),
        ("client-reset", 0.0, 0.4, {"members": ["m2"], "every_seconds": 0.1}),
    ),
)


@pytest.mark.integration
def test_faults_bite_are_recorded_and_healed(
    run: Run, clock: Any, lines: Any, healthy: Healthy, tmp_path: Path
) -> None:
    async def main() -> None:
        async with endpoints(healthy, tmp_path) as target:
            schedule = Schedule(EVERY_CLIENT_FAULT, FaultContext(target), lines, recovery=5.0)
            await schedule.run(clock)
            assert schedule.active == []
            assert schedule.records == lines.lines
            assert await target.links.unclean() == []

    run(main())
    assert sorted(record["id"] for record in lines.lines) == ["f1", "f2", "f3", "f4", "f5", "f6"]
    for record in lines.lines:
        assert record["evidence"]["applied"] is True, record
        assert record["evidence"]["took_effect"] is True, str(record)
        assert record["served_ns"] >= record["end_ns"]
        planned = next(fault for fault in EVERY_CLIENT_FAULT.faults if fault.id == record["id"])
        assert record["start_ns"] >= planned.start * 1e9
        assert record["end_ns"] >= planned.end * 1e9
        assert record["targets"] == [f"client>{planned.params['members'][0]}"]
    cut = next(record for record in lines.lines if record["name"] == "client-cut")
    assert "refused" in cut["evidence"]["proof"]
    assert cut["words"] == "clients of m1 cut off"


def simulated(planned: FaultPlan, lines: Any, carried_out: Any) -> dict[str, bool]:
    """Whether each fault took effect, in a time that no other program can stretch."""
    cluster = SimulatedTarget("simulated", TargetOptions(directory=Path(), seed=1), Options(), keep=False)

    async def main() -> None:
        async with cluster as target:
            await carried_out(planned, target, lines)

    asyncio.run(main())
    assert all(record["evidence"]["applied"] for record in lines.lines)
    return {record["name"]: record["evidence"]["took_effect"] for record in lines.lines}


def test_overlapping_faults_on_one_link(lines: Any, carried_out: Any) -> None:
    """The second outlives the first on the same link, and is all that is felt of the two."""
    together = plan(
        ("client-latency", 0.0, 1.0, {"members": ["m1"], "latency_ms": 100, "jitter_ms": 0}),
        ("client-cut", 2.0, 6.0, {"members": ["m1"]}),
        ("client-mute", 3.0, 4.0, {"members": ["m1"], "lost": "answers"}),
    )
    effects = simulated(together, lines, carried_out)
    assert effects == {"client-latency": True, "client-cut": True, "client-mute": False}


@pytest.mark.parametrize(
    ("name", "params"),
    [
        ("client-latency", {"members": ["m1"], "latency_ms": 0, "jitter_ms": 0}),
        ("client-bandwidth", {"members": ["m1"], "rate_kb_s": 1_000_000}),
    ],
)
def test_a_limit_that_nobody_feels_takes_no_effect(
    lines: Any, carried_out: Any, name: str, params: dict[str, Any]
) -> None:
    assert simulated(plan((name, 0.0, 0.0, params)), lines, carried_out) == {name: False}


@pytest.mark.integration
def test_a_cancelled_schedule_heals_and_records(
    run: Run, clock: Any, lines: Any, healthy: Healthy, tmp_path: Path
) -> None:
    forever = plan(
        ("client-cut", 0.0, 60.0, {"members": ["m1"]}),
        ("client-reset", 0.0, 60.0, {"members": ["m2"], "every_seconds": 0.05}),
        ("client-cut", 50.0, 60.0, {"members": ["m2"]}),
    )

    async def main() -> None:
        async with endpoints(healthy, tmp_path) as target:
            schedule = Schedule(forever, FaultContext(target), lines)
            task = asyncio.create_task(schedule.run(clock))
            while (await target.links.probe(target.links.client("m1")))["result"] != "refused":
                assert not task.done()
            assert schedule.active
            task.cancel()
            await asyncio.sleep(0)
            task.cancel()  # an impatient user
            with pytest.raises(asyncio.CancelledError):
                await task
            assert schedule.active == []
            assert await target.links.unclean() == []

    run(main())
    assert sorted(record["id"] for record in lines.lines) == ["f1", "f2"]
    assert all(record["evidence"]["cut short"] for record in lines.lines)


@pytest.mark.integration
def test_what_the_moment_does_not_allow_is_refused_with_the_reason(
    run: Run, clock: Any, lines: Any, healthy: Healthy, tmp_path: Path
) -> None:
    async def main() -> None:
        async with endpoints(healthy, tmp_path) as target:
            leaderless = plan(("client-cut", 0.0, 0.2, {"members": ["leader"]}))
            await Schedule(leaderless, FaultContext(target), lines).run(clock)

    run(main())
    (record,) = lines.lines
    assert record["start_ns"] == record["end_ns"]
    assert record["evidence"]["applied"] is False
    assert record["evidence"]["refused"] == "there is no leader"


@pytest.mark.integration
def test_a_failing_server_fails_the_run_and_the_rest_is_healed(
    run: Run, clock: Any, lines: Any, healthy: Healthy, tmp_path: Path
) -> None:
    async def main() -> None:
        async with endpoints(healthy, tmp_path) as target:
            schedule = Schedule(
                plan(
                    ("client-cut", 0.0, 60.0, {"members": ["m2"]}),
                    ("client-latency", 0.2, 60.0, {"members": ["m1"], "latency_ms": 5, "jitter_ms": 0}),
                ),
                FaultContext(target),
                lines,
            )
            api = target.links._api
            # Somebody's toxic is in the way of ours.
            await asyncio.to_thread(
                api.add_toxic, "client-m1", "noop", name="f2-latency-upstream", stream="upstream"
            )
            with pytest.raises(ToxiproxyRefused, match="already exists"):
                await schedule.run(clock)
            assert (await target.links.state(target.links.client("m2"))).enabled

    run(main())
    assert {record["id"] for record in lines.lines} == {"f1", "f2"}
    assert any("already exists" in record["evidence"].get("error", "") for record in lines.lines)


@pytest.mark.integration
def test_a_cluster_that_stays_ill_fails_the_run(
    run: Run, clock: Any, lines: Any, healthy: Healthy, tmp_path: Path
) -> None:
    async def main() -> None:
        async with endpoints(healthy, tmp_path) as target:
            # Not the schedule's doing, so not the schedule's to heal.
            await asyncio.to_thread(target.links._api.disable, "client-m1")
            nothing = ("client-latency", 0.0, 0.0, {"members": ["m2"], "latency_ms": 0, "jitter_ms": 0})
            schedule = Schedule(plan(nothing), FaultContext(target), lines)
            with pytest.raises(TargetError, match="client-m1 is disabled"):
                await schedule.run(clock)

    run(main())
