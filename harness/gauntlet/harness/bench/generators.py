"""The processes that put load on a cluster, and what they measured together.

They are started once and stay. Each is told when to begin and when to end, in the clock that all processes of
a machine share.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from math import isclose
from multiprocessing import Pipe
from pathlib import Path
from typing import Any, Final, Self

from gauntlet.harness.bench.histogram import Histogram
from gauntlet.harness.bench.job import GRACE, Job, Measured, histogram
from gauntlet.harness.bench.loads import SETUP_SECONDS, writes
from gauntlet.harness.bench.loops import Window
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.python import python_command
from gauntlet.harness.tools.spawn import spawn, tail
from gauntlet.harness.tools.tasks import readable, shielded

MODULE: Final = "gauntlet.harness.bench.generator"
WARM_UP: Final = 0.2  # of the time that counts, before it
SOON: Final = 0.02  # seconds from our word to the first request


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
    cut_short: float | None = None  # seconds after which the write budget ended it


class Generators:
    """Use it as an async context manager."""

    def __init__(self, processes: int, directory: Path) -> None:
        self._count = processes
        self._directory = directory
        self._processes: list[_Process] = []

    async def __aenter__(self) -> Self:
        self._processes = [
            _Process(self._directory / f"client-{number + 1}.log") for number in range(self._count)
        ]
        return self

    async def __aexit__(self, *_: object) -> None:
        await asyncio.gather(*(process.stop() for process in self._processes))

    async def measure(
        self, job: Job, seconds: float, ready: Callable[[], Awaitable[object]], lag: float = 0.0
    ) -> Load:
        """`ready` is awaited when all clients are connected, before the first request. `lag`: the seconds
        that an answer takes, by which the warm-up is longer. BenchError where there is no measurement."""
        try:
            return await self._measure(job, seconds, ready, lag)
        except asyncio.CancelledError:
            await shielded(self.__aexit__())  # or they would write on while their keys are removed
            raise

    async def _measure(
        self, job: Job, seconds: float, ready: Callable[[], Awaitable[object]], lag: float
    ) -> Load:
        parts = list(zip(self._processes, shares(job, self._count), strict=False))
        for process, part in parts:
            process.tell(part)
        said = [await process.hear(SETUP_SECONDS * 2) for process, _ in parts]
        if fit := not any(said):
            await ready()
        start = time.monotonic() + SOON
        warms_up = fit and not (job.guard and writes(job.load))  # that could take all of the budget
        begin = start + (WARM_UP * seconds + lag) * warms_up
        for (process, _), problem in zip(parts, said, strict=True):
            if not problem:
                process.tell(Window(start, begin, begin + seconds * fit))
        found = [
            problem or await process.hear(seconds * 2 + GRACE + SETUP_SECONDS)
            for (process, _), problem in zip(parts, said, strict=True)
        ]
        for problem in found:
            if isinstance(problem, str):
                raise BenchError(problem)
        if job.guard is not None:
            job.guard.join([part.guard for part in found])
        return _together(found, seconds)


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
    for part in parts:
        latencies.decode_and_add(part.latencies)
    lasted = max(part.window.end - part.window.begin if part.window else seconds for part in parts)
    cut_short = None if isclose(lasted, seconds, abs_tol=1e-6) else max(lasted, 1e-6)
    return Load(
        latencies=latencies,
        operations=sum(part.operations for part in parts),
        rate=sum(part.within for part in parts) / (cut_short or seconds),
        errors=sum((part.errors for part in parts), Counter()),
        cpu=sum(part.cpu for part in parts),
        busy=max(part.busy for part in parts),
        cut_short=cut_short,
    )


class _Process:
    def __init__(self, log: Path) -> None:
        self._pipe, theirs = Pipe()
        command = python_command("-m", MODULE, str(theirs.fileno()))
        self._log = log
        self._child = spawn(command, log, pass_fds=[theirs.fileno()])
        theirs.close()

    def tell(self, what: Job | Window) -> None:
        with suppress(OSError):  # `hear` says that it has gone
            self._pipe.send(what)

    async def hear(self, timeout: float) -> Any:
        try:
            async with asyncio.timeout(timeout):
                await readable(self._pipe)
            return self._pipe.recv()
        except (EOFError, OSError) as error:  # a time-out is one of them
            why = f"silent for {timeout:.0f} s" if isinstance(error, TimeoutError) else "gone"
            raise BenchError(f"a process that puts load on is {why}", "\n".join(tail(self._log))) from error

    async def stop(self) -> None:
        self._pipe.close()
        await self._child.stop(1.0)
