"""asyncio helpers that never leave work running behind, even if the caller is cancelled.

`asyncio.shield` protects work from cancellation, but its caller does not wait for it, so it may still be
running when the loop closes. Work given to these functions has ended when they return or raise.
"""

from __future__ import annotations

import asyncio
import ctypes
import math
import threading
from collections.abc import Callable, Coroutine, Iterable
from functools import cache
from multiprocessing.connection import Connection
from typing import Any

from gauntlet.harness.tools.interrupt import answered_by

POLL_SECONDS = 0.05


async def shielded[T](work: Coroutine[Any, Any, T]) -> T:
    """Runs the coroutine to completion, however often the caller is cancelled, and returns its result.

    If the caller was cancelled, CancelledError is raised afterwards, with any error of the work as its cause.
    """
    task = asyncio.ensure_future(work)
    cancelled: asyncio.CancelledError | None = None
    while not task.done():
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled from (None if task.cancelled() else task.exception())
    return task.result()


async def in_thread[T](work: Callable[[], T]) -> T:
    """Runs `work` in a thread and returns its result. If the caller is cancelled, the work gets
    KeyboardInterrupt at its next line of Python, as it would from Ctrl-C in the main thread.
    """
    lock = threading.Lock()  # no exception may be sent to a thread that has left the work
    thread: int | None = None
    is_cancelled = False

    def run() -> T:
        nonlocal thread
        try:
            try:
                with lock:
                    if is_cancelled:
                        raise KeyboardInterrupt
                    thread = threading.get_ident()
                return work()
            finally:
                with lock:
                    thread = None
        except KeyboardInterrupt:
            raise asyncio.CancelledError from None

    task = asyncio.ensure_future(asyncio.to_thread(run))
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        with lock:
            is_cancelled = True
            if thread is not None:
                interrupt = ctypes.py_object(KeyboardInterrupt)
                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), interrupt)
        await shielded(asyncio.wait([task]))
        raise


async def ended(*tasks: asyncio.Future[Any]) -> None:
    """Cancels the unfinished tasks and waits until all are done. Their results and errors are discarded."""
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def until_one_fails(*work: Coroutine[Any, Any, None]) -> None:
    """Runs the coroutines concurrently. If one fails or is cancelled, the others are cancelled."""
    tasks = [asyncio.ensure_future(part) for part in work]
    try:
        await asyncio.gather(*tasks)
    finally:
        await ended(*tasks)


async def wait_until(condition: Callable[[], object], seconds: float = math.inf) -> bool:
    """Polls the condition, and returns whether it became true within `seconds`."""
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not condition():
        if now() >= deadline:
            return False
        await asyncio.sleep(POLL_SECONDS)
    return True


def raise_errors(tasks: Iterable[asyncio.Future[Any]]) -> None:
    """Raises the exception of the first of the tasks that has failed, if any has."""
    for task in tasks:
        if task.done() and not task.cancelled():
            task.result()


def run_until_interrupted[T](
    work: Coroutine[Any, Any, T], run: Callable[[Coroutine[Any, Any, T]], T] = asyncio.run
) -> T:
    """Runs the coroutine with `run` and returns its result. The first signal cancels it, later ones do not
    disturb its cleanup, and KeyboardInterrupt is then raised.
    """
    if threading.current_thread() is not threading.main_thread():  # which alone gets signals
        return run(work)

    async def main() -> T:
        loop, task = asyncio.get_running_loop(), asyncio.ensure_future(work)
        cancel_once = cache(task.cancel)
        with answered_by(lambda: loop.call_soon_threadsafe(cancel_once)):
            return await task

    try:
        return run(main())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None


async def readable(pipe: Connection) -> None:
    """Waits until the pipe is readable: the other process has sent something, or has exited."""
    loop = asyncio.get_running_loop()
    there = asyncio.Event()
    loop.add_reader(pipe.fileno(), there.set)
    try:
        await there.wait()
    finally:
        loop.remove_reader(pipe.fileno())
