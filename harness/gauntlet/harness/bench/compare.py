"""The rounds: each load on every target in turn, and each time on a new cluster with the same keys.

A B B A A B ...: what the machine does meanwhile meets each of them as often, and neighbours are compared with
each other. After the planned rounds, the cells that are undecided get more, while the time budget lasts.
Members and clients talk directly; Toxiproxy stands between them only where a delay is asked for.
"""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, Final, NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.cells import (
    KEEPS_UP,
    Cell,
    callers_of,
    cell_of,
    climb,
    in_order,
    members,
    size_names,
    units_of,
    varied,
    version_of,
)
from gauntlet.harness.bench.channel import channel
from gauntlet.harness.bench.conclusion import undecided
from gauntlet.harness.bench.generator import send_all
from gauntlet.harness.bench.generators import WARM_UP, BenchError, Generators, Load
from gauntlet.harness.bench.histogram import Histogram
from gauntlet.harness.bench.job import Job
from gauntlet.harness.bench.loads import LOADS, SETUP_SECONDS, TXN, Sizes, writes
from gauntlet.harness.bench.meter import Cost, busy_share, cost, fdatasync_ms, forget_peak, process_cost
from gauntlet.harness.bench.plan import AUTO, LEADER, BenchPlan, split_target
from gauntlet.harness.bench.results import PERCENTILES, Results, Sample
from gauntlet.harness.bench.timed import TIMED
from gauntlet.harness.confinement.claim import claim_cluster
from gauntlet.harness.confinement.guard import Guard, put_cost
from gauntlet.harness.confinement.room import affordable
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.provision.cluster import lacks, provide
from gauntlet.harness.provision.needs import ALL_LINKS, Needs
from gauntlet.harness.records.examination import Examination, Severity, in_a_line
from gauntlet.harness.records.versions import commit, versions
from gauntlet.harness.settings.spec import TargetSpec
from gauntlet.harness.settings.terms import MIB, in_mib, new_run_prefix
from gauntlet.harness.targets import NETWORK, Member, Target, TargetSpecError
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.foreign import not_offered
from gauntlet.harness.targets.links import Toxic
from gauntlet.harness.targets.proxies import LEASING
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.tools.machine import machine, require_posix
from gauntlet.harness.toxiproxy.toxics import DOWNSTREAM, UPSTREAM

STATUS: Final = "/etcdserverpb.Maintenance/Status"
HOPS: Final = 4  # of a write and its response
FILL: Final = 100  # keys written in one transaction
FILL_BYTES: Final = 1 << 20

# What a plan takes beside its measurements, in seconds, and the open loops until a target does not keep up.
START_SECONDS, CELL_SECONDS, USUAL_RATES = 2.0, 0.3, 5

Say = Callable[[str], None]


class Part(NamedTuple):
    """What is measured on one cluster."""

    nodes: int
    load: str
    sizes: Sizes

    def has(self, cell: Cell) -> bool:
        return replace(cell, callers=0, rate=0.0) == cell_of(self.load, self.nodes, self.sizes)


