"""Executes each run of a hunt in a process of its own, with a limit on how many run at once.

A process that hangs, is killed or runs out of memory loses only its own run.

The processes are forked, so they inherit the loaded modules. Threads do not survive a fork, and grpcio would
wait forever for its own. So if this process has threads, as in a user's tests, a fork server without threads
is used.
"""

from __future__ import annotations

import asyncio
import gc
import itertools
import multiprocessing
import os
import shutil
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final, Self

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome, outcome_of
from gauntlet.harness.hunt.bug_report import write_report
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.reproducer_writer import MEMBERS, write_script
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.base import PATIENCE
from gauntlet.harness.tools.cancel_safe_asyncio import readable, shielded
from gauntlet.harness.tools.die_with_parent import end_with
from gauntlet.harness.tools.machine_load import cores
from gauntlet.harness.tools.safe_python_launch import no_fork_warning, restore_environment, start_fork_server
from gauntlet.harness.tools.watchdog import scratch

LONGEST: Final = 300.0  # seconds that a run may take beside its load, unless members are slow
YOUNG_OBJECTS: Final = 50_000  # between two collections; a run keeps most of what it does not free at once


class WorkersLost(HarnessError):
    """Raised when no workers are available for further runs."""


class Workers:
    """A pool that executes each run in a process of its own. Use it as an async context manager.

    `size` is the number of concurrent runs, or 0 for one per core.
    """

    def __init__(self, size: int = 0) -> None:
        self.size = size or cores()
        self._entered = ExitStack()
        self._numbers = itertools.count()
        alone = threading.active_count() == 1
        self._context = (
            multiprocessing.get_context("fork") if alone else multiprocessing.get_context("forkserver")
        )
        if not alone:
            ours = [name for name in list(sys.modules) if name.startswith("gauntlet.")]
            self._context.set_forkserver_preload(["__main__", *ours])
            start_fork_server()

    async def __aenter__(self) -> Self:
        self._free = asyncio.Semaphore(self.size)
        self._scratch = self._entered.enter_context(scratch())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._entered.close()

    async def run(self, plan: Plan, path: Path | None = None) -> Outcome:
        """Runs the plan as soon as a worker is free, and returns the outcome.

        The run directory is kept in `path`, without a report, only if the run shows a symptom. A cancelled
        run leaves no files, and ends at once unless it has to heal faults on an external cluster.
        """
        place = path or self._scratch / str(next(self._numbers))
        outcome = Outcome(plan)
        try:
            async with self._free:
                outcome = await self.attempt(plan, place)
        except _Ended as error:
            outcome = Outcome(plan, failed=str(error))
        finally:
            if path is None or not outcome.symptoms:
                outcome = outcome.gone()
                shutil.rmtree(place, ignore_errors=True)
        return outcome

    async def attempt(self, plan: Plan, place: Path) -> Outcome:
        """Runs the plan in a new process and returns the outcome. The run's files are left in `place`."""
        outcome: Outcome = await self._do(
            plan.duration + PATIENCE * LONGEST, outcome_of, plan, place, heals=not plan.spec.features.managed
        )
        return outcome

    async def call[T](self, seconds: float, function: Callable[..., T], *arguments: object) -> T:
        """Calls the function in a new process as soon as a worker is free, and returns its result.

        Raises HarnessError if the process gives no result within `seconds`.
        """
        try:
            async with self._free:
                result: T = await self._do(seconds, function, *arguments)
        except _Ended as error:
            raise HarnessError(str(error)) from error
        return result

    async def write_report(self, finding: Finding, folder: Path) -> None:
        """Writes the finding's report in a worker process. If that takes too long, the report is skipped,
        since the run itself is saved.
        """
        async with self._free:
            with suppress(_Ended):
                await self._do(LONGEST, write_report, finding, folder)

    async def write_script(
        self, finding: Finding, folder: Path, tries: int, left: Callable[[], float]
    ) -> int:
        """Writes a script that reproduces the finding, and returns in how many of its tries the finding
        showed.

        Returns 0 if there is no such script, or if none was ready within the seconds that `left` returns.
        """
        async with self._free:
            seconds = min(left(), 2 * LONGEST)
            if seconds <= 0:
                return 0
            try:
                return int(await self._do(seconds, write_script, finding, folder, tries, seconds))
            except _Ended:
                shutil.rmtree(folder / MEMBERS, ignore_errors=True)
                return 0

    async def _do(
        self, seconds: float, function: Callable[..., object], *arguments: object, heals: bool = False
    ) -> Any:
        """Calls the function in a new process and returns its result. Raises `_Ended` if none comes in time.

        With `heals`, the process gets SIGTERM and time to heal its faults before it is killed.
        """
        ours, theirs = self._context.Pipe(duplex=False)
        process = self._context.Process(target=_live, args=(theirs, function, arguments), daemon=True)
        with no_fork_warning():
            process.start()
        theirs.close()
        try:
            async with asyncio.timeout(seconds):
                await readable(ours)
            return ours.recv()
        except EOFError as error:
            process.join()
            raise _Ended(f"the process of a run ended with {process.exitcode}") from error
        except TimeoutError as error:
            raise _Ended(f"a run had not ended after {seconds:.0f} s") from error
        finally:
            try:
                if heals and not ours.poll():
                    process.terminate()
                    await shielded(_last_word(ours))
            finally:
                ours.close()
                process.kill()
                process.join()


async def _last_word(pipe: Connection) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(LONGEST):
            await readable(pipe)


class _Ended(Exception):
    """Raised when a worker process exits or times out without a result."""


def _live(answer: Connection, function: Callable[..., object], arguments: tuple[object, ...]) -> None:
    """Calls the function, sends its result to `answer` and exits. This is the main function of a worker
    process.

    SIGINT and SIGHUP from the terminal are ignored, because the parent process handles them.
    """
    end_with(os.getppid())
    restore_environment()
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    gc.freeze()  # what was inherited is not looked at again, and so not copied
    gc.set_threshold(YOUNG_OBJECTS)
    answer.send(function(*arguments))
    sys.stdout.flush()
    os._exit(0)  # grpcio's threads have nothing left to do
