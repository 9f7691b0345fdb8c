"""Runs the rounds of a benchmark: each load on every target in turn, each time on a new cluster with the same
keys.

Where they can, the targets run at the same time and take short turns (alternating_turns.py). Otherwise, or
where that turns out to distort the comparison, each is alone on the machine for one long turn. The order is
reversed from round to round. After the planned rounds, the cells that are undecided get more, while the time
budget lasts. Members and clients talk directly; Toxiproxy stands between them only for a delay or a fault.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from gauntlet.harness.bench.alternating_turns import distortion
from gauntlet.harness.bench.background_loads_option import activities_of
from gauntlet.harness.bench.baseline import had_long_turns, suspended
from gauntlet.harness.bench.conclusion import undecided
from gauntlet.harness.bench.legacy_alternation import alternating, turn_seconds
from gauntlet.harness.bench.load_generator_pool import WARM_UP, BenchError, Generators
from gauntlet.harness.bench.measure_one_target import Visit
from gauntlet.harness.bench.plan import LONG, SHORT, BenchPlan, split_target
from gauntlet.harness.bench.preloaded_keys import fill_mib
from gauntlet.harness.bench.prepare_cluster import Say, provide_for
from gauntlet.harness.bench.resource_meter import busy_share, fdatasync_ms
from gauntlet.harness.bench.results import Results, Sample
from gauntlet.harness.bench.setting_combinations import (
    Cell,
    Part,
    members,
    parts_of,
    varied,
    version_of,
)
from gauntlet.harness.bench.unmeasured_requests import concurrently
from gauntlet.harness.confinement.storage_quota_budget import affordable
from gauntlet.harness.records.harness_versions import commit, versions
from gauntlet.harness.settings.external_limits import MIB, in_mib
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.targets.local.etcd_proxies import LEASING
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.text.target_names import for_people
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.machine_load import machine, require_posix

# What a plan takes beside its measurements, in seconds.
START_SECONDS, CELL_SECONDS = 2.0, 0.4


class Comparison:
    """Runs all rounds of a benchmark plan on its targets and collects the results. An instance is used only
    once.
    """

    def __init__(
        self,
        plan: BenchPlan,
        directory: Path,
        say: Say,
        undecided: Callable[[Results], set[Cell]] = undecided,
        required: Collection[Cell] = (),
        baseline: Results | None = None,
        progress: Say = lambda _status: None,
    ) -> None:
        """Prepares a benchmark without starting any cluster.

        - `directory`: where the members keep their data while they run.
        - `say`: receives the messages that should stay on the screen.
        - `undecided`: returns the configurations that need further rounds.
        - `required`: fixed-rate configurations that `--rates auto` measures even if it would not reach them.
        - `baseline`: saved results whose measuring method is to be repeated.
        - `progress`: receives transient status messages.
        """
        require_posix()
        self._plan = plan
        self._directory = directory
        self._say = say
        self._progress = progress
        self._undecided = undecided
        self._required = required
        self._about: dict[str, Any] = {}
        self._samples: list[Sample] = []
        self._versions: dict[str, str] = {}
        self._sizes: dict[str, int] = {}  # the members of each running cluster, once it was examined
        self._failures: list[str] = []
        self._caveats: list[str] = []
        self._parts = parts_of(plan)
        self._alternates = plan.alternates
        self._suspends = baseline is not None and suspended(baseline) and not plan.delay
        self._long_parts = {  # those that take long turns although others alternate
            part
            for part in self._parts
            if baseline is not None and plan.turns != SHORT and had_long_turns(baseline, part.cell())
        }
        self._distorted_parts: set[Part] = set()  # by --turns short
        self._took: dict[Part, float] = {}  # seconds, the last time

    async def run(self) -> Results:
        plan, begin, now = self._plan, machine(), asyncio.get_running_loop().time
        await self._check_targets()
        planned = minutes(plan)
        may_add_rounds = len(plan.targets) > 1 or self._undecided is not undecided
        most = plan.budget(60 * planned) / 60 if may_add_rounds else 0.0
        further = f", or up to {most:.1f} if the rounds are noisy" if most > planned else ""
        self._say(f"this takes about {planned:.1f} minutes{further}")
        if any(activities_of(part.beside) for part in self._parts):
            self._say("an activity adds the time for its preparation, and may outlast --seconds")
        self._plans = {name: await _within_room(plan, target) for name, target in plan.names.items()}
        busy = await asyncio.to_thread(busy_share)
        disk = await asyncio.to_thread(fdatasync_ms, self._directory)
        self._about = {
            "command": plan.command(),
            "versions": {**versions(), "commit": commit()},
            "machine": {"begin": begin, "fdatasync_ms": round(disk, 3), "busy": round(busy, 2)},
            "rounds": plan.rounds,
            "seconds": plan.seconds,
            "turns": LONG,  # until a cell has had short ones
            "suspends": self._suspends,
            "given_rates": bool(plan.given_rates),
            "only_rates": not plan.in_flight,
            "loads": {load: version_of(load) for part in self._parts for load in part.loads},
        }
        async with AsyncExitStack() as stack:
            generators = [
                await stack.enter_async_context(
                    Generators(plan.processes, self._directory / f"load-{number}")
                )
                for number in range(len(plan.targets) if self._alternates else 1)
            ]
            began = now()
            for number in range(1, plan.rounds + 1):
                for part in self._parts:
                    await self._compare(part, number, generators)
            await self._add_rounds(began + plan.budget(now() - began), generators)
        return self.results()

    async def _check_targets(self) -> None:
        """Raises an error for a mistyped target, a missing program or an impossible activity, before any
        target is measured.
        """
        for target in self._plan.targets:
            clusters = [provide_for(self._plan, target, part, say=self._say) for part in self._parts]
            if isinstance(clusters[0], LocalCluster):
                await asyncio.to_thread(clusters[0].prepare)

    def results(self, *failures: str) -> Results:
        """Returns the benchmark's results so far, with `failures` added to the recorded ones."""
        about = self._about | {
            "versions": {**self._about.get("versions", {}), "targets": self._versions},
            "machine": {**self._about.get("machine", {}), "end": machine()},
            "members": self._sizes,
            "long_turns": [part.cell().to_json() for part in self._parts if part in self._long_parts],
            "failures": [*failures, *dict.fromkeys(self._failures)],
            "caveats": list(dict.fromkeys(self._caveats)),
        }
        return Results(redact_json(about), tuple(self._plan.names), self._samples[:])

    async def _add_rounds(self, end: float, generators: Sequence[Generators]) -> None:
        """Runs extra rounds for the configurations whose comparison is still undecided, until the event
        loop's time `end` or until a failure.
        """
        now = asyncio.get_running_loop().time
        for number in count(self._plan.rounds + 1):
            wanted = self._undecided(Results(self._about, tuple(self._plan.names), self._samples[:]))
            before = len(self._samples)
            for part in self._parts:
                cells = sorted(filter(part.has, wanted), key=lambda cell: (cell.rate, cell.callers))
                if cells and now() + self._took[part] <= end and not self._failures:
                    await self._compare(part, number, generators, cells)
            if len(self._samples) == before:
                return

    async def _compare(
        self, part: Part, number: int, generators: Sequence[Generators], only: Sequence[Cell] = ()
    ) -> None:
        """Measures one round of this part of the benchmark on all targets. If `only` is given, only those
        configurations are measured.
        """
        plan, now = self._plan, asyncio.get_running_loop().time
        began, which = now(), f"extra round {number}" if only else f"round {number} of {plan.rounds}"
        names = list(plan.names)[:: 1 if number % 2 else -1]
        closed = [cell for cell in only if cell.callers] if only else part.closed_loops(plan)

        def progress(what: str) -> None:
            self._progress(f"{which}: {what}")

        def visit(name: str, place: int) -> Visit:
            directory = self._directory / (f"members-{place}" if place else "members")
            return Visit(
                self._plans[name], part, name, number, generators[place], directory, self._say, progress
            )

        if closed and self._alternates_in(part):
            progress(f"starting all targets, {members(part.nodes)}")
            visits = [visit(name, place) for place, name in enumerate(names)]
            await self._visit(part, visits, closed, only)
        if not (closed and self._alternates_in(part)):  # which the visits above may just have found out
            for name in names:
                alone = visit(name, 0)
                progress(f"starting {alone.words}")
                await self._visit(part, [alone], closed, only)
        self._took[part] = now() - began

    def _alternates_in(self, part: Part) -> bool:
        if self._suspends and part.beside:
            return False
        return self._alternates and part.can_take_turns and part not in self._long_parts

    async def _visit(
        self, part: Part, visits: Sequence[Visit], closed: Sequence[Cell], only: Sequence[Cell]
    ) -> None:
        """Starts a cluster for each of `visits` (one per target) at the same time, benchmarks them and stops
        them.

        `closed` are the closed-loop configurations, which are measured first. If `only` is not empty, no
        fixed rates other than its own are measured. The samples are kept even after an interrupt.
        """
        try:
            await _on_all(visits, lambda visit: visit.start(quietly=visit.name in self._sizes))
            if len(visits) > 1 and any(visit.failure for visit in visits):
                self._say("the targets did not start side by side, so they take long turns")
                self._alternates = False
                for visit in visits:
                    visit.failure = ""  # It counts if it happens to the target alone.
                return
            if len(visits) == 1:
                await _long_turns(visits, closed)
            elif self._suspends:
                await self._suspended_turns(visits, closed)
            elif not await self._short_turns(part, visits, closed):
                self._long_parts.add(part)
                for visit in visits:
                    visit.samples.clear()
                return
            for visit in visits:
                await _on_all([visit], partial(Visit.measure_the_rest, only=only, required=self._required))
        finally:
            await shielded(self._finish(visits))

    async def _short_turns(self, part: Part, visits: Sequence[Visit], cells: Sequence[Cell]) -> bool:
        """Measures closed-loop configurations with the targets alternating in short turns.

        Returns False if that distorted the results, so that they must be measured again, one target at a
        time.
        """
        for cell in cells:
            await _on_all(visits, partial(Visit.prepare_load, cell=cell, takes_turns=True))
            for visit in visits:
                if visit.goes_on:
                    visit.begin_turns()
            while waiting := [visit for visit in visits if visit.goes_on and not visit.turns.are_over]:
                await min(waiting, key=lambda visit: visit.turns.place).attempt(Visit.take_turn)
            await _on_all(visits, Visit.end_turns)
            why = distortion({for_people(visit.name): visit.turns for visit in visits if visit.goes_on})
            where = f"{part.cell().words(varied(self._plan))}, {members(part.nodes)}"
            if why and self._plan.turns != SHORT:
                self._caveats.append(f"{where}: measured in long turns, because {why}.")
                return False
            if why and part not in self._distorted_parts:
                self._distorted_parts.add(part)
                self._caveats.append(f"{where}: --turns short distorts the figures, because {why}.")
            await _on_all(visits, Visit.record_load)
        self._about["turns"] = SHORT
        return True

    async def _suspended_turns(self, visits: Sequence[Visit], cells: Sequence[Cell]) -> None:
        for visit in visits:
            await _on_all([visit], Visit.time_a_response)
        if (seconds := turn_seconds([visit.response_seconds for visit in visits])) is None:
            self._caveats.append("In some rounds the targets were too slow or too many for short turns.")
            await _long_turns(visits, cells)
            return
        self._about["turns"] = SHORT
        for cell in cells:
            await _on_all(visits, partial(Visit.prepare_load, cell=cell))
            async with alternating([visit.participant() for visit in visits if visit.goes_on], seconds):
                await _on_all(visits, Visit.run_load)
            await _on_all(visits, Visit.record_load)

    async def _finish(self, visits: Sequence[Visit]) -> None:
        await concurrently(visit.attempt(Visit.stop) for visit in visits)
        for visit in visits:
            if visit.failure:
                self._failures.append(f"{visit.words}: {visit.failure}")
            examination = visit.cluster.examination
            if examination.endpoints:
                self._sizes[visit.name] = len(examination.voters or examination.endpoints)
            self._samples += visit.samples
            self._caveats += visit.cluster.caveats + visit.caveats
            self._versions[visit.name] = visit.cluster.version or self._versions.get(visit.name, "")


