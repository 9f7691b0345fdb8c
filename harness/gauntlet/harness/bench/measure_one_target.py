"""The measurements of one part of a benchmark, on one target in one round."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.bench.alternating_turns import Turns
from gauntlet.harness.bench.background_activities import Scene
from gauntlet.harness.bench.background_loads import duration_of, job_beside
from gauntlet.harness.bench.background_loads_option import (
    Progress,
    Span,
    activities_of,
    companions_of,
    run_activities,
)
from gauntlet.harness.bench.compute_sample_statistics import (
    cost_figures,
    kinds_of,
    latency_figures,
    load_figures,
    timeline_of,
)
from gauntlet.harness.bench.generator_job import Job
from gauntlet.harness.bench.legacy_alternation import Participant
from gauntlet.harness.bench.load_generator_pool import OPEN_END, Generators, Load
from gauntlet.harness.bench.plan import AUTO, LEADER, BenchPlan
from gauntlet.harness.bench.prepare_cluster import BenchCluster, Say, needs_of, writing_cells
from gauntlet.harness.bench.resource_meter import SETTLE_SECONDS, cpu_seconds, settle
from gauntlet.harness.bench.results import CUT_SHORT, Kind, Sample
from gauntlet.harness.bench.setting_combinations import KEEPS_UP, Cell, Part, climb, members, units_of, varied
from gauntlet.harness.bench.time_admin_operations import TIMED, Timed
from gauntlet.harness.bench.unmeasured_requests import response_seconds
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets import Member, TargetSpecError
from gauntlet.harness.targets.links import CLIENT
from gauntlet.harness.text.target_names import for_people
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors
from gauntlet.harness.tools.process_info import process_tree

HOPS: Final = 4  # of a write and its response
BYSTANDER_RATE: Final = 350.0  # reads a second
CALLERS_BESIDE_ONCE: Final = 8  # of a load beside what happens once


class Visit:
    """The measurement of one part of a benchmark on one target in one round, from starting its cluster to
    stopping it.

    The steps are `start`, the closed loops, `measure_the_rest` and `stop`, each called through `attempt`. A
    closed loop is measured by `measure`, or by its parts `prepare_load`, `run_load` and `record_load`. When
    targets alternate in short turns, `begin_turns`, `take_turn` and `end_turns` replace `run_load`.
    """

    def __init__(
        self,
        plan: BenchPlan,
        part: Part,
        name: str,
        number: int,
        generators: Generators,
        directory: Path,
        say: Say,
        progress: Say,
    ) -> None:
        """Prepares to measure one part of a benchmark on the target `name` in round `number`.

        `say` receives the messages that should stay on the screen, and `progress` a transient description of
        what is being measured.
        """
        self.name = name
        self.cluster = BenchCluster(plan, part, name, directory, say)
        self.failure = ""
        self.goes_on = True
        self.response_seconds = 0.0
        self.samples: list[Sample] = []
        self.caveats: list[str] = []
        self._plan = plan
        self._part = part
        self._companions = companions_of(part.beside)
        self._round = number
        self._generators = generators
        self._say = say
        self._show_progress = progress
        self._cell_stack = AsyncExitStack()
        self._writing = writing_cells(plan, part)  # measurements to come

    @property
    def words(self) -> str:
        if TargetSpec.parse(self._plan.names[self.name]).external:
            return for_people(self.name)
        return f"{for_people(self.name)}, {members(self._part.nodes)}"

    async def attempt(self, step: Callable[[Visit], Awaitable[object]]) -> None:
        """Runs one step of the measurement. If the target fails in it, records the reason in `failure`
        instead of raising, and keeps the samples so far.
        """
        try:
            await step(self)
            return
        except TargetSpecError:
            raise
        except HarnessError as error:
            why = ": ".join(filter(None, (str(error), error.telling)))
        except (RpcError, TimeoutError) as error:
            why = f"{self._part.cell().words()}: {str(error) or 'no response in time'}"
        self._say(f"{self.words}: {why}")
        self.failure = self.failure or why
        self.goes_on = False

    async def start(self, quietly: bool) -> None:
        self.goes_on = await self.cluster.start(quietly)

    async def stop(self) -> None:
        try:
            await self._cell_stack.aclose()
        finally:
            await self.cluster.stop()

    # ---- loads ----

    async def time_a_response(self) -> None:
        async with self._cell_stack:
            scene = await self.cluster.scene(self._cell_stack)
            self.response_seconds = await response_seconds(await scene.connect(), self.cluster.sizes)

    def participant(self) -> Participant:
        processes = self._generators.processes
        for member in self.cluster.members:
            if member.host_pid is not None:
                processes += process_tree(member.host_pid)
        return Participant(processes, self._generators.clock)

    async def measure(self, cell: Cell, lag: float = 0.0) -> None:
        """Measures one load configuration without alternating with other targets. The warm-up is extended by
        `lag` seconds.
        """
        await self.prepare_load(cell)
        await self.run_load(lag)
        await self.record_load()

    async def prepare_load(self, cell: Cell, takes_turns: bool = False) -> None:
        self._announce(cell, takes_turns)
        scene = await self.cluster.scene(self._cell_stack)
        self._cell, self._takes_turns = cell, takes_turns
        self._progress = Progress()
        await self._prepare_activities(scene)
        job = replace(self._job(cell, scene.leader), takes_turns=takes_turns)
        await self._generators.connect(job, *self._jobs_beside(job))
        self._pids = [member.pid for member in self.cluster.members]
        self._cost_before = await self.cluster.cost(before=True)

    async def _prepare_activities(self, scene: Scene) -> None:
        self._activities = [activity(scene) for activity in activities_of(self._part.beside)]
        for activity in self._activities:
            await activity.prepare()
        if self._activities:
            await settle(self.cluster.members)

    async def run_load(self, lag: float = 0.0) -> None:
        async def beside() -> None:
            self._progress = await run_activities(self._activities, self._plan.seconds)

        during = beside if self._activities else None
        self._load, *self._loads_beside = await self._generators.run(self._plan.seconds, lag, during)

    def begin_turns(self) -> None:
        self.turns = Turns(self._generators, self._plan.seconds, partial(cpu_seconds, self.cluster.members))

    async def take_turn(self) -> None:
        await self.turns.take()

    async def end_turns(self) -> None:
        self._load, *self._loads_beside = await self._generators.end_turns()
        self.cluster.target.check()

    async def record_load(self) -> None:
        """Waits until the members have finished the work that they deferred during the load, and records the
        load's results as a sample.
        """
        cell, load = self._cell, self._load
        self.cluster.target.check()
        deferred, is_quiet = await settle(self.cluster.members)
        after = await self.cluster.cost(before=False)
        await self._cell_stack.aclose()
        units = units_of(cell.load, self.cluster.sizes)
        figures = load_figures(load, units)
        if self._pids == [member.pid for member in self.cluster.members] and after.follows(self._cost_before):
            figures |= cost_figures(self._cost_before, after, deferred, max(load.operations * units, 1))
        else:
            self._add_caveat("members were restarted, so their CPU and memory are unknown")
        if self._has_skipped_cells():
            figures.pop("memory", None)
        if self._takes_turns:  # Then it is done in the turns of others, and not after the load.
            figures.pop("deferred", None)
        durations = [
            self._progress.seconds,
            *map(duration_of, self._companions, self._loads_beside, strict=False),
        ]
        if seconds := max(filter(None, durations), default=None):
            figures["seconds"] = seconds
        if not is_quiet:
            self._add_caveat(
                f"members were still busy {SETTLE_SECONDS:g} s after the load, so CPU is too low"
            )
        self._note_remarks()
        if ends := [one.cut_short for one in (load, *self._loads_beside) if one.cut_short is not None]:
            figures[CUT_SHORT] = min(ends)
            self.caveats.append(
                f"The write budget cut {cell.load} on {for_people(self.name)} short, so those figures are"
                " rough: use a larger --write-budget, fewer measurements, or --disposable."
            )
        if not (load.rate or load.errors):
            self._add_caveat(f"nothing ended within {self._plan.seconds:g} s; give more --seconds")
        kinds = kinds_of(load, units) | self._kinds_beside(self._loads_beside)
        self._add_sample(cell, figures, load, self._progress.spans, kinds)

    async def measure_the_rest(self, only: Sequence[Cell], required: Collection[Cell]) -> None:
        """Runs the benchmark measurements that follow those with a fixed number of callers (closed loops):
        the fixed-rate loads, or a one-time operation.

        If `only` lists configurations, no other rates are measured. When rates rise automatically, those in
        `required` are measured even after the target has fallen behind.
        """
        plan, part = self._plan, self._part
        if part.load in TIMED:
            await self._measure_once(TIMED[part.load]())
        elif only or not plan.in_flight:
            for cell in only or [part.cell(rate=rate) for rate in plan.given_rates]:
                if cell.rate:
                    await self.measure(cell, HOPS * plan.delay / 1000)
        elif plan.has_rates(part.load):
            peak = max(sample.figures["rate"] for sample in self.samples) / units_of(part.load, part.sizes)
            lag = min(plan.seconds, *(sample.figures.get("p50", 0.0) / 1000 for sample in self.samples))
            if plan.rates == AUTO:
                await self._climb(peak, lag, {cell.rate for cell in required if part.has(cell)})
            for rate in plan.given_rates:
                await self.measure(part.cell(rate=rate), lag)

    async def _climb(self, peak: float, lag: float, required_rates: set[float]) -> None:
        """Measures the load at rising request rates, derived from the `peak` throughput, until the target
        falls behind.

        The `required_rates` are measured even after that. Each warm-up is extended by `lag` seconds.
        """
        keeps_up = True
        for rate in sorted(required_rates.union(climb(peak))):
            if keeps_up or rate in required_rates:
                await self.measure(self._part.cell(rate=rate), lag)
                keeps_up = self._load.rate >= KEEPS_UP * rate

    def _job(self, cell: Cell, leader: Member) -> Job:
        plan, guard = self._plan, self.cluster.dialer.guard
        asked = [leader] if plan.to == LEADER else self.cluster.members
        if CLIENT in needs_of(plan, self._part).links:
            endpoints = tuple(member.endpoint for member in asked)
        else:
            endpoints = tuple(self.cluster.target.tested_endpoints[member.name] for member in asked)
        callers = cell.callers or plan.most_callers
        budget = guard.budget - guard.spent if guard else 0
        if self._part.writes:
            is_estimate = plan.rates == AUTO
            budget //= max(self._writing, 1) + (1 if is_estimate else 0)
            self._writing -= 1
        connections = min(plan.connections, callers)
        return Job(
            cell.load,
            self.cluster.sizes,
            endpoints,
            asked[0].tls,
            connections,
            callers,
            cell.rate,
            guard,
            budget,
            self.cluster.dialer.user,
        )

    def _jobs_beside(self, job: Job) -> list[Job]:
        return [job_beside(companion, job, self._plan.connections) for companion in self._companions]

    def _kinds_beside(self, loads: Sequence[Load]) -> dict[str, Kind]:
        kinds: dict[str, Kind] = {}
        for companion, load in zip(self._companions, loads, strict=True):
            kinds |= kinds_of(load, units_of(companion.load, self.cluster.sizes), companion.name)
            if load.errors:
                ((error, _),) = load.errors.most_common(1)
                self._add_caveat(f"requests of {companion.name} failed, as {error}")
        return kinds

    def _has_skipped_cells(self) -> bool:
        """Returns whether this benchmark round is beyond the planned ones, and has skipped load
        configurations that come before the current one.

        The store then holds less data than in a planned round, so its memory use is not comparable.
        """
        if self._round <= self._plan.rounds:
            return False
        measured = [*(sample.cell for sample in self.samples), self._cell]
        return measured != self._part.closed_loops(self._plan)[: len(measured)]

    def _announce(self, cell: Cell, takes_turns: bool = False) -> None:
        words = cell.words(varied(self._plan))
        self._show_progress(words if takes_turns else f"{words}, on {self.words}")

    def _note_remarks(self) -> None:
        for activity in self._activities:
            if activity.remark:
                self._add_caveat(activity.remark)

    def _add_caveat(self, remark: str) -> None:
        self.caveats.append(f"{for_people(self.name)}, {self._part.cell().words()}: {remark}.")

    def _add_sample(
        self, cell: Cell, figures: dict[str, float], load: Load, spans: Sequence[Span], kinds: dict[str, Kind]
    ) -> None:
        latencies, timeline = load.latencies.encode(), timeline_of(load.slowest)
        self.samples.append(
            Sample(
                cell, self.name, self._round, figures, latencies, load.errors, timeline, tuple(spans), kinds
            )
        )

    # ---- what happens once ----

    async def _measure_once(self, timed: Timed) -> None:
        if not timed.possible(self.cluster.target):
            self._say(f"{self.words}: {timed.name()} cannot be measured on this target")
            return
        scene, cell = await self.cluster.scene(self._cell_stack), self._part.cell()
        self._announce(cell)
        await self._prepare_activities(scene)
        figures: dict[str, float] = {}

        async def measure() -> None:
            beside = asyncio.create_task(run_activities(self._activities, OPEN_END, is_disrupted=True))
            try:
                figures.update(await timed.measure_with_cost(scene))
                raise_errors([beside])
            finally:
                await ended(beside)

        job = self._job(replace(cell, callers=CALLERS_BESIDE_ONCE), scene.leader)
        jobs, loads = self._jobs_beside(job), []
        if timed.has_bystander:
            reader = replace(
                job, load="serializable", sizes=replace(self.cluster.sizes, keys=1), rate=BYSTANDER_RATE
            )
            jobs.append(replace(reader, endpoints=(scene.leader.direct,), connections=1, callers=1))
        if jobs:
            await self._generators.connect(*jobs)
            loads = await self._generators.run(0.0, during=measure)
        else:
            await measure()
        kinds = self._kinds_beside(loads[: len(self._companions)])
        if timed.has_bystander:
            figures |= latency_figures(loads[-1].latencies)
            spans = [Span(timed.name(), round(figures["seconds"], 3))]
            self._add_sample(cell, figures, loads[-1], spans, kinds)
        else:
            self.samples.append(Sample(cell, self.name, self._round, figures, kinds=kinds))
        self._note_remarks()
