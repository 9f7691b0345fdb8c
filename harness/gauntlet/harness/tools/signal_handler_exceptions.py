"""Delivers an exception that a signal handler raises, such as pytest-timeout's, to Gauntlet's caller.

Python runs a handler between any two steps of the main thread. Its exception would surface in a simulated
member, a workload or a check and be mistaken for their error, or in a callback and only be logged. So the
handlers are wrapped while a `with` block of this module runs, and these rules apply:

1. The exception is saved, and raised when the block ends, whatever the block's own outcome.
2. The task of an asynchronous block is cancelled, so it cleans up as after Ctrl-C.
3. If the event loop is then blocked for STUCK_SECONDS, CancelledError is raised in the code that blocks it.
4. A synchronous block is ended at once by KeyboardInterrupt, which no part of Gauntlet swallows.
5. A caller's own task that shares our loop gets the exception as it would without us.

A handler that is installed inside a block is not wrapped. Only the main thread gets signals.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import FrameType
from typing import Final

STUCK_SECONDS: Final = 3.0
_SIGNALS: Final = signal.valid_signals()


class _Block:
    """The state of one `with interrupted_by_signal_errors()` block: the exception that a signal handler
    raised.
    """

    def __init__(self) -> None:
        self.error: BaseException | None = None

    def fail(self, error: BaseException, _number: int) -> None:
        self.error = error

    def end(self) -> None:
        """A hook that is called when the `with` block exits, before any saved exception is raised."""


class _AsyncBlock(_Block):
    """The state of one `with cancelled_by_signal_errors()` block, whose task is cancelled if a handler
    raises.
    """

    def __init__(self, task: asyncio.Task[object]) -> None:
        super().__init__()
        self.loop = task.get_loop()
        self.stuck = False
        self._task = task
        self._cancelled = False
        self._ended = threading.Event()
        self._watcher: threading.Thread | None = None

    def fail(self, error: BaseException, number: int) -> None:
        super().fail(error, number)
        self.loop.call_soon_threadsafe(self._cancel)
        self._watcher = threading.Thread(target=self._watch, args=(number,), daemon=True)
        self._watcher.start()

    def end(self) -> None:
        self._ended.set()
        if self._watcher is not None:
            self._watcher.join()
        if self._cancelled:
            self._task.uncancel()  # the caller may catch the error and go on

    def unblock(self) -> None:
        """Raises CancelledError in the code that blocks the event loop, unless the `with` block has ended.

        It is called for the signal that `_watch` sends.
        """
        self.stuck = False
        if not self._ended.is_set():
            raise asyncio.CancelledError

    def _cancel(self) -> None:
        if self._ended.is_set():
            return
        self._cancelled = self._task.cancel()
        if not self._cancelled:
            # A fixture has entered the block in a task that is over, and the test runs in another.
            for task in asyncio.all_tasks(self.loop):
                task.cancel()

    def _watch(self, number: int) -> None:
        """Watches the event loop from another thread, after a signal such as a test's timeout has cancelled a
        task.

        Whenever the loop is stuck, it sends the signal `number` again, since nothing else ends a blocking
        call.
        """
        while self.loop.is_running():
            turned = threading.Event()
            self.loop.call_soon_threadsafe(turned.set)
            if self._ended.wait(STUCK_SECONDS):
                return
            if not turned.is_set() and self.loop.is_running():
                self.stuck = True
                signal.pthread_kill(threading.main_thread().ident or 0, number)


_blocks: list[_Block] = []  # that are running, the innermost last
_enclosing: ContextVar[_Block | None] = ContextVar("enclosing", default=None)  # a task's asynchronous block
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_blocks.clear)


class _Handler:
    """Wraps a signal handler, and passes an exception that it raises to this module's active `with`
    blocks.
    """

    def __init__(self, original: Callable[[int, FrameType | None], object]) -> None:
        self.original = original

    def __call__(self, number: int, frame: FrameType | None) -> None:
        for block in _blocks:
            if isinstance(block, _AsyncBlock) and block.stuck:
                block.unblock()
                return
        try:
            self.original(number, frame)
        except BaseException as error:
            blocks = [block for block in _blocks if _is_interrupted(block, frame)]
            # asyncio raises this for a second Ctrl-C, which is meant to cut the cleanup short.
            if not blocks or (number == signal.SIGINT and isinstance(error, KeyboardInterrupt)):
                raise
            for block in blocks:
                if block.error is None:
                    block.fail(error, number)
            if not isinstance(blocks[-1], _AsyncBlock):
                raise KeyboardInterrupt from None


def _is_interrupted(block: _Block, frame: FrameType | None) -> bool:
    """Returns whether a signal that arrives in `frame` interrupts Gauntlet's work inside the `with` block.

    False means that it hit the caller's own code, such as another task on the same event loop, which should
    get the signal handler's exception as usual.
    """
    if not isinstance(block, _AsyncBlock):
        return True
    if not block.loop.is_running():
        return False
    if asyncio.current_task(block.loop) is None:
        return True
    modules = (caller.f_globals.get("__name__", "") for caller, _ in traceback.walk_stack(frame))
    return any(module.startswith("gauntlet.") for module in modules)


@contextmanager
def interrupted_by_signal_errors() -> Iterator[None]:
    """Aborts the synchronous `with` block if a signal handler raises, and re-raises that exception at its
    end.
    """
    with _running(_Block()):
        yield


@contextmanager
def cancelled_by_signal_errors() -> Iterator[None]:
    """Cancels the current task if a signal handler raises, and re-raises that exception after the `with`
    block has cleaned up. Nested in another such block, it does nothing.
    """
    task = asyncio.current_task()
    if task is None or _enclosing.get() in _blocks:
        yield
        return
    block = _AsyncBlock(task)
    _enclosing.set(block)
    with _running(block):
        yield


@contextmanager
def _running(block: _Block) -> Iterator[None]:
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    _wrap_handlers()
    _blocks.append(block)
    try:
        yield
    except asyncio.CancelledError, KeyboardInterrupt:
        if block.error is None:
            raise
    finally:
        block.end()
        if block in _blocks:  # a forked child has none of its parent's
            _blocks.remove(block)
        if not _blocks:
            _unwrap_handlers()
        if block.error is not None:
            raise block.error


def _wrap_handlers() -> None:
    """Wraps every Python signal handler in a `_Handler`, except the default one for Ctrl-C: asyncio installs
    its orderly handler only in place of that one.
    """
    for number in _SIGNALS:
        handler = signal.getsignal(number)
        if callable(handler) and handler is not signal.default_int_handler:
            signal.signal(number, handler if isinstance(handler, _Handler) else _Handler(handler))


def _unwrap_handlers() -> None:
    for number in _SIGNALS:
        if isinstance(handler := signal.getsignal(number), _Handler):
            signal.signal(number, handler.original)