class Comparison:
    """Use once."""

    def __init__(
        self,
        plan: BenchPlan,
        directory: Path,
        say: Say,
        undecided: Callable[[Results], set[Cell]] = undecided,
    ) -> None:
        """directory: where members have their disks while they run. undecided: what needs further rounds."""
        require_posix()
        self._plan = plan
        self._directory = directory
        self._say = say
        self._undecided = undecided
        self._about: dict[str, Any] = {}
        self._samples: list[Sample] = []
        self._versions: dict[str, str] = {}
        self._sizes: dict[str, int] = {}  # the members of each running cluster, once it was examined
        self._failures: list[str] = []
        self._caveats: list[str] = []
        self._parts = [Part(nodes, *part) for nodes in dict.fromkeys(plan.nodes) for part in in_order(plan)]
        self._took: dict[Part, float] = {}  # seconds, the last time

    async def run(self) -> Results:
        plan, begin, now = self._plan, machine(), asyncio.get_running_loop().time
        planned = minutes(plan)
        most = plan.budget(60 * planned) / 60 * (len(plan.targets) > 1 or self._undecided is not undecided)
        further = f", and up to {most:.1f} while cells are undecided" * (most > planned)
        self._say(f"about {planned:.1f} minutes{further}")
        self._plans = {name: await _within_room(plan, target) for name, target in plan.names.items()}
        busy = await asyncio.to_thread(busy_share)
        disk = await asyncio.to_thread(fdatasync_ms, self._directory)
        self._about = {
            "command": plan.command(),
            "versions": {**versions(), "commit": commit()},
            "machine": {"begin": begin, "fdatasync_ms": round(disk, 3), "busy": round(busy, 2)},
            "rounds": plan.rounds,
            "seconds": plan.seconds,
            "given_rates": bool(plan.given_rates),
            "loads": {load: version_of(load) for load in plan.loads},
        }
        async with Generators(plan.processes, self._directory) as generators:
            began = now()
            for number in range(1, plan.rounds + 1):
                for part in self._parts:
                    await self._compare(part, number, generators)
            await self._add_rounds(began + plan.budget(now() - began), generators)
        return self.results()

    def results(self, *failures: str) -> Results:
        """What has been measured so far."""
        about = self._about | {
            "versions": {**self._about.get("versions", {}), "targets": self._versions},
            "machine": {**self._about.get("machine", {}), "end": machine()},
            "members": self._sizes,
            "failures": [*failures, *dict.fromkeys(self._failures)],
            "caveats": list(dict.fromkeys(self._caveats)),
        }
        return Results(redact_json(about), tuple(self._plan.names), self._samples[:])

    async def _add_rounds(self, end: float, generators: Generators) -> None:
        """Until the loop's time `end`, or a failure."""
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
        self, part: Part, number: int, generators: Generators, only: Sequence[Cell] = ()
    ) -> None:
        """One round of it. only: these cells instead of all."""
        plan, now = self._plan, asyncio.get_running_loop().time
        began, which = now(), f"{number}, for undecided cells" if only else f"{number} of {plan.rounds}"
        for name, target in list(plan.names.items())[:: 1 if number % 2 else -1]:
            is_running = TargetSpec.parse(target).external
            visited = name if is_running else f"{name}, {members(part.nodes)}"
            self._say(f"round {which}: {visited}")
            visit = _Visit(self._plans[name], part, name, number, generators, self._say)
            try:
                await visit.run(target, self._directory / "members", only, quietly=name in self._sizes)
            except TargetSpecError:
                raise
            except HarnessError as error:  # what the others measure is worth having
                why = ": ".join(filter(None, (str(error), error.telling)))
                self._failures.append(f"{visited}: {why}")
                self._say(f"  {why}")
            if visit.examination.endpoints:
                self._sizes[name] = len(visit.examination.voters or visit.examination.endpoints)
            self._samples += visit.samples
            self._caveats += visit.caveats
            self._versions[name] = visit.version or self._versions.get(name, "")
        self._took[part] = now() - began


