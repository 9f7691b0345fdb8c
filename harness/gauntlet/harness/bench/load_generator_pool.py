"""Controls the load generator processes of a benchmark, and merges their measurements.

The processes are reused from one measurement to the next, unless one fails. Each gets its start and end time
on a clock that it shares with the harness. Several loads can run at once, each in its own processes.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from multiprocessing import Pipe
from pathlib import Path
from typing import Any, Final, Self

import psutil
from gauntlet.harness.bench.generator_job import GRACE, Job, Measured, Turn, histogram
from gauntlet.harness.bench.histogram import Histogram
from gauntlet.harness.bench.loads import SETUP_SECONDS, writes
from gauntlet.harness.bench.pausable_clock import Clock
from gauntlet.harness.bench.request_loops import Window
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.cancel_safe_asyncio import ended, readable, shielded
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.spawn import spawn, tail

MODULE: Final = "gauntlet.harness.bench.generator_process"
WARM_UP: Final = 0.2  # of the time that counts, before it
SOON: Final = 0.02  # seconds from our word to the first request
OPEN_END: Final = 3600.0  # seconds by which a load may outlast its planned time, beside an activity


class BenchError(HarnessError):
    """Raised if a benchmark measurement cannot be made. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Load:
    """The combined measurements of all generator processes that ran one load."""

    latencies: Histogram  # us
    operations: int
    rate: float  # operations a second in the window
    errors: Counter[str]
    cpu: float  # seconds of the processes
    busy: float  # the busiest one: at 1.0 it is the client that is measured
    slowest: Mapping[int, float]  # as in `Tally`
    kinds: Mapping[str, Histogram]  # the latencies again, by kind of request
    cut_short: float | None = None  # seconds after which the write budget ended it


class Generators:
    """A pool of load generator processes, used as an async context manager. Its methods raise BenchError if a
    load fails.

    After `connect`, call either `run`, or `begin_turns`, `take_turn` several times, and `end_turns`. `run`,
    `take_turn` and `end_turns` return one result for each job.
    """

    def __init__(self, processes: int, directory: Path) -> None:
        """Creates an empty pool of load generators, which will use up to `processes` processes for each job.

        `directory` holds their logs and their shared clock file.
        """
        self._count = processes
        self._directory = directory
        self._processes: list[_Process] = []
        self._teams: list[list[_Process]] = []  # by job
        self.jobs: Sequence[Job] = ()

    async def __aenter__(self) -> Self:
        self._directory.mkdir(parents=True, exist_ok=True)
        self.clock = Clock(self._directory / "clock")
        self._start_processes(self._count)
        return self

    async def __aexit__(self, *_: object) -> None:
        processes, self._processes = self._processes, []
        await asyncio.gather(*(process.stop() for process in processes))

    @property
    def processes(self) -> list[psutil.Process]:
        return [process.handle for process in self._processes]

    async def connect(self, *jobs: Job) -> None:
        """Distributes the jobs over the generator processes, and returns when all clients are connected and
        ready. The jobs share one request guard and one write budget.
        """
        self.jobs = jobs
        divided = shares(jobs, self._count)
        self._start_processes(sum(map(len, divided)))
        free = iter(self._processes)
        self._teams = [[next(free) for _ in parts] for parts in divided]
        for team, parts in zip(self._teams, divided, strict=True):
            for process, part in zip(team, parts, strict=True):
                process.tell(part)
        await self._hear_all(SETUP_SECONDS)

    async def run(
        self, seconds: float, lag: float = 0.0, during: Callable[[], Awaitable[object]] | None = None
    ) -> list[Load]:
        """Runs the loads for `seconds` after their warm-up, and returns the measurements of each.

        The warm-up is extended by `lag`, the seconds that a response takes. If `during` is given, it is
        awaited after the warm-up, and the loads last until it returns.
        """
        warm_up = WARM_UP * seconds + lag
        if any(job.guard and writes(job.load) for job in self.jobs):  # A warm-up could take all the budget.
            warm_up = 0.0
        if during is None:
            self._tell_window(SOON, warm_up, seconds)
            return await self._collect(warm_up + seconds)
        self._tell_window(SOON, warm_up, seconds + OPEN_END)
        async with self._stopped_on_failure():
            await asyncio.sleep(SOON + warm_up)
            await during()
        self.clock.load_is_over = True
        return await self._collect(0.0)

    def begin_turns(self, seconds: float) -> Window:
        """Prepares a benchmark measurement of `seconds` that is taken in short turns, so that targets can
        alternate.

        It pauses the measurement clock, which runs only during this target's turns. Returns the time window
        on that clock that the turns must fill.
        """
        self.clock.pause()
        self._window = self._tell_window(0.0, WARM_UP * seconds, seconds)
        return self._window

    async def take_turn(self, until: float) -> list[Turn]:
        """Runs the loads for one turn, and returns a report for each job.

        Callers start operations until the measurement clock reaches `until`. The clock runs until all have
        finished.
        """
        self.clock.resume()
        self._tell_all(until)
        reports = await self._hear_all(self._window.end - self.clock.time())
        self.clock.pause()
        return [
            Turn(sum(turn.operations for turn in team), sum(turn.overtime for turn in team))
            for team in reports
        ]

    async def end_turns(self) -> list[Load]:
        self.clock.resume()
        self._tell_all(None)
        return await self._collect(0.0)

    def _start_processes(self, count: int) -> None:
        for number in range(len(self._processes), count):
            log = self._directory / f"client-{number + 1}.log"
            self._processes.append(_Process(log, self._directory / "clock"))

    def _tell_all(self, what: Window | float | None) -> None:
        for team in self._teams:
            for process in team:
                process.tell(what)

    def _tell_window(self, delay: float, warm_up: float, seconds: float) -> Window:
        self.clock.load_is_over = False
        start = self.clock.time() + delay
        window = Window(start, start + warm_up, start + warm_up + seconds)
        self._tell_all(window)
        return window

    async def _collect(self, seconds: float) -> list[Load]:
        """Waits for the loads, which are due to end in `seconds`, and returns the measurements of each."""
        reports: list[list[Measured]] = await self._hear_all(seconds)
        if (guard := self.jobs[0].guard) is not None:
            guard.join([part.guard for team in reports for part in team if part.guard])
        return list(map(_together, reports))

    async def _hear_all(self, seconds: float) -> list[list[Any]]:
        """Returns the next message from each generator process, grouped by job. The messages are expected
        within `seconds`.
        """
        timeout = 2 * seconds + GRACE + SETUP_SECONDS
        async with self._stopped_on_failure():
            return [[await process.hear(self.clock, timeout) for process in team] for team in self._teams]

    @asynccontextmanager
    async def _stopped_on_failure(self) -> AsyncIterator[None]:
        """Stops all generator processes if the block raises. Otherwise they would keep writing while their
        keys are being removed.
        """
        try:
            yield
        except BaseException:
            self.clock.resume()
            await shielded(self.__aexit__())
            raise


