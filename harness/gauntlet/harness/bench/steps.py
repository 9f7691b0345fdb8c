"""The steps of a workload class, timed like the operations of any other load.

The same class that `gauntlet run` takes. Its clients record nothing here, but they build and read whole
messages: each costs ten times what a request of loads.py does, and the client's share tells.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack
from multiprocessing.connection import Connection
from typing import Any

from gauntlet.harness.bench.channel import Dialer
from gauntlet.harness.bench.clock import Clock
from gauntlet.harness.bench.job import Job, Measured, measured, wait_for_load
from gauntlet.harness.bench.loads import SETUP_SECONDS
from gauntlet.harness.bench.loops import Tally, Window
from gauntlet.harness.bench.no_records import NoRecords
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.channel import guarded
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.settings.terms import PREFIX, probe_key
from gauntlet.harness.transport.channel import wire_channel
from gauntlet.workloads.client import Client
from gauntlet.workloads.logins import Logins
from gauntlet.workloads.registry import find
from gauntlet.workloads.workload import Place, Settings

TIMEOUT = 5.0  # seconds of a call


class _Errors(NoRecords):
    """Of the history that clients write, what went wrong is all that is kept."""

    def __init__(self) -> None:
        super().__init__()
        self.tally: Tally | None = None
        self.failed: set[object] = set()  # tasks, in their present step

    def write(self, line: Mapping[str, Any]) -> None:
        if self.tally is not None and (error := line.get("error")):
            self.tally.errors[f"{error['code']}: {error['message']}"] += 1
            self.failed.add(asyncio.current_task())


async def measure_steps(job: Job, pipe: Connection, clock: Clock | None = None) -> Measured:
    """Every caller is a client with a connection of its own. In an open loop a step waits for a client that
    is free, and its time counts all the same."""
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
        pipe.send(None)
        window: Window = pipe.recv()
        tally = history.tally = Tally(window, bool(job.rate))
        cpu = time.process_time()
        turns = _Turns(tally, job.rate, history.failed, guard, clock)
        living = [asyncio.create_task(client.live(turns.turn)) for client in clients]
        await wait_for_load(living, tally, clock, lambda: tally.cut_short(clock.time()))
        for task in living:
            if not task.cancel():
                task.result()  # a workload that raises is no measurement
        for planned in turns.under_way.values():
            tally.unanswered(planned, clock.time())
        await asyncio.gather(*living, return_exceptions=True)
        if guard is not None and guard.trespass is not None:
            raise guard.trespass
        return measured(tally, time.process_time() - cpu, clock.time())


class _Turns:
    """Says when a client takes its next step, which is also when its last one has ended."""

    def __init__(
        self, tally: Tally, rate: float, failed: set[object], guard: Guard | None, clock: Clock
    ) -> None:
        self._clock = clock
        self._guard = guard
        self.under_way: dict[object, float] = {}  # by task: when its step was planned
        self._failed = failed
        self._tally = tally
        self._rate = rate
        self._planned = itertools.count()

    async def turn(self) -> bool:
        now, window, task = self._clock.time(), self._tally.window, asyncio.current_task()
        last = self.under_way.pop(task, None)
        if self._guard is not None and self._guard.refusals:
            self._tally.cut_short(now)
            return False
        if last is not None and task in self._failed:
            self._tally.refused(last, now)
        elif last is not None:
            self._tally.ended(last, now)
        self._failed.discard(task)
        planned = window.start + next(self._planned) / self._rate if self._rate else max(now, window.start)
        if planned >= window.end:
            return False
        while planned > now:  # The clock may stand still during a sleep.
            await asyncio.sleep(planned - now)
            now = self._clock.time()
        self.under_way[task] = planned
        return True
