"""Parses the values of --beside into background loads and activities, and runs those activities."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from functools import cache
from statistics import median
from typing import Final, NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.harness.bench.background_activities import ACTIVITIES, Activity
from gauntlet.harness.bench.background_fault import FaultActivity, as_activity
from gauntlet.harness.bench.loads import LOADS, Lists
from gauntlet.harness.bench.plan import BenchPlanError
from gauntlet.harness.bench.unmeasured_requests import concurrently
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.registry import known_faults, parse_faults
from gauntlet.workloads.workload import Workload
from porcupine.names import imported


class Companion(NamedTuple):
    """A load that runs beside the measured one, in processes of its own."""

    name: str
    load: str  # a built-in one, or a workload class
    callers: int = 0  # 0: it has the callers or the rate of the measured load
    limit: int = 0  # operations after which it ends; 0: it ends with the measured load
    about: str = ""


NAMED_LOADS: Final = {
    "lists": Companion("lists", Lists.name(), callers=1, about=Lists.about()),
    "writes": Companion(
        "writes", "put", 8, 12_000, "Another client makes up to 12,000 puts, eight at a time."
    ),
}


class Span(NamedTuple):
    """The label of a background activity, and the seconds from the end of the warm-up until it finished."""

    label: str
    seconds: float


class Progress(NamedTuple):
    spans: Sequence[Span] = ()
    seconds: float | None = None
    """The median duration of the slowest background activity, among those whose duration is reported."""


def _names_in(beside: str) -> list[str]:
    return list(dict.fromkeys(beside.split("+"))) if beside else []


def _is_load(name: str) -> bool:
    if ":" not in name:
        return name in LOADS or name in NAMED_LOADS
    try:
        return issubclass(imported("load or fault", name, object), Workload)
    except ValueError as error:
        raise BenchPlanError(str(error)) from error


@cache
def companions_of(beside: str) -> tuple[Companion, ...]:
    """Returns the background loads that a --beside value such as `range+compaction` names."""
    return tuple(
        NAMED_LOADS.get(name) or Companion(name, name) for name in _names_in(beside) if _is_load(name)
    )


@cache
def activities_of(beside: str) -> tuple[type[Activity], ...]:
    """Returns the background activities that a --beside value such as `watchers+compaction` names. An empty
    value names none.
    """
    found = []
    for name in _names_in(beside):
        if _is_load(name):
            continue
        if name in ACTIVITIES:
            found.append(ACTIVITIES[name])
        elif name in known_faults() or ":" in name:
            found.append(as_activity(parse_faults(name)[0]))
        else:
            names = [*ACTIVITIES, *NAMED_LOADS, *LOADS, *known_faults()]
            raise BenchPlanError(
                unknown("activity", name, names, "gauntlet bench --list", {"partition": "isolate"})
            )
    if sum(issubclass(activity, FaultActivity) for activity in found) > 1:
        raise BenchPlanError(f"--beside {beside}: a load runs beside one fault at a time")
    return tuple(found)


async def run_activities(
    activities: Sequence[Activity], seconds: float, is_disrupted: bool = False
) -> Progress:
    """Runs prepared background activities concurrently. Returns when all have ended and `seconds` have
    passed.

    If members are disrupted on purpose, by the caller or by a fault, an activity's error is recorded in its
    `remark`. Otherwise the error is raised.
    """
    is_disrupted = is_disrupted or any(isinstance(activity, FaultActivity) for activity in activities)
    began = time.monotonic()
    spans, usual_durations = [], []

    async def run(activity: Activity) -> None:
        durations: list[float] = []
        try:
            while not durations or (activity.repeats and time.monotonic() < began + seconds):
                start = time.monotonic()
                await activity.run()
                durations.append(time.monotonic() - start)
        except (RpcError, TimeoutError) as error:
            if not is_disrupted or isinstance(activity, FaultActivity):
                raise
            activity.remark = f"{activity.name()} broke off ({str(error) or 'no response in time'})"
        spans.append(Span(activity.label, round(time.monotonic() - began, 3)))
        if activity.is_timed and durations:
            usual_durations.append(median(durations))

    await concurrently(map(run, activities))
    await asyncio.sleep(began + seconds - time.monotonic())
    return Progress(sorted(spans), max(usual_durations, default=None))