async def _long_turns(visits: Sequence[Visit], cells: Sequence[Cell]) -> None:
    for cell in cells:
        for visit in visits:
            await _on_all([visit], partial(Visit.measure, cell=cell))


async def _on_all(visits: Sequence[Visit], step: Callable[[Visit], Awaitable[object]]) -> None:
    """Runs `step` concurrently on each of the clusters under measurement that has not failed. A failure in
    one does not stop the others.
    """
    await concurrently(visit.attempt(step) for visit in visits if visit.goes_on)


async def _within_room(plan: BenchPlan, target: str) -> BenchPlan:
    """Returns the plan with its write budget reduced to what an external cluster has room for.

    Raises BenchError if the keys that are written before each round would use up that budget.
    """
    spec, flags = split_target(target)
    if not plan.terms.confine(spec):
        return plan
    if any(flag.startswith(LEASING) for flag in flags):
        raise BenchError(f"{LEASING} cannot be confined to a key prefix: it needs --disposable")
    budget, _ = await affordable(spec, plan.terms)
    needed = round(plan.rounds * sum(fill_mib(plan, part) for part in parts_of(plan)) * MIB)
    if needed >= budget * MIB:
        limit = "--write-budget" if budget == plan.write_budget else "its quota"
        raise BenchError(
            f"{spec}: the keys of all rounds take {in_mib(needed)}, and {limit} allows"
            f" {in_mib(budget * MIB)}; use fewer --keys or --rounds, or --disposable"
        )
    return replace(plan, write_budget=budget)


def minutes(plan: BenchPlan) -> float:
    """Estimates how many minutes the planned rounds take on an otherwise idle machine."""
    cell = plan.seconds * (1 + WARM_UP) + CELL_SECONDS
    one_round = sum(START_SECONDS + part.count_cells(plan) * cell for part in parts_of(plan))
    return len(plan.targets) * plan.rounds * one_round / 60
