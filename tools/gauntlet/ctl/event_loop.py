"""The asyncio-based Runtime, for commands that do several things at once or must clean up on Ctrl-C."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.ctl import PROGRAM
from gauntlet.ctl.console import Console
from gauntlet.ctl.failure import Exit
from gauntlet.ctl.runtime import STAGGER_SECONDS, Dialing, Runtime


def execute_in_new_loop(arguments: Sequence[str], console: Console, program: str = PROGRAM) -> int:
    return asyncio.run(execute_in_loop(arguments, console, program))


async def execute_in_loop(arguments: Sequence[str], console: Console, program: str = PROGRAM) -> int:
    """Runs any command in the current event loop and returns its exit code.

    Cancelling the task has the same effect as Ctrl-C.
    """
    if console.environment.get("ETCDCTL_API") == "2":
        from gauntlet.ctl.v2.execute import execute_v2

        return await execute_v2(arguments, console, program)
    from gauntlet.ctl.execute import execute  # with protobuf, which v2 does without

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
