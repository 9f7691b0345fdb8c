"""Measures the machine while a request is not served, to tell a broken store from a slow machine.

It makes local reads at the members, which go through no log, and syncs the members' disk.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.load.request_kinds_sent import Usage
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended

LEAST_SECONDS: Final = 2.0  # of the first try of a request
PROMPT: Final = 8  # times as fast as that is a healthy control
_PAUSE: Final = 0.1
_SILENT: Final = (Code.DEADLINE_EXCEEDED, Code.UNAVAILABLE, Code.CANCELLED)
_OF_A_MEMBER: Final = "etcdserver: "  # such an error is a response, and takes the time that it takes


class Control:
    """Measures the machine's speed during a liveness trial, with local reads and disk syncs.

    Calls on `connections` are not recorded. `patience` is the timeout of a request's first try, in seconds.
    """

    def __init__(self, run: PreparedRun, usage: Usage, connections: Mapping[str, EtcdClient]) -> None:
        self._run, self._connections = run, connections
        self.patience = max(LEAST_SECONDS, run.plan.timeout, PROMPT * (usage.fastest_write or 0))
        self.slowest = 0.0
        """The duration in seconds of the last measurement's slowest round, minus network round trips."""

    @property
    def was_prompt(self) -> bool:
        return self.slowest < self.patience / PROMPT

    @property
    def covers_the_disk(self) -> bool:
        """Whether a fast measurement rules out a slow disk. A disk on another machine cannot be measured."""
        features = self._run.plan.spec.features
        return features.local_processes or features.virtual_time

    @asynccontextmanager
    async def measuring(self) -> AsyncIterator[None]:
        self.slowest = 0.0
        task = asyncio.create_task(self._measure(), name="liveness control")
        try:
            yield
        finally:
            await ended(task)

    async def _measure(self) -> None:
        """Times rounds of local reads and a disk sync until cancelled, and keeps the longest time in
        `slowest`.

        An interrupted round counts with the time that it has taken so far.
        """
        key, now = probe_key(self._run.prefix), asyncio.get_running_loop().time
        round_trips = (
            sum(endpoint.round_trip_ms for endpoint in examination_of(self._run.target).endpoints) / 1000
        )
        while True:
            began = now()
            try:
                await asyncio.sleep(_PAUSE)
                for connection in self._connections.values():
                    await connection.get(key, serializable=True, timeout=self.patience)
                if self._run.plan.spec.features.local_processes:
                    await asyncio.to_thread(self._sync)
            except (RpcError, OSError) as error:
                if not isinstance(error, RpcError) or (
                    error.code in _SILENT and not error.message.startswith(_OF_A_MEMBER)
                ):
                    self.slowest = self.patience
            finally:
                self.slowest = max(self.slowest, now() - began - _PAUSE - round_trips)

    def _sync(self) -> None:
        with tempfile.TemporaryFile(dir=self._run.target.options.directory, buffering=0) as file:
            file.write(b"\0")
            os.fsync(file.fileno())
