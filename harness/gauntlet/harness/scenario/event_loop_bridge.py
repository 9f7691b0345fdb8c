"""Lets a test's own code go on while a run is under way, and carries its requests to the run's event loop.

| cluster   | test    | driver    | the run's loop                                                       |
|-----------|---------|-----------|----------------------------------------------------------------------|
| real      | either  | `Beside`  | runs all the time, in another thread                                 |
| simulated | plain   | `InTurns` | runs only while the test waits for a request, so time stands still   |
| simulated | async   | `Shared`  | is the test's own, whose sleeps and time-outs take simulated time    |

In simulated time no two threads ever run at once, so a seed repeats exactly.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Coroutine
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import ExitStack
from typing import Any, Protocol, cast

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.targets import Target
from gauntlet.harness.tools.nestable_event_loop import Runner
from gauntlet.harness.tools.signal_handler_exceptions import cancelled_by_signal_errors


class Driver(Protocol):
    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Runs the coroutine in the run's event loop, blocks until it is done, and returns its result."""

    async def acall[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Runs the coroutine in the run's event loop, and awaits its result without blocking the caller's
        loop.
        """

    def close(self) -> None:
        """Stops driving the run's event loop for the test, and hands the loop back to the `Runner` that owns
        it. The run must have ended.
        """


def driver_for(target: Target, runner: Runner, is_async: bool) -> Driver:
    if not target.spec.features.virtual_time:
        return Beside(runner)
    if is_async:
        return Shared(cast(_Simulated, target), runner)
    return InTurns(runner)


class Beside:
    def __init__(self, runner: Runner) -> None:
        self._closed = asyncio.Event()
        turning: Future[asyncio.AbstractEventLoop] = Future()

        async def turn() -> None:
            turning.set_result(asyncio.get_running_loop())
            await self._closed.wait()

        with ExitStack() as stack:
            self._job = stack.enter_context(runner.submitted(lambda: runner.run(turn())))
            either: list[Future[Any]] = [self._job, turning]
            if self._job in wait(either, return_when=FIRST_COMPLETED).done:
                self._job.result()
            self._loop = turning.result()
            self._stack = stack.pop_all()

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        result = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return result.result()
        finally:
            result.cancel()  # a signal may have ended the wait

    async def acall[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._loop))

    def close(self) -> None:
        with self._stack:
            self._loop.call_soon_threadsafe(self._closed.set)
            self._job.result()


class InTurns:
    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._turn = threading.Lock()  # a test may have threads of its own

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        with self._turn:
            return self._runner.run(work)

    async def acall[T](self, work: Coroutine[Any, Any, T]) -> T:
        return self.call(work)

    def close(self) -> None:
        """Does nothing: this driver runs the event loop only during each request of the test, so it has
        nothing to release.
        """


class _Simulated(Protocol):
    def move_time_here(self) -> None: ...


class Shared:
    """The driver for an async test on a simulated cluster, which runs the cluster in the test's own event
    loop.

    It must be created and closed in that loop.
    """

    def __init__(self, target: _Simulated, runner: Runner) -> None:
        self._target, self._runner = target, runner
        with ExitStack() as stack:
            stack.enter_context(cancelled_by_signal_errors())
            stack.callback(lambda: runner.run(self._take_time_back()))
            target.move_time_here()
            self._stack = stack.pop_all()

    async def _take_time_back(self) -> None:
        self._target.move_time_here()

    def call[T](self, work: Coroutine[Any, Any, T]) -> T:
        work.close()
        raise HarnessError("the simulated cluster runs in this test's event loop: use `await` and `acall`")

    async def acall[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await work

    def close(self) -> None:
        self._stack.close()
