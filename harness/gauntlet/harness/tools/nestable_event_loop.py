"""An event loop that can be driven both from plain code and from inside another event loop.

A thread runs one loop at a time, so for a caller inside a loop the work moves to a second thread. That thread
lasts until `close`, because Linux kills our child processes when the thread that started them ends.
"""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, nullcontext
from types import BuiltinFunctionType
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.interrupt import answered_by, interrupted
from gauntlet.harness.tools.signal_handler_exceptions import cancelled_by_signal_errors


class Runner:
    def __init__(self, real_time: bool = False) -> None:
        """Creates a runner of coroutines on its own event loop.

        With `real_time`, `run` refuses to work while time.monotonic is frozen, as by freezegun.
        """
        self.closed, self._real_time = False, real_time
        self._runner = asyncio.Runner()
        self._thread = ThreadPoolExecutor(1, "gauntlet")
        self._loop: asyncio.AbstractEventLoop | None = None
        self._abandoned: Future[None] | None = None  # done once the caller of the thread's job stops waiting

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        if self._real_time and _clock_is_frozen():
            work.close()
            raise HarnessError(
                "time.monotonic is frozen, as by freezegun, and a real cluster needs it to run: freeze the"
                " clock only around your own code, or pass tick=True"
            )
        return self.blocking(lambda: self._runner.run(self._cancellable(work)))

    def blocking[T](self, job: Callable[[], T]) -> T:
        """Calls `job`, a function that may use `run`, and returns its result. If the caller is inside another
        event loop, the job runs in the runner's thread.
        """
        if not self._in_another_loop():
            return job()
        # asyncio's own handler of Ctrl-C would wait for the loop that we block.
        with self.submitted(job) as result, answered_by(interrupted) if _gets_signals() else nullcontext():
            return result.result()

    async def awaiting[T](self, job: Callable[[], T]) -> T:
        """Runs `job` in the runner's thread and returns its result, without blocking the caller's event loop.

        If cancelled, it blocks until the job has cleaned up.
        """
        with self.submitted(job) as result:
            return await asyncio.wrap_future(result)

    def close(self) -> None:
        self.blocking(self._runner.close)
        self._thread.shutdown(wait=False)
        self.closed = True

    def _in_another_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is not self._loop
        except RuntimeError:
            return False

    @contextmanager
    def submitted[T](self, job: Callable[[], T]) -> Iterator[Future[T]]:
        """Runs `job` in the runner's thread during the `with` block, and yields its future.

        If the job is not done when the block ends, it is cancelled and waited for.
        """
        abandoned: Future[None] = Future()

        def in_thread() -> T:
            self._abandoned = abandoned
            try:
                return job()
            finally:
                self._abandoned = None

        result = self._thread.submit(in_thread)
        try:
            with _SIGNALS.raised() if _gets_signals() else nullcontext():
                yield result
        finally:
            if not result.cancel():
                abandoned.set_result(None)
                wait([result])

    async def _cancellable[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Awaits `work`, and cancels it if a signal handler raises, or if the thread that submitted the
        current job (a function that runs coroutines on this loop) stops waiting for it.

        Only the first coroutine of such an abandoned job is cancelled, because later ones clean up.
        """
        loop = self._loop = asyncio.get_running_loop()
        abandoned, self._abandoned = self._abandoned, None
        if abandoned is None:
            with cancelled_by_signal_errors():
                return await work
        task = loop.create_task(work)
        abandoned.add_done_callback(lambda _: task.done() or loop.call_soon_threadsafe(task.cancel))
        return await task


def _clock_is_frozen() -> bool:
    if isinstance(time.monotonic, BuiltinFunctionType):
        return False
    before = time.monotonic()
    time.sleep(0.002)
    return time.monotonic() == before


def _gets_signals() -> bool:
    return threading.current_thread() is threading.main_thread()


class _Signals:
    """Makes SIGTERM and SIGHUP raise KeyboardInterrupt while the main thread waits for jobs, which may end in
    any order. So a cancelled CI job still removes its keys from an external cluster.
    """

    def __init__(self) -> None:
        self._waiting = 0
        self._handlers = ExitStack()

    @contextmanager
    def raised(self) -> Iterator[None]:
        if not self._waiting:
            self._handlers.enter_context(answered_by(interrupted, (signal.SIGTERM, signal.SIGHUP)))
        self._waiting += 1
        try:
            yield
        finally:
            self._waiting -= 1
            if not self._waiting:
                self._handlers.close()


_SIGNALS = _Signals()
