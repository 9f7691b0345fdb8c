"""The processes that put load on a cluster, and what they measured together.

They are started once and stay. Each is told when to begin and when to end, by a clock that it shares with
the harness.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from multiprocessing import Pipe
from pathlib import Path
from typing import Any, Final, Self

import psutil
from gauntlet.harness.bench.clock import Clock
from gauntlet.harness.bench.histogram import Histogram
from gauntlet.harness.bench.job import GRACE, Job, Measured, histogram
from gauntlet.harness.bench.loads import SETUP_SECONDS, writes
from gauntlet.harness.bench.loops import Window
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.python import python_command
from gauntlet.harness.tools.spawn import spawn, tail
from gauntlet.harness.tools.tasks import ended, readable, shielded

MODULE: Final = "gauntlet.harness.bench.generator"
WARM_UP: Final = 0.2  # of the time that counts, before it
SOON: Final = 0.02  # seconds from our word to the first request
OPEN_END: Final = 3600.0  # seconds by which a load may outlast its planned time, beside an activity


class BenchError(HarnessError):
    """No measurement, and why."""


@dataclass(frozen=True, slots=True)
class Load:
    """What all processes measured."""

    latencies: Histogram  # us
    operations: int
    rate: float  # operations a second in the window
    errors: Counter[str]
    cpu: float  # seconds of the processes
    busy: float  # the busiest one: at 1.0 it is the client that is measured
    slowest: Mapping[int, float]  # as in `Tally`
    cut_short: float | None = None  # seconds after which the write budget ended it


class Generators:
    """Use it as an async context manager."""

    def __init__(self, processes: int, directory: Path) -> None:
        self._count = processes
        self._directory = directory
        self._processes: list[_Process] = []
        self._connected: list[_Process] = []  # those that wait for their window

    async def __aenter__(self) -> Self:
        self._directory.mkdir(parents=True, exist_ok=True)
        shared = self._directory / "clock"
        self.clock = Clock(shared)
        self._processes = [
            _Process(self._directory / f"client-{number + 1}.log", shared) for number in range(self._count)
        ]
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*(process.stop() for process in self._processes))

    @property
    def processes(self) -> list[psutil.Process]:
        return [process.handle for process in self._processes]

    async def measure(
        self, job: Job, seconds: float, ready: Callable[[], Awaitable[object]], lag: float = 0.0
    ) -> Load:
        """Connects, awaits `ready`, and runs the load."""
        await self.connect(job)
        await ready()
        return await self.run(seconds, lag)

    async def connect(self, job: Job) -> None:
        """Returns when all clients are ready for `run`, which has to follow. Raises BenchError otherwise."""
        self._job = job
        parts = list(zip(self._processes, shares(job, self._count), strict=False))
        self._connected = []
        problems = []
        async with self._stopped_if_cancelled():
            for process, part in parts:
                process.tell(part)
            for process, _ in parts:
                if problem := await process.hear(self.clock, SETUP_SECONDS * 2):
                    problems.append(problem)
                else:
                    self._connected.append(process)
            if problems:
                self._start(0.0, 0.0)  # An empty window frees the others for the next job.
                await self._collect(0.0)
                raise BenchError(problems[0])

    async def run(
        self, seconds: float, lag: float = 0.0, during: Callable[[], Awaitable[object]] | None = None
    ) -> Load:
        """Runs the load for so many seconds after its warm-up. Raises BenchError if that fails.

        The warm-up is longer by `lag`, the seconds that a response takes. `during` is awaited after the
        warm-up, and then the load lasts until it returns.
        """
        job = self._job
        warm_up = WARM_UP * seconds + lag
        if job.guard and writes(job.load):  # A warm-up could take all of the budget.
            warm_up = 0.0
        async with self._stopped_if_cancelled():
            if during is None:
                self._start(warm_up, seconds)
                parts = await self._collect(warm_up + seconds)
            else:
                self._start(warm_up, seconds + OPEN_END)
                try:
                    await asyncio.sleep(SOON + warm_up)
                    await during()
                finally:
                    self.clock.load_is_over = True
                    parts = await self._collect(0.0)
        if job.guard is not None:
            job.guard.join([part.guard for part in parts if part.guard])
        return _together(parts, seconds)

    def _start(self, warm_up: float, seconds: float) -> None:
        self.clock.load_is_over = False
        start = self.clock.time() + SOON
        for process in self._connected:
            process.tell(Window(start, start + warm_up, start + warm_up + seconds))

    async def _collect(self, seconds: float) -> list[Measured]:
        """Returns the reports on a load that ends in so many seconds."""
        timeout = 2 * seconds + GRACE + SETUP_SECONDS
        reports = [await process.hear(self.clock, timeout) for process in self._connected]
        for report in reports:
            if isinstance(report, str):
                raise BenchError(report)
        return reports

    @asynccontextmanager
    async def _stopped_if_cancelled(self) -> AsyncIterator[None]:
        try:
            yield
        except asyncio.CancelledError:
            await shielded(self.__aexit__())  # or they would write on while their keys are removed
            raise


def shares(job: Job, processes: int) -> list[Job]:
    """What each process does; fewer than there are where there is not enough to share. Watchers are not
    shared: each process writes a key of its own, which has them all."""
    count = min(processes, job.connections, job.callers)
    guards = job.guard and job.guard.split(count, job.budget)

    def share(whole: int, number: int) -> int:
        return len(range(number, whole, count))

    def endpoints(number: int) -> tuple[str, ...]:
        """Each goes on where the connections of those before have ended."""
        first = sum(share(job.connections, each) for each in range(number)) % len(job.endpoints)
        return job.endpoints[first:] + job.endpoints[:first]

    return [
        replace(
            job,
            endpoints=endpoints(number),
            connections=share(job.connections, number),
            callers=share(job.callers, number),
            rate=job.rate / count,
            guard=guards[number] if guards else None,
            sizes=replace(
                job.sizes,
                part=number,
                lease_ids=job.guard.leases[number::count] if job.guard else None,
                leases=max(1, share(job.sizes.leases, number)),
            ),
        )
        for number in range(count)
    ]


def _together(parts: Sequence[Measured], seconds: float) -> Load:
    latencies = histogram()
    slowest: dict[int, float] = {}
    for part in parts:
        latencies.decode_and_add(part.latencies)
        for slot, latency in part.slowest.items():
            slowest[slot] = max(latency, slowest.get(slot, 0.0))
    lasted = max(part.window.end - part.window.begin if part.window else seconds for part in parts)
    lasted = max(lasted, 1e-6)
    is_over_budget = any(part.guard and part.guard.refusals for part in parts)
    return Load(
        latencies=latencies,
        operations=sum(part.operations for part in parts),
        rate=sum(part.within for part in parts) / lasted,
        errors=sum((part.errors for part in parts), Counter()),
        cpu=sum(part.cpu for part in parts),
        busy=max(part.busy for part in parts),
        slowest=slowest,
        cut_short=lasted if is_over_budget else None,
    )


class _Process:
    def __init__(self, log: Path, clock: Path) -> None:
        self._pipe, theirs = Pipe()
        command = python_command("-m", MODULE, str(theirs.fileno()), str(clock))
        self._log = log
        self._child = spawn(command, log, pass_fds=[theirs.fileno()])
        self.handle = psutil.Process(self._child.pid)
        theirs.close()

    def tell(self, what: Job | Window) -> None:
        with suppress(OSError):  # `hear` says that it has gone
            self._pipe.send(what)

    async def hear(self, clock: Clock, timeout: float) -> Any:
        spoken = asyncio.create_task(readable(self._pipe))
        try:
            if not await clock.wait([spoken], timeout):
                raise TimeoutError
            return self._pipe.recv()
        except (EOFError, OSError) as error:  # a time-out is one of them
            why = f"silent for {timeout:.0f} s" if isinstance(error, TimeoutError) else "gone"
            raise BenchError(f"a process that puts load on is {why}", "\n".join(tail(self._log))) from error
        finally:
            await ended(spoken)

    async def stop(self) -> None:
        self._pipe.close()
        await self._child.stop(1.0)
