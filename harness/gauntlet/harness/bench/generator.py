"""One process that puts load on a cluster. Started by generators.py, which tells it what to do.

It speaks through api.wire. What it is told comes over a pipe:

    we get a Job; we connect, prepare, and say None; we get a Window; we give a Measured; and so on, until
    the pipe ends. What goes wrong is said in a sentence, in place of None or of the Measured.
"""

from __future__ import annotations

import asyncio
import gc
import selectors
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from multiprocessing.connection import Connection
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.channel import channel
from gauntlet.harness.bench.job import GRACE, Job, Measured, measured
from gauntlet.harness.bench.loads import LOADS, SETUP_SECONDS
from gauntlet.harness.bench.loops import Loop, Window
from gauntlet.harness.confinement.guard import Refused
from gauntlet.harness.tools.tasks import ended
from google.protobuf.message import Message

FEW: Final = 500  # connections that `select` can wait for, which measures in microseconds; epoll does not


class _Scheduler:
    """The running loop with an exact clock: uvloop's counts milliseconds, and its timers may be one early."""

    time = staticmethod(time.monotonic)

    def call_at(self, when: float, callback: Callable[[], object]) -> None:
        def due() -> None:
            if time.monotonic() < when:
                self.call_at(when, callback)
            else:
                callback()

        asyncio.get_running_loop().call_later(when - time.monotonic(), due)


def _event_loop(job: Job) -> asyncio.AbstractEventLoop:
    """uvloop leaves the server most of the machine. But requests that are planned need finer timers."""
    if job.load in LOADS and not job.rate:
        with suppress(ImportError):  # it does not exist for every platform
            import uvloop

            return uvloop.new_event_loop()
    return asyncio.SelectorEventLoop(selectors.SelectSelector() if job.connections <= FEW else None)


async def measure(job: Job, pipe: Connection) -> Measured:
    async with AsyncExitStack() as stack:
        channels = [
            channel(job.endpoints[number % len(job.endpoints)], job.tls, job.guard)
            for number in range(job.connections)
        ]
        for each in channels:
            stack.push_async_callback(each.close)
        async with asyncio.timeout(SETUP_SECONDS):
            await asyncio.gather(*(each.ready() for each in channels))
        load = LOADS[job.load](job.sizes)
        calls = await load.begin(channels)
        pipe.send(None)
        window: Window = pipe.recv()
        over = asyncio.Event()
        loop = Loop(
            load.operation,
            calls,
            _Scheduler(),
            window,
            over.set,
            callers=0 if job.rate else job.callers,
            rate=job.rate,
        )
        cpu = time.process_time()
        try:
            async with asyncio.timeout(window.end + GRACE - time.monotonic()):
                await over.wait()
        except TimeoutError:
            loop.give_up()
        return measured(loop.tally, time.process_time() - cpu)


def work(job: Job, pipe: Connection) -> Measured | str:
    """Without garbage collection, which would stand in the way of answers now and then."""
    gc.collect()
    gc.disable()
    try:
        with asyncio.Runner(loop_factory=lambda: _event_loop(job)) as runner:
            return replace(runner.run(_of(job, pipe)), guard=job.guard)
    except (RpcError, OSError, Refused) as error:
        return f"{job.load}: {type(error).__name__ if not str(error) else error}"
    finally:
        gc.enable()


def _of(job: Job, pipe: Connection) -> Coroutine[None, None, Measured]:
    if job.load in LOADS:
        return measure(job, pipe)
    from gauntlet.harness.bench.steps import measure_steps  # grpcio, and all workloads

    return measure_steps(job, pipe)


def main(pipe: Connection) -> None:
    while True:
        try:
            job: Job = pipe.recv()
        except EOFError:
            return
        pipe.send(work(job, pipe))


async def send_all(to: Http2Channel, path: str, requests: Iterator[Message], callers: int = 8) -> None:
    """Unary calls, so many at a time. RpcError."""

    async def send() -> None:
        for request in requests:
            await to.unary(path, request.SerializeToString(), SETUP_SECONDS)

    tasks = [asyncio.create_task(send()) for _ in range(callers)]
    try:
        for task in tasks:
            await task
    finally:
        await ended(*tasks)


if __name__ == "__main__":
    main(Connection(int(sys.argv[1])))
