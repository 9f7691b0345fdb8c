"""Keeps asking for a quorum while no other call gets one, so that the history shows when an outage ends.

The load cannot tell that: its clients may all be waiting for a timeout, or backing off. The probe goes past
the links of clients, and sends nothing while the load is being served.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.settings.terms import probe_key
from gauntlet.harness.tools.tasks import ended
from gauntlet.workloads.client import Avoided, Client

QUIET_SECONDS: Final = 0.1  # without a success, after which it asks
_PAUSE: Final = 0.05


def measures_outages(run: PreparedRun) -> bool:
    """Without a limit, it leaves alone the runs in which every request is meant: simulated ones, which a seed
    repeats, and those of episodes, tests and applications."""
    if run.plan.max_outage > 0:
        return True
    is_a_load = run.nemesis.has_schedule and not run.nemesis.has_outside_calls
    features = run.plan.spec.features
    return is_a_load and not features.virtual_time and (run.has_faults or not features.managed)


class QuorumProbe:
    def __init__(self, run: PreparedRun, connect: Callable[[str], Client], clock: RunClock) -> None:
        self._target, self._connect, self._clock = run.target, connect, clock
        self._key = probe_key(run.prefix)
        self._served_at = clock.seconds()

    def note(self, line: Mapping[str, Any]) -> None:
        """Gets every line of the history."""
        if line.get("outcome") != "ok":
            return
        is_a_read = line.get("rpc") == "KV/Range" and not line["request"].get("serializable")
        if is_a_read or line.get("rpc") in ("KV/Put", "KV/DeleteRange"):
            self._served_at = self._clock.seconds()

    async def run(self) -> None:
        """Runs until it is cancelled. One read at a time is enough for a member, because that responds
        as soon as it has a quorum."""
        clients: dict[str, Client] = {}
        reads: dict[str, asyncio.Task[None]] = {}
        try:
            while True:
                await asyncio.sleep(_PAUSE)
                if self._clock.seconds() - self._served_at < QUIET_SECONDS:
                    continue
                for name in self._target.members:
                    if name not in clients:
                        clients[name] = self._connect(name)
                    if name not in reads or reads[name].done():
                        reads[name] = asyncio.create_task(self._read(clients[name]))
        finally:
            await ended(*reads.values())

    async def _read(self, client: Client) -> None:
        with suppress(RpcError, Avoided):
            await client.range(self._key)