def shares(jobs: Sequence[Job], processes: int) -> list[list[Job]]:
    """Splits each job into one share for each generator process. A job with too few connections or callers
    gets fewer processes.

    Watchers are not split: each process writes its own key, which has the full number of watchers.
    """
    counts = [min(processes, job.connections, job.callers) for job in jobs]
    total, guard = sum(counts), jobs[0].guard
    guards = guard.split(total, jobs[0].budget) if guard else []

    def share(job: Job, count: int, number: int, part: int) -> Job:
        """Returns the portion of a benchmark load (`job`) that process `number` of `count` generates.

        Its connections, callers and rate are divided among those processes. `part` is the portion's index
        among those of all jobs.
        """

        def of(whole: int, number: int = number) -> int:
            return len(range(number, whole, count))

        # Each goes on where the connections of those before have ended.
        first = sum(of(job.connections, before) for before in range(number)) % len(job.endpoints)
        return replace(
            job,
            endpoints=job.endpoints[first:] + job.endpoints[:first],
            connections=of(job.connections),
            callers=of(job.callers),
            rate=job.rate / count,
            limit=of(job.limit),
            guard=guards[part] if guards else None,
            sizes=replace(
                job.sizes,
                part=part,
                lease_ids=guard.leases[part::total] if guard else None,
                leases=max(1, of(job.sizes.leases)),
            ),
        )

    return [
        [share(job, count, number, sum(counts[:index]) + number) for number in range(count)]
        for index, (job, count) in enumerate(zip(jobs, counts, strict=True))
    ]


def _together(parts: Sequence[Measured]) -> Load:
    latencies = histogram()
    kinds: defaultdict[str, Histogram] = defaultdict(histogram)
    slowest: dict[int, float] = {}
    for part in parts:
        latencies.decode_and_add(part.latencies)
        for kind, encoded in part.kinds.items():
            kinds[kind].decode_and_add(encoded)
        for slot, latency in part.slowest.items():
            slowest[slot] = max(latency, slowest.get(slot, 0.0))
    lasted = max(1e-6, *(part.window.end - part.window.begin for part in parts))
    is_over_budget = any(part.guard and part.guard.refusals for part in parts)
    return Load(
        latencies=latencies,
        operations=sum(part.operations for part in parts),
        rate=sum(part.within for part in parts) / lasted,
        errors=sum((part.errors for part in parts), Counter()),
        cpu=sum(part.cpu for part in parts),
        busy=max(part.busy for part in parts),
        slowest=slowest,
        kinds=dict(kinds),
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

    def tell(self, what: Job | Window | float | None) -> None:
        with suppress(OSError):  # `hear` says that it has gone
            self._pipe.send(what)

    async def hear(self, clock: Clock, timeout: float) -> Any:
        spoken = asyncio.create_task(readable(self._pipe))
        try:
            if not await clock.wait([spoken], timeout):
                raise TimeoutError
            message = self._pipe.recv()
        except (EOFError, OSError) as error:  # a time-out is one of them
            why = f"silent for {timeout:.0f} s" if isinstance(error, TimeoutError) else "gone"
            raise BenchError(f"a process that puts load on is {why}", "\n".join(tail(self._log))) from error
        finally:
            await ended(spoken)
        if isinstance(message, str):
            raise BenchError(message)
        return message

    async def stop(self) -> None:
        self._pipe.close()
        await self._child.stop(1.0)
