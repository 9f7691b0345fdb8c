"""The Runtime of commands that do several things at once, or have something to release on Ctrl-C."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from typing import BinaryIO

from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.ctl import PROGRAM
from gauntlet.ctl.console import Console
from gauntlet.ctl.execute import execute
from gauntlet.ctl.failure import Exit
from gauntlet.ctl.runtime import STAGGER_SECONDS, Dialing, Runtime


async def execute_in_loop(arguments: Sequence[str], console: Console, program: str = PROGRAM) -> int:
    """The exit code of any command. Cancelling the task acts as Ctrl-C does."""
    if console.environment.get("ETCDCTL_API") == "2":
        from gauntlet.ctl.v2.execute import execute_v2

        return await execute_v2(arguments, console, program)
    try:
        return await execute(arguments, console, program, EventLoop())
    except asyncio.CancelledError:
        console.complain("Error: context canceled")
        return int(Exit.ERROR)


class EventLoop(Runtime[Http2Channel]):
    def channel(self, url: str, dialing: Dialing) -> Http2Channel:
        return Http2Channel(url, **dialing._asdict())

    async def first_ready(
        self, channels: Sequence[Http2Channel], seconds: float, unconnected: Callable[[], None]
    ) -> Http2Channel:
        async def dial(rank: int, channel: Http2Channel) -> Http2Channel:
            await asyncio.sleep(rank * STAGGER_SECONDS)
            await channel.ready()
            return channel

        dials = [asyncio.create_task(dial(*each)) for each in enumerate(channels)]
        try:
            while not any(each.done() for each in dials):
                try:
                    await asyncio.wait(dials, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    if not any(each.done() for each in dials):
                        unconnected()
            return next(each for each in dials if each.done()).result()
        finally:
            for each in dials:
                each.cancel()

    def timeout(self, seconds: float) -> asyncio.Timeout:
        return asyncio.timeout(seconds)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


@contextmanager
def cancelled_by_signals() -> Iterator[None]:
    """Meanwhile SIGINT and SIGTERM cancel the current task, which can then clean up."""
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
    """With its line end; empty at the end of the input. Watches go on while it waits."""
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
