"""What a run writes down beside its history: members.json, and the records of faults and leaders."""

from __future__ import annotations

import asyncio
import errno
import shutil
from typing import Any, Final

from gauntlet.harness.engine.exception_summary import TRACEBACK, in_a_line
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.progress import Observer, View
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.engine.recording.epoch_files import Epochs, Notes
from gauntlet.harness.engine.recording.harness_delay import OwnDelay
from gauntlet.harness.records.json_lines import encode
from gauntlet.harness.records.schema import Border, Clients, Incident, Machine, Members
from gauntlet.harness.targets.current_members import death_in
from gauntlet.harness.targets.errors import NotServing, TargetError
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.tools.machine_load import machine
from msgspec.structs import replace

ROOM: Final = 64 << 20  # bytes; with fewer free, etcd cannot begin a segment of its log


class Journal:
    """The records of one cluster, through all its epochs. `members` is what goes into members.json."""

    def __init__(self, run: PreparedRun, epochs: Epochs, view: View, observer: Observer) -> None:
        self.epochs, self.view, self.observer = epochs, view, observer
        self.members = Members(absent=list(run.absent))
        self.faults = Notes(lambda: [epoch.faults for epoch in epochs.open])
        self.leaders = Notes(lambda: [epoch.leaders for epoch in epochs.open])
        self.load_seconds = 0.0
        self.own_delay = OwnDelay()
        self._target = run.target
        self._clock: RunClock | None = None

    def begin(self) -> RunClock:
        """Starts the history's clock at 0, and returns it."""
        self._clock = RunClock(asyncio.get_running_loop().time)
        self.members.machine["begin"] = self._machine()
        return self._clock

    def close(self) -> None:
        """Ends the recording for this cluster by writing members.json, the run's summary of its members."""
        if self._clock is not None:
            self.note_deaths()
            self.members.own_delay_ms = self.own_delay.median_ms
            self.members.machine["end"] = self._machine()
        if self.epochs.open:
            self.epochs.end(self.members, self.view.earlier + self.load_seconds)
        else:
            self.epochs.root.write_members(self.members.to_json())

    def phase(self, phase: str) -> None:
        """Sets the run's current phase, and notifies the observer that shows it to the user."""
        self.view.phase = phase
        self.observer.phase(self.view)

    def members_at(self, border: Border, clients: Clients) -> Members:
        """Returns the summary of the cluster and its clients (members.json) for a part (epoch) of a long run
        that ends at `border`.

        It reports none of the RPCs that must succeed once in a run as missing, because they may still succeed
        in a later part.
        """
        seen = {**self.members.machine, "end": self._machine()}
        quorums, self.members.quorums = self.members.quorums, []  # each counts in one epoch
        return replace(
            self.members,
            quorums=quorums,
            workload=replace(clients, missing=[]),
            machine=seen,
            own_delay_ms=self.own_delay.median_ms,
            died=[],
            border=border,
        )

    @property
    def found_down(self) -> bool:
        """Whether a member has ended by itself, or has not recovered."""
        return bool(self.members.died or self.members.unhealthy)

    def note_deaths(self) -> bool:
        """Returns whether any member has exited by itself. Records the first such exit with its log's end."""
        if death := death_in(self._target):
            is_local = self._target.spec.features.local_processes
            if is_local and shutil.disk_usage(self._target.options.directory).free < ROOM:
                raise OSError(errno.ENOSPC, f"the disk is full, and {death}") from death
            if not self.members.died:
                self.members.died.append(self._incident(death))
        return bool(self.members.died)

    def note_broken_faults(self, error: TargetError) -> None:
        """Records why the nemesis could not go on, unless a member's death is the reason."""
        if self.note_deaths():
            return
        self.members.faults_broke_off = str(error)
        if isinstance(error, NotServing):
            self.members.broke_off_unserved, self.members.unserved_member = True, error.member
        self.observer.say(f"the schedule of faults broke off: {error}")

    def note_error(self, error: Exception) -> None:
        """Records the run's first unexpected exception, and saves its traceback."""
        if not self.members.error:
            self.members.error = redact(in_a_line(error, self.epochs.root.path).partition(TRACEBACK)[0])

    def note_sharp_phase(self, record: dict[str, Any]) -> None:
        """Records a sharp phase (a pause of the workloads for fast probing) in the epoch in which it
        ended.
        """
        with self.epochs.current.directory.sharp_phases_file.open("a", encoding="utf-8") as file:
            file.write(encode(record) + "\n")

    def note_no_recovery(self, error: TargetError) -> None:
        """Records that the healed cluster does not serve, unless a member's death is the reason."""
        if not self.note_deaths():
            self.members.unhealthy = self._incident(error)
            self.members.unserved_member = error.member if isinstance(error, NotServing) else ""

    def _incident(self, error: TargetError) -> Incident:
        assert self._clock is not None
        self.observer.say(str(error))
        return Incident(str(error), error.detail, self._clock.ns())

    def _machine(self) -> Machine:
        return Machine(**machine(self._target.now()))
