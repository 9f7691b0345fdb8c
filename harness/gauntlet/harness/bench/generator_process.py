"""A load generator process, which load_generator_pool.py starts and controls over a pipe. It sends its
requests through api.wire.

The protocol on the pipe repeats these steps until the pipe is closed:

1. The process receives a Job. It connects, prepares, and replies None.
2. It receives a Window, runs the load, and replies with a Measured.

On an error, it sends a message as a string in place of the reply.

For a job that takes turns, the Window is followed by the end time of each turn, to which the process replies
with a Turn, and then by None.
"""

from __future__ import annotations

import asyncio
import gc
import selectors
import sys
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.bench.etcd_connections import Dialer
from gauntlet.harness.bench.generator_job import Job, Measured, measured, run_callers
from gauntlet.harness.bench.loads import BUILT_IN
from gauntlet.harness.bench.pausable_clock import Clock
from gauntlet.harness.bench.request_loops import Loop, Window
from gauntlet.harness.confinement.request_allow_list import Refused
from gauntlet.harness.engine.exception_summary import in_a_line, in_an_extension

FEW: Final = 500  # connections that `select` can wait for, which measures in microseconds; epoll does not


class _Scheduler:
    """Schedules callbacks on the running event loop by a precise clock. uvloop's own clock counts
    milliseconds, and its timers may fire one millisecond early.
    """

    def __init__(self, clock: Clock) -> None:
        self.time = clock.time

    def call_at(self, when: float, callback: Callable[[], object]) -> None:
        def due() -> None:
            if self.time() < when:
                self.call_at(when, callback)
            else:
                callback()

        asyncio.get_running_loop().call_later(when - self.time(), due)


def _event_loop(job: Job) -> asyncio.AbstractEventLoop:
    """Returns a new event loop for the job: uvloop for built-in closed-loop loads, and otherwise a selector
    loop.

    uvloop leaves the most CPU time to the server, but requests at a fixed rate need finer timers.
    """
    if job.load in BUILT_IN and not job.rate:
        with suppress(ImportError):  # it does not exist for every platform
            import uvloop

            return uvloop.new_event_loop()
    return asyncio.SelectorEventLoop(selectors.SelectSelector() if job.connections <= FEW else None)


async def measure(job: Job, pipe: Connection, clock: Clock) -> Measured:
    async with AsyncExitStack() as stack:
        dialer = Dialer(job.guard, job.user)
        endpoints = (job.endpoints[number % len(job.endpoints)] for number in range(job.connections))
        channels = await asyncio.gather(*(dialer.connect(stack, endpoint, job.tls) for endpoint in endpoints))
        load = BUILT_IN[job.load](job.sizes)
        calls = await load.begin(channels)
        pipe.send(None)
        window: Window = pipe.recv()
        over = asyncio.Event()
        loop = Loop(
            load.operation,
            calls,
            _Scheduler(clock),
            window,
            over.set,
            callers=0 if job.rate else job.callers,
            rate=job.rate,
            takes_turns=job.takes_turns,
            kind=lambda: load.kind,
        )
        cpu = time.process_time()
        await run_callers(job, loop, over, pipe, clock)
        loop.give_up()
        return measured(loop.tally, time.process_time() - cpu, clock.time())


def work(job: Job, pipe: Connection, clock: Clock) -> Measured | str:
    """Runs one job, and returns its measurements or an error message.

    Garbage collection is disabled meanwhile, because its pauses would delay responses.
    """
    gc.collect()
    gc.disable()
    try:
        with asyncio.Runner(loop_factory=lambda: _event_loop(job)) as runner:
            return replace(runner.run(_of(job, pipe, clock)), guard=job.guard)
    except (Exception, SystemExit) as error:  # A user's class may raise anything, and we have to say where.
        if isinstance(error, (RpcError, OSError, Refused)) and not in_an_extension(error):
            return f"{job.load}: {type(error).__name__ if not str(error) else error}"
        return f"{job.load}: {in_a_line(error)}"
    finally:
        gc.enable()


def _of(job: Job, pipe: Connection, clock: Clock) -> Coroutine[None, None, Measured]:
    if job.load in BUILT_IN:
        return measure(job, pipe, clock)
    from gauntlet.harness.bench.workload_adapter import measure_steps  # grpcio, and all workloads

    return measure_steps(job, pipe, clock)


def main(pipe: Connection, clock: Clock) -> None:
    while True:
        try:
            job: Job = pipe.recv()
        except EOFError:
            return
        pipe.send(work(job, pipe, clock))


if __name__ == "__main__":
    main(Connection(int(sys.argv[1])), Clock(Path(sys.argv[2])))
