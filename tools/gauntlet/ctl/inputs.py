"""Signal handling and reading of lines from stdin, for commands that run in an event loop."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

from gauntlet.ctl.deferred import asyncio


@contextmanager
def cancelled_by_signals() -> Iterator[None]:
    """Makes SIGINT and SIGTERM cancel the current task during the block, so that the task can clean up."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    numbers = (signal.SIGINT, signal.SIGTERM)
    for number in numbers:
        loop.add_signal_handler(number, task.cancel)
    try:
        yield
    finally:
        for number in numbers:
            loop.remove_signal_handler(number)


async def read_line(stdin: BinaryIO) -> str:
    """Reads a line from `stdin` without blocking the event loop, so that watches keep running.

    The result includes the line ending, and is empty at the end of the input.
    """
    from concurrent.futures import Future  # slow to load

    line: Future[bytes] = Future()
    line.set_running_or_notify_cancel()

    def read() -> None:
        try:
            line.set_result(stdin.readline())
        except OSError as error:
            line.set_exception(error)

    # Not in the loop's executor, which the end of the process would wait for.
    threading.Thread(target=read, daemon=True).start()
    return os.fsdecode(await asyncio.wrap_future(line))
