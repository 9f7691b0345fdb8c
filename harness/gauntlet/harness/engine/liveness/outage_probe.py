"""Keeps sending requests while no other call succeeds, so that the history shows when an outage ends.

The load cannot show that: its clients may all be waiting for a timeout, or backing off.

Rules:
1. The probe bypasses the client links, and sends nothing while the load's writes are being served.
2. It reads from every member while no call gets a quorum. One read at a time per member is enough, because a
   member responds as soon as it has a quorum.
3. Writes are in doubt when one has failed or is pending, and none that began later has been served. Then
   every member that serves a read gets a write.
4. With `--max-outage`, one member also gets a write whenever no write has been served for a moment.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.service.refusals import ANSWERS
from gauntlet.harness.engine.liveness.probe_writes import ServiceWrites
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import Avoided, Client

QUIET_SECONDS: Final = 0.1  # without a success, after which it asks
_PAUSE: Final = 0.05

Line = Mapping[str, Any]


def measures_outages(run: PreparedRun) -> bool:
    """Returns whether the run sends extra probe requests to measure its outages.

    Without `--max-outage`, it does not in runs where every request is deliberate: simulated runs, which a
    seed repeats, and those of episodes, tests and applications.
    """
    if run.plan.max_outage > 0:
        return True
    is_a_load = run.nemesis.has_schedule and not run.nemesis.has_outside_calls
    features = run.plan.spec.features
    return is_a_load and not features.virtual_time and (run.has_faults or not features.managed)


class QuorumProbe:
    def __init__(
        self,
        run: PreparedRun,
        connect: Callable[[str], Client],
        writes: ServiceWrites,
        recorder: Recorder,
        clock: RunClock,
    ) -> None:
        self._target, self._connect, self._writes = run.target, connect, writes
        self._pending, self._clock = recorder.pending, clock
        self._key, self._has_a_limit = probe_key(run.prefix), run.plan.max_outage > 0
        self._served_at = self._written_at = self._asked_at = clock.seconds()
        self._served_write_ns = self._failed_write_ns = 0  # when the latest of each was called

    def note(self, line: Line) -> None:
        """Updates the times of the latest served request and failed write. Is called for every history
        line.
        """
        if "outcome" not in line:
            return
        is_ok, is_a_write, error = line["outcome"] == "ok", _puts(line), line.get("error", {})
        if is_a_write:
            is_explained = error.get("code") in ANSWERS or self._writes.is_refused_on_purpose(
                error.get("message", "")
            )
            if is_ok or is_explained:
                self._written_at = self._clock.seconds()
                self._served_write_ns = max(self._served_write_ns, line["call_ns"])
            else:
                self._failed_write_ns = max(self._failed_write_ns, line["call_ns"])
        is_a_read = line.get("rpc") == "KV/Range" and not line["request"].get("serializable")
        if is_ok and (is_a_write or is_a_read or line.get("rpc") == "KV/DeleteRange"):
            self._served_at = self._clock.seconds()

    async def run(self) -> None:
        """Probes every member whenever requests stop being served. Runs until it is cancelled."""
        clients: dict[str, Client] = {}
        reads: dict[str, asyncio.Task[None]] = {}
        try:
            while True:
                await asyncio.sleep(_PAUSE)
                if not (self._is_quiet_since(self._served_at) or self._wants_a_write()):
                    continue
                for name in self._target.members:
                    if name not in clients:
                        clients[name] = self._connect(name)
                    if name not in reads or reads[name].done():
                        reads[name] = asyncio.create_task(self._ask(clients[name]))
        finally:
            await ended(*reads.values())
            await self._writes.close()

    async def _ask(self, client: Client) -> None:
        with suppress(RpcError, Avoided):  # the history has the error
            await client.range(self._key)
            if self._wants_a_write():
                self._asked_at = self._clock.seconds()
                self._writes.send(client.member)

    def _is_quiet_since(self, second: float) -> bool:
        return self._clock.seconds() - second >= QUIET_SECONDS

    def _wants_a_write(self) -> bool:
        if not self._is_quiet_since(self._written_at):
            return False
        if self._has_a_limit and self._writes.has_load and self._is_quiet_since(self._asked_at):
            return True
        return self._failed_write_ns > self._served_write_ns or any(
            line["call_ns"] > self._served_write_ns and self._is_quiet_since(line["call_ns"] / 1e9)
            for line in self._pending.values()
            if _puts(line)
        )


def _puts(line: Line) -> bool:
    return line.get("rpc") == "KV/Put" or (line.get("rpc") == "KV/Txn" and _has_a_put(line["request"]))


def _has_a_put(txn: Line) -> bool:
    return any(
        "request_put" in operation or _has_a_put(operation.get("request_txn", {}))
        for operation in (*txn.get("success", ()), *txn.get("failure", ()))
    )