class _Visit:
    """One load on one target in one round, from the start of the cluster to its end."""

    def __init__(
        self, plan: BenchPlan, part: Part, name: str, number: int, generators: Generators, say: Say
    ) -> None:
        self.version = ""
        self.samples: list[Sample] = []
        self._plan = plan
        self._nodes, self._load, self._sizes = part
        self._name = name
        self._round = number
        self._generators = generators
        self._say = say
        self._varied = varied(plan)
        self.caveats: list[str] = []
        self.examination = Examination()
        self._guard: Guard | None = None
        self._writing = _cells(plan, part.load, part.sizes) * writes(part.load)  # measurements to come

    async def run(self, given: str, directory: Path, only: Sequence[Cell], quietly: bool) -> None:
        """`samples` has what was measured, also when it fails. quietly: the cluster's start says nothing."""
        plan = self._plan
        needs = Needs(
            spares=TIMED[self._load].spares if self._load in TIMED else 0,
            links=ALL_LINKS if plan.delay else frozenset(),
        )
        say = (lambda _line: None) if quietly else self._say
        target = provide(
            plan.cluster(given, self._nodes), needs, directory, proxied=bool(plan.delay), say=say
        )
        if lacking := lacks(target, needs):
            self._say(f"  {self._load}: {lacking}")
            return
        if plan.delay and not target.can(NETWORK):
            raise TargetSpecError(
                f"--delay needs links that Gauntlet can slow down, and {target.name} has none"
            )
        features = target.spec.features
        try:
            async with target:
                if plan.delay:
                    slow = [Toxic("latency", way, {"latency": plan.delay}) for way in (UPSTREAM, DOWNSTREAM)]
                    await target.links.poison("delay", target.links.all(), slow)
                self.version = ", ".join(dict.fromkeys(target.versions.values()))
                self.examination = examination_of(target)
                warnings = self.examination.problems_of(Severity.WARNING)
                self.caveats += (f"{target.name}: {in_a_line([problem.cause])}." for problem in warnings)
                await self._within_the_terms(target, only)
                if features.local_processes and not features.any_program:
                    for member in target.members.values():
                        if member.running:
                            await member.kill()  # a leader would wait for a successor; the data goes anyway
        finally:
            shutil.rmtree(directory, ignore_errors=True)

    async def _within_the_terms(self, target: Target, only: Sequence[Cell]) -> None:
        """Measures all cells. On an external cluster, the load gets room for its keys and a share of the
        write budget by the number of its measurements."""
        plan, parts = self._plan, in_order(self._plan)
        keys = sum(_fill_mib(plan, *part) for part in parts)
        spare = plan.write_budget / (plan.rounds * len(plan.nodes)) - keys
        shares = sum(_cells(plan, *part) * writes(part[0]) or 1 for part in parts)
        budget = _fill_mib(plan, self._load, self._sizes) + spare * (self._writing or 1) / shares
        load = f"{self._load} as fast as it responds, up to {max(plan.in_flight):,} in flight"
        terms = replace(plan.terms, prefix=new_run_prefix(plan.prefix), write_budget=budget)
        async with claim_cluster(target, terms, load, self._say) as claim:
            if claim is not None:
                self._guard = claim.guard
                self._sizes = replace(self._sizes, prefix=_keys_of(claim.guard.prefix))
                self.caveats += filter(None, [claim.warning and f"{claim.warning}."])
            await self._all_cells(target, only)
        if claim is not None and claim.trouble:
            raise BenchError(claim.trouble)

    async def _all_cells(self, target: Target, only: Sequence[Cell]) -> None:
        """Closed loops, then open ones."""
        plan, load, sizes = self._plan, self._load, self._sizes
        if load in TIMED:
            await self._once(target, load, sizes)
            return
        if _is_filled(load):
            await self._fill(target, sizes)
        if only:
            for cell in only:
                await self._measure(target, cell, sizes, HOPS * plan.delay / 1000 * bool(cell.rate))
            return
        closed = [
            await self._measure(target, cell_of(load, self._nodes, sizes, callers=callers), sizes)
            for callers in callers_of(load, plan, sizes)
        ]
        peak, lag = max(each.rate for each in closed), min(_ms(each.latencies, 50) for each in closed) / 1000
        rates = plan.given_rates or (climb(peak) if plan.rates == AUTO else ())
        for rate in rates if plan.has_rates(load) else ():
            found = await self._measure(target, cell_of(load, self._nodes, sizes, rate=rate), sizes, lag)
            if plan.rates == AUTO and found.rate < KEEPS_UP * rate:
                break

    async def _measure(self, target: Target, cell: Cell, sizes: Sizes, lag: float = 0.0) -> Load:
        plan, members = self._plan, list(target.members.values())
        asked = [await _leader(members)] if plan.to == LEADER else members
        endpoints = tuple(
            member.endpoint if plan.delay else target.tested_endpoints[member.name] for member in asked
        )
        callers = cell.callers or max(plan.in_flight)
        job = Job(
            cell.load, sizes, endpoints, asked[0].tls, min(plan.connections, callers), callers, cell.rate
        )
        if (guard := self._guard) is not None:
            sharing = max(self._writing, 1) + 1 if writes(cell.load) else 1  # the count is an estimate
            job = replace(job, guard=guard, budget=(guard.budget - guard.spent) // sharing)
            self._writing -= writes(cell.load)
        begin: list[Cost] = []

        async def look() -> None:
            begin.append(await cost(members, before=True))

        found = await self._generators.measure(job, plan.seconds, look, lag)
        target.check()
        if found.cut_short is not None:
            self._say(f"  {cell.words()}: the write budget ended it after {found.cut_short:.2f} s")
            self.caveats.append(
                f"The write budget cut {cell.load} on {self._name} short, so those figures are rough: use a"
                " larger --write-budget, fewer measurements, or --disposable."
            )
        if not (found.latencies.get_total_count() or found.errors):
            self._say(f"  {cell.words()}: nothing ended within {plan.seconds:g} s; give more --seconds")
        sample = self._sample(
            cell, found, begin[0], await cost(members, before=False), units_of(cell.load, sizes)
        )
        self.samples.append(sample)
        self._say(
            f"  {cell.words(self._varied)}: {sample.figures['rate']:,.0f} a second{_most(found.errors)}"
        )
        return found

    def _sample(self, cell: Cell, found: Load, before: Cost, after: Cost, units: int) -> Sample:
        requests = max(found.operations * units, 1)
        figures = {
            "rate": found.rate * units,
            "client": found.cpu / requests * 1e6,
            "busy": found.busy * 100,
            "errors": float(found.errors.total()),
        }
        if found.latencies.get_total_count():
            figures |= {name: _ms(found.latencies, share) for name, share in PERCENTILES.items()}
        if before.cpu is not None and after.cpu is not None:
            figures["cpu"] = (after.cpu - before.cpu) / requests * 1e6
        if after.memory is not None:
            figures["memory"] = after.memory / 1e6
        if before.written is not None and after.written is not None:
            figures["written"] = (after.written - before.written) / requests
        if before.syncs is not None and after.syncs is not None:
            figures["syncs"] = (after.syncs - before.syncs) / requests
        return Sample(cell, self._name, self._round, figures, found.latencies.encode(), found.errors)

    async def _once(self, target: Target, load: str, sizes: Sizes) -> None:
        """Where the target lets us, and is large enough."""
        kind = TIMED[load]
        few = len(target.members) < kind.members
        if few or not kind.possible(target):
            self._say(f"  {load}: " + (f"needs --nodes {kind.members}" if few else "not on this target"))
            return
        await self._fill(target, sizes)  # also where there is nothing to read: so it is not an empty member
        leader = await _leader(list(target.members.values()))
        began = _processes(target)
        for pid in began:
            forget_peak(pid)
        try:
            figures = await kind(self._guard).measure(target, leader, sizes)
        except (RpcError, TimeoutError) as error:
            raise BenchError(f"{load}: {error or 'no connection'}") from error
        if ended := _processes(target):
            seconds = sum(cpu - began.get(pid, (0, 0))[0] for pid, (cpu, _) in ended.items())
            figures["cpu"] = figures.get("cpu", 0.0) + seconds * 1e6
            figures["memory"] = sum(memory for _, memory in ended.values()) / 1e6
        cell = cell_of(load, self._nodes, sizes)
        self.samples.append(Sample(cell, self._name, self._round, figures))
        self._say(f"  {cell.words(self._varied)}: {figures['seconds']:.2f} s")

    async def _fill(self, target: Target, sizes: Sizes) -> None:
        """Writes the keys that loads read and change."""
        member = next(iter(target.members.values()))
        to = channel(member.direct, member.tls, self._guard)
        try:
            async with asyncio.timeout(SETUP_SECONDS):
                await to.ready()
            await _write_all(to, sizes)
        except (RpcError, TimeoutError) as error:
            raise BenchError(f"{self._name} does not take the keys of the load: {error}") from error
        finally:
            await to.close()


async def _within_room(plan: BenchPlan, target: str) -> BenchPlan:
    """The plan with the write budget that an external cluster has room for. BenchError if the keys that are
    written before each round would use that up."""
    spec, flags = split_target(target)
    if not plan.terms.confine(spec):
        return plan
    if any(flag.startswith(LEASING) for flag in flags):
        raise BenchError(f"{LEASING} cannot be confined to a key prefix: it needs --disposable")
    budget, _ = await affordable(spec, plan.terms)
    needed = round(
        plan.rounds * len(plan.nodes) * sum(_fill_mib(plan, *part) for part in in_order(plan)) * MIB
    )
    if needed >= budget * MIB:
        limit = "--write-budget" if budget == plan.write_budget else "its quota"
        raise BenchError(
            f"{spec}: the keys of all rounds take {in_mib(needed)}, and {limit} allows"
            f" {in_mib(budget * MIB)}; use fewer --keys or --rounds, or --disposable"
        )
    return replace(plan, write_budget=budget)


def _is_filled(load: str) -> bool:
    return load in TIMED or (load in LOADS and "keys" in size_names(load))


def _fill_mib(plan: BenchPlan, load: str, sizes: Sizes) -> float:
    """What its keys take of a write budget."""
    key = Sizes(prefix=_keys_of(new_run_prefix(plan.prefix))).key(0)
    return _is_filled(load) * sizes.keys * put_cost(len(key), sizes.value_size) / MIB


def _keys_of(run_prefix: str) -> bytes:
    return f"{run_prefix}/bench/".encode()


def _processes(target: Target) -> dict[int | None, tuple[float, int]]:
    """Seconds of CPU and the most bytes of the members that run here, by process id."""
    costs = {member.host_pid: process_cost(member.host_pid) for member in target.members.values()}
    return {pid: (each.cpu or 0.0, each.memory or 0) for pid, each in costs.items() if each}


def _cells(plan: BenchPlan, load: str, sizes: Sizes) -> int:
    """About how many measurements the load has on one target in one round."""
    open_loops = (len(plan.given_rates) or (USUAL_RATES if plan.rates == AUTO else 0)) * plan.has_rates(load)
    return 1 if load in TIMED else len(callers_of(load, plan, sizes)) + open_loops


def minutes(plan: BenchPlan) -> float:
    """About how long the planned rounds take, where the machine has nothing else to do."""
    cell = plan.seconds * (1 + WARM_UP) + CELL_SECONDS
    one_round = sum(START_SECONDS + _cells(plan, *part) * cell for part in in_order(plan))
    return len(plan.targets) * len(plan.nodes) * plan.rounds * one_round / 60


async def _write_all(to: Http2Channel, sizes: Sizes) -> None:
    """In large transactions, or key by key as API servers do it, for stores that know nothing else."""
    value = bytes(sizes.value_size)
    many = max(1, min(FILL, FILL_BYTES // max(sizes.value_size, 1)))

    def put(number: int) -> pb.RequestOp:
        return pb.RequestOp(request_put=pb.PutRequest(key=sizes.key(number), value=value))

    def absent(number: int) -> pb.Compare:
        return pb.Compare(key=sizes.key(number), target=pb.Compare.MOD, result=pb.Compare.EQUAL)

    parts = (range(first, min(first + many, sizes.keys)) for first in range(0, sizes.keys, many))
    try:
        await send_all(to, TXN, (pb.TxnRequest(success=[put(each) for each in part]) for part in parts))
    except RpcError as error:
        if not not_offered(error):
            raise
        one_by_one = (pb.TxnRequest(compare=[absent(key)], success=[put(key)]) for key in range(sizes.keys))
        await send_all(to, TXN, one_by_one)


async def _leader(members: Sequence[Member]) -> Member:
    """The first one where nobody says that it leads."""
    for member in members if len(members) > 1 else ():
        to = channel(member.direct, member.tls)
        try:
            status = pb.StatusResponse.FromString(await to.unary(STATUS, b"", SETUP_SECONDS))
        except RpcError:
            continue
        finally:
            await to.close()
        if status.leader == status.header.member_id:
            return member
    return members[0]


def _ms(latencies: Histogram, percentile: float) -> float:
    return float(latencies.get_value_at_percentile(percentile)) / 1000


def _most(errors: Counter[str]) -> str:
    """The one that came most often."""
    if not errors:
        return ""
    ((error, _),) = errors.most_common(1)
    return f"; {errors.total():,} errors, as {error}"
