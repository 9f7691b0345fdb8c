"""Divides a long run into epochs: parts that are checked separately. Load, faults and streams go on
meanwhile.

The border between two epochs is a linearizable read of the whole store. The next history begins with that
read, the earlier lines that its checks need (kept by `Carry`), and every line since the read was sent. The
history before goes on until the calls that were in flight at the read have ended. So each is a stretch of the
one history that can be checked alone, and every revision is in one of them.

A border waits while no member has a quorum, and for faults that the checks must see from their start.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.clients.final_reads import final_reads
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.load.epoch_keys import make_room
from gauntlet.harness.engine.planning.epochs import has_own_classes
from gauntlet.harness.engine.recording.epoch_carryover import LINGER, Carry
from gauntlet.harness.engine.recording.epoch_files import Record, write_carried
from gauntlet.harness.engine.recording.stream_carryover import Line
from gauntlet.harness.faults import Phase
from gauntlet.harness.records.schema import Border
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.tools.cancel_safe_asyncio import ended, wait_until
from gauntlet.workloads.client import Avoided, Client

EPOCH_BYTES = 50_000_000  # of history, at which an epoch ends early: its checks need four times that
WHOLE_BYTES = 200_000_000  # the same for the first, where the run was not planned to have any
BACKLOG: Final = 2  # epochs that wait while another is checked; then the load rests
READ_SECONDS: Final = 15.0
OVERLAP: Final = 1.0  # seconds that a border waits for calls in flight
NOTICED: Final = 2.0  # seconds until an election is on record
LONGEST_PHASE: Final = 60.0  # seconds that an epoch waits for the records of its faults
_READ_AGAIN: Final = 0.2


class Borders:
    def __init__(self, live: LiveRun, carry: Carry) -> None:
        self._live, self._epochs, self._carry = live, live.journal.epochs, carry
        self._plan, self._schedule, self._recorder = live.run.plan, live.schedule, live.recorder
        self._readers = live.connections.new_clients()
        live.load.hidden += (reader.number for reader in self._readers.values())
        self._calm = has_own_classes(self._plan)  # they expect final reads in each epoch, without faults
        self._unsealed: deque[tuple[float, Phase | None]] = deque()  # when each ended, and during what

    async def run(self, patience: float) -> None:
        """Starts a new epoch whenever one is due, until it is cancelled.

        Returns early if no member has served for `patience` seconds while no fault was active.
        """
        while True:
            await wait_until(self._is_due)
            self._schedule.may_begin.clear()
            try:
                await wait_until(self._faults_allow)
                if not await self._cross(patience):
                    return
            finally:
                self._schedule.may_begin.set()

    def _is_due(self) -> bool:
        epoch, view = self._epochs.current, self._live.journal.view
        if self._epochs.sealed.qsize() >= BACKLOG:
            return False
        if epoch.history.flushed > (EPOCH_BYTES if epoch.number else WHOLE_BYTES):
            return True
        if self._epochs.planned == 1:
            return False
        seconds = view.plan.epoch if view.plan.unlimited else view.plan.duration / self._epochs.planned
        due = (round(epoch.begun / seconds) + 1) * seconds
        if abs(due - view.plan.duration) < seconds / 2:  # the run ends there, unless faults take longer
            due += max(seconds / 2, 10.0)
        return view.elapsed >= due

    def _faults_allow(self) -> bool:
        """Returns whether the active faults allow the current epoch (part of a long run) to end now.

        Epochs are checked separately, and the calls and logs of some faults can be checked only as a whole.
        """
        if (phase := self._schedule.phase) is None:
            return True
        whole = self._live.clients.lent_in_phase or any(each.fault.changes for each in phase.faults)
        return not (whole or self._calm)

    async def _cross(self, patience: float) -> bool:
        load, clients, now = self._live.load, self._live.clients, asyncio.get_running_loop().time
        await load.end_generation(self._plan.timeout)
        if self._calm:
            through = {name: clients.connect(name) for name in self._readers}
            await final_reads(load.writers, through)
            await clients.release(through.values())
        await load.release_generation()
        since = now()
        while not (self._faults_allow() and (read := await self._read_and_switch())):
            if self._schedule.phase is not None:
                since = now()
            elif now() - since > patience:
                return False
            await asyncio.sleep(_READ_AGAIN)
        load.begin_generation(self._epochs.count)
        await clients.release_lent()
        if not self._plan.relayed:
            await make_room(*read, self._plan.prefix, not (self._plan.confined or load.is_administered))
        return True

    async def _read_and_switch(self) -> tuple[Client, pb.RangeResponse] | None:
        """Reads the whole store at every member, and starts the next epoch at the first response.

        Returns the client that got that response, and the response. Returns None if no member responds.
        """
        recorder, live = self._recorder, self._live
        begin = recorder.now()
        horizon = self._carry.forget(begin, self._calm_until(begin), self._knows_elections())
        earlier = list(self._carry.lines())
        request = pb.RangeRequest(
            key=live.connections.store.scope[0], range_end=live.connections.store.scope[1]
        )
        reads = [asyncio.create_task(_read(each, request), name="border") for each in self._readers.values()]
        try:
            with recorder.collecting() as overlap:
                for each in asyncio.as_completed(reads):
                    if read := await each:
                        break
                else:
                    return None
                first = next(line for line in reversed(overlap) if line.get("client") == read[0].number)
                in_flight = set(recorder.pending)

                def is_covered() -> bool:
                    watched = not live.connections.store.is_behind(read[1].header.revision)
                    return watched and in_flight.isdisjoint(recorder.pending)

                await wait_until(is_covered, OVERLAP)
            carried = [first, *earlier, *(line for line in overlap if line is not first)]
            self._switch(Border(first["call_ns"], read[1].header.revision), carried, horizon)
            return read
        finally:
            await ended(*reads)

    def _knows_elections(self) -> bool:
        """Returns whether the harness observes every Raft election in the cluster.

        Elections extend leases, so only then can lease renewals be carried into the next part of a long run.
        """
        examined = self._live.journal.members.examined
        return bool(self._live.members.term) and not (examined and examined.partly)

    def _calm_until(self, now: int) -> int:
        """Returns the start time of the earliest fault that was active recently, or `now` if there is
        none.
        """
        faults = (*self._live.journal.faults.kept, *self._schedule.unwritten(now))
        return min([now, *(each["start_ns"] for each in faults if _served(each) + LINGER > now)])

    def _switch(self, border: Border, carried: Sequence[Line], horizon: int) -> None:
        """Ends the current epoch (separately checked part) of a long run at `border`, and begins the next.

        The new history starts with the `carried` lines, and the records of faults and leaders since the time
        `horizon` are copied too. Nothing is awaited, so no history line falls between the two epochs.
        """
        live, epochs, recorder = self._live, self._epochs, self._recorder
        now, elapsed = recorder.now(), live.journal.view.elapsed
        epochs.divide()
        recorder.write_carried([*recorder.in_flight(), *self._carry.closings(now)])
        epochs.end(members := live.journal.members_at(border, live.load.record()), elapsed)
        epochs.current.checkpoint(members, (), redact_json(self._schedule.unwritten(now)))
        self._unsealed.append((asyncio.get_running_loop().time(), self._schedule.phase))
        epoch = epochs.begin(elapsed, continued=True)
        live.journal.faults.kept = _recent_faults(live.journal.faults.kept, horizon)
        live.journal.leaders.kept = _recent_leaders(live.journal.leaders.kept, horizon)
        write_carried(epoch.faults, live.journal.faults.kept)
        write_carried(epoch.leaders, live.journal.leaders.kept)
        recorder.begin(epoch.history)
        recorder.write_carried(carried)
        recorder.now_and_then()

    async def seal(self) -> None:
        """Finalizes each ended epoch (part of a long run) and queues it for its check. Runs until cancelled.

        An epoch waits until its faults and elections have been recorded.
        """
        now = asyncio.get_running_loop().time

        def is_on_record() -> bool:
            at, phase = self._unsealed[0]
            healed = phase is None or phase is not self._schedule.phase or now() > at + LONGEST_PHASE
            return healed and now() > at + NOTICED

        while True:
            await wait_until(lambda: bool(self._unsealed) and is_on_record())
            in_force = self._schedule.unwritten(self._recorder.now())
            write_carried(self._epochs.open[0].faults, redact_json(in_force))
            self._unsealed.popleft()
            self._epochs.seal()


async def _read(client: Client, request: pb.RangeRequest) -> tuple[Client, Any] | None:
    with suppress(RpcError, Avoided):
        return client, await client.call("KV/Range", request, timeout=READ_SECONDS)
    return None


def _served(fault: Record) -> int:
    return int(fault.get("served_ns", fault["end_ns"]))


def _recent_faults(faults: Sequence[Record], horizon: int) -> list[Record]:
    """Returns the faults whose recovery ended at or after `horizon`, and the last of each kind at each
    member.

    The latter are kept however old they are, because their damage may show only later.
    """
    last = {(each["name"], *each["targets"]): each for each in faults if each["evidence"]["applied"]}
    kept = {each["id"] for each in last.values()}
    return [each for each in faults if _served(each) >= horizon or each["id"] in kept]


def _recent_leaders(records: Sequence[Record], horizon: int) -> list[Record]:
    """Returns the leader records since the time `horizon`, starting with the last leader before it."""
    before = [each["at_ns"] for each in records if each["at_ns"] < horizon and each.get("member")]
    since = max(before, default=0)
    return [each for each in records if each["at_ns"] >= since]
