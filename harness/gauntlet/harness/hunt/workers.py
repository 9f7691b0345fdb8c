"""A process for each run, so many at a time. One that hangs, is killed or runs out of memory costs its run
and nothing else.

They are forked: what this process has loaded, they have. Threads don't survive that, and grpcio waits for its
own for ever; where there are any, as in somebody's tests, the processes come from one that has none.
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
from typing import Any, Final, Self, TypeVar

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome, outcome_of
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.report import write_report
from gauntlet.harness.hunt.reproducer_writer import MEMBERS, write_script
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.base import PATIENCE
from gauntlet.harness.tools.machine_load import cores
from gauntlet.harness.tools.python import restore_environment, start_fork_server
from gauntlet.harness.tools.spawn_launcher import end_with
from gauntlet.harness.tools.tasks import readable, shielded
from gauntlet.harness.tools.watchdog import scratch

T = TypeVar("T")

LONGEST: Final = 300.0  # seconds that a run may take beside its load, unless members are slow
YOUNG_OBJECTS: Final = 50_000  # between two collections; a run keeps most of what it does not free at once


class WorkersLost(HarnessError):
    """No further run can be made."""


class Workers:
    """`size`: how many runs at a time; 0: as many as there are cores. Use it as a context manager."""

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
        """Waits for its turn. The run stays in `path`, without a report, if it shows something. One that is
        cancelled leaves nothing, and ends at once unless it has to heal somebody's cluster."""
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
        """The run stays in the place."""
        outcome: Outcome = await self._do(
            plan.duration + PATIENCE * LONGEST, outcome_of, plan, place, heals=not plan.spec.features.managed
        )
        return outcome

    async def call(self, seconds: float, function: Callable[..., T], *arguments: object) -> T:
        """Waits for its turn, and returns what the function does in a process of its own.

        Raises HarnessError if the process gives no result within so many seconds.
        """
        try:
            async with self._free:
                result: T = await self._do(seconds, function, *arguments)
        except _Ended as error:
            raise HarnessError(str(error)) from error
        return result

    async def write_report(self, finding: Finding, folder: Path) -> None:
        """One that takes too long is done without: the run is there."""
        async with self._free:
            with suppress(_Ended):
                await self._do(LONGEST, write_report, finding, folder)

    async def write_script(
        self, finding: Finding, folder: Path, tries: int, left: Callable[[], float]
    ) -> int:
        """In how many tries it shows the finding; 0: there is none, or none came in the seconds that are
        left."""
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
        """What the function gives in a process of its own. One that `heals` is asked to end before it is
        killed."""
        ours, theirs = self._context.Pipe(duplex=False)
        process = self._context.Process(target=_live, args=(theirs, function, arguments), daemon=True)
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
    """A process gave no result."""


def _live(answer: Connection, function: Callable[..., object], arguments: tuple[object, ...]) -> None:
    """All that a process does. The terminal's signals are for the one that gives out the work."""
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
