"""Benchmarks a workload class, by timing its steps like the operations of any other load.

It is the same class that `gauntlet run` takes. Its clients record no history here, but they build and parse
whole messages: each costs ten times what a request of loads.py does, which shows in the figures of the
client's CPU use.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from math import inf
from multiprocessing.connection import Connection
from typing import Any

from gauntlet.harness.bench.etcd_connections import Dialer
from gauntlet.harness.bench.generator_job import Job, Measured, measured, run_callers
from gauntlet.harness.bench.loads import SETUP_SECONDS
from gauntlet.harness.bench.null_recorders import NoRecords
from gauntlet.harness.bench.pausable_clock import Clock
from gauntlet.harness.bench.request_loops import NO_RESPONSE, NOT_SENT, Tally, Window
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.guarded_channel import guarded
from gauntlet.harness.settings.external_limits import PREFIX, probe_key
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors, until_one_fails, wait_until
from gauntlet.harness.transport.channel import wire_channel
from gauntlet.workloads.client import Client
from gauntlet.workloads.logins import Logins
from gauntlet.workloads.registry import find
from gauntlet.workloads.workload import Place, Settings, Workload, has_begun, last_step

TIMEOUT = 5.0  # seconds of a call
BEGIN_SECONDS = 5.0  # for the clients' `begin` before the load; it may have to wait for the steps of others


class _Errors(NoRecords):
    """A stand-in for the clients' history that records nothing but their errors."""

    def __init__(self) -> None:
        super().__init__()
        self.tally: Tally | None = None
        self.failed: set[object] = set()  # tasks, in their present step

    def write(self, line: Mapping[str, Any]) -> None:
        if self.tally is not None and (error := line.get("error")):
            self.tally.errors[f"{error['code']}: {error['message']}"] += 1
            self.failed.add(asyncio.current_task())


async def measure_steps(job: Job, pipe: Connection, clock: Clock | None = None) -> Measured:
    """Runs the steps of the job's workload class, and returns their measurements.

    Every caller is a client with a connection of its own. In an open loop, a step waits for a free client,
    and the wait counts toward its latency.
    """
    history, members, shared = _Errors(), list(job.endpoints), dict[str, Any]()
    guard, clock, logins = job.guard, clock or Clock(), Logins()
    settings = Settings(
        job.sizes.seed + job.sizes.part, job.callers, job.sizes.keys, guard.prefix if guard else PREFIX
    )
    kinds = find(job.load)
    async with AsyncExitStack() as stack:
        dialer = Dialer(guard, job.user)
        if job.user is not None:
            await dialer.connect(stack, members[0], job.tls)  # which gets a token if the cluster wants one

        def connect(member: str) -> Client:
            connection = EtcdClient(member, tls=job.tls, timeout=TIMEOUT, dial=guarded(wire_channel, guard))
            stack.push_async_callback(connection.close)
            client = Client(history.number(), member, connection, history, TIMEOUT, logins=logins)
            if job.user is not None and dialer.token:
                client.be(job.user.name, job.user.password)
            return client

        clients = []
        for number in range(job.callers):
            first = connect(members[number % len(members)])
            place = Place(number, members, connect, shared, new_lease=guard.new_lease if guard else None)
            clients.append(kinds[number % len(kinds)](first, settings, place))
        async with asyncio.timeout(SETUP_SECONDS):
            await asyncio.gather(*(client.etcd.range(probe_key(settings.prefix)) for client in clients))
        callers = _Callers(job, history.failed, clock)
        living = asyncio.create_task(callers.live(clients))
        stack.push_async_callback(ended, living)
        await wait_until(lambda: living.done() or not any(map(_is_beginning, clients)), BEGIN_SECONDS)
        raise_errors([living])  # a workload that raises is no measurement
        pipe.send(None)
        tally = history.tally = callers.start(pipe.recv())
        cpu = time.process_time()
        running = asyncio.create_task(run_callers(job, callers, callers.idle, pipe, clock))
        stack.push_async_callback(ended, running)
        await asyncio.wait([living, running], return_when=asyncio.FIRST_COMPLETED)
        raise_errors([living])
        await running
        raise_errors([living])
        callers.give_up()
        if guard is not None and guard.trespass is not None:
            raise guard.trespass
        return measured(tally, time.process_time() - cpu, clock.time())


def _is_beginning(client: Workload) -> bool:
    """Returns whether the client has yet to run its `begin` method, which is not timed as a step."""
    return type(client).live is Workload.live and not has_begun(client)


class _Callers:
    """Paces and times the steps of workload clients. A step ends when its client asks for the next one."""

    def __init__(self, job: Job, failed: set[object], clock: Clock) -> None:
        self.tally = Tally(Window(inf, inf, inf), bool(job.rate))
        self.idle = asyncio.Event()
        self._job, self._failed, self._clock = job, failed, clock
        self._under_way: dict[Workload, float] = {}  # when its step was planned
        self._planned = itertools.count()
        self._turn_end = -inf
        self._next_turn = asyncio.Event()

    async def live(self, clients: Sequence[Workload]) -> None:
        await until_one_fails(*(client.live(partial(self._next_step, client)) for client in clients))
        self.idle.set()

    def start(self, window: Window) -> Tally:
        self.tally.window = window
        if not self._job.takes_turns:
            self.begin_turn(inf)
        return self.tally

    def begin_turn(self, until: float) -> None:
        self._turn_end = until
        self.idle.clear()
        self._next_turn.set()
        self._next_turn = asyncio.Event()

    def stop(self) -> None:
        self.tally.cut_short(self._clock.time())

    def give_up(self) -> None:
        """Records as failed the steps still in flight, and those of an open loop that found no free
        client.
        """
        now, window, rate = self._clock.time(), self.tally.window, self._job.rate
        for client, planned in self._under_way.items():
            self.tally.ended(planned, now, NO_RESPONSE, last_step(client))
        while rate and (planned := window.start + next(self._planned) / rate) < window.end:
            self.tally.ended(planned, now, NOT_SENT)

    async def _next_step(self, client: Workload) -> bool:
        """Waits until the client's next step is due. Returns False if there is none."""
        now, guard = self._clock.time(), self._job.guard
        last = self._under_way.pop(client, None)
        if guard is not None and guard.refusals:
            self.stop()
            return False
        if _is_beginning(client):
            if now >= self._turn_end and not self._under_way:
                self.idle.set()
            return now < self.tally.window.end
        if last is None:
            self._failed.discard(asyncio.current_task())
        else:
            self._record(client, last, now)
        while now >= self._turn_end:
            if not self._under_way:
                self.idle.set()
            if now >= self.tally.window.end:
                return False
            await self._next_turn.wait()
            now = self._clock.time()
        window, rate = self.tally.window, self._job.rate
        planned = window.start + next(self._planned) / rate if rate else max(now, window.start)
        if planned >= window.end:
            return False
        while planned > now:  # The clock may stand still during a sleep.
            await asyncio.sleep(planned - now)
            now = self._clock.time()
        self._under_way[client] = planned
        return True

    def _record(self, client: Workload, planned: float, now: float) -> None:
        if (task := asyncio.current_task()) in self._failed:
            self._failed.discard(task)
            self.tally.refused(planned, now, last_step(client))
        else:
            self.tally.ended(planned, now, kind=last_step(client))
        self.tally.overtime += max(0.0, now - self._turn_end)
