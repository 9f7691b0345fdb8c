"""The files of a run's epochs. A short run has one epoch, whose directory is the run's own.

An epoch's history ends where the next epoch begins. The epoch is *sealed* a little later, when the faults and
elections that were under way then have been recorded. A record copied from another epoch has `carried`.
"""

from __future__ import annotations

import asyncio
import datetime
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from gauntlet.harness.engine.planning.epochs import needing_the_whole_run
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.records.format_versions import LONG_RUN_FORMAT
from gauntlet.harness.records.json_lines import COMPRESSED, LineWriter
from gauntlet.harness.records.rundir import CARRIED, COMPLETE, EPOCH_OF, EPOCHS, RUNNING, RunDirectory
from gauntlet.harness.records.schema import Members
from gauntlet.harness.settings.instrumented_etcd_environment import delayed_sites
from gauntlet.harness.targets import Target
from gauntlet.harness.text.redaction import redact_logs

Record = Mapping[str, Any]


class NewLogs:
    """Copies what the members have logged since the last copy, so each run on a shared cluster gets its
    part.
    """

    def __init__(self, target: Target) -> None:
        self.target = target
        self._read: dict[str, int] = {}  # bytes of each log

    def copy_to(self, members: Path) -> None:
        self.target.write_logs()
        for log in self.target.options.directory.glob("*.log"):
            with log.open("rb") as file:
                file.seek(self._read.get(log.name, 0))
                (members / log.name).write_bytes(file.read())
                self._read[log.name] = file.tell()


class Epoch:
    """The open files of one epoch: its history, and its records of faults and leaders.

    `number` counts from 1, and is 0 while the epoch is the whole run. `begun` is the seconds of load before
    it.
    """

    def __init__(self, directory: RunDirectory, number: int, begun: float) -> None:
        self.directory, self.number, self.begun = directory, number, begun
        self._files = ExitStack()
        self.history, self.faults, self.leaders = (
            self._files.enter_context(closing(LineWriter(path)))
            for path in (
                Path(f"{directory.history_file}{COMPRESSED if number else ''}"),
                directory.faults_file,
                directory.leaders_file,
            )
        )
        if number:
            self._files.enter_context(directory.held())

    def checkpoint(self, members: Members, calls: Sequence[Record], faults: Sequence[Record]) -> None:
        """Flushes the history and writes a checkpoint, with the `calls` and `faults` that are still under
        way.
        """
        self.history.flush()
        directory = self.directory
        unwritten = {
            directory.history_file: calls,
            directory.faults_file: faults,
            directory.leaders_file: (),
            directory.sharp_phases_file: (),
        }
        directory.write_checkpoint(members.to_json(), unwritten)

    def close(self) -> None:
        """Closes the files of this part (epoch) of a run.

        If the part has not been finalized, its last checkpoint says how much of it can be checked.
        """
        self._files.close()

    def seal(self, state: str) -> None:
        self.close()
        directory = self.directory
        redact_logs(directory.members.glob("*.log"))
        directory.update_plan(state=state, lines=directory.count_lines(self.history.lines))
        directory.checkpoint_file.unlink(missing_ok=True)


class Notes:
    """Writes the records of faults, or of leaders, to every epoch that is not sealed."""

    def __init__(self, files: Callable[[], Sequence[LineWriter]]) -> None:
        self.kept: list[Record] = []  # for the epochs to come
        self._files = files

    def write(self, value: dict[str, Any]) -> None:
        self.kept.append(value)
        *earlier, current = self._files()
        current.write(value)
        for file in earlier:
            write_carried(file, [value])

    def flush(self) -> None:
        for file in self._files():
            file.flush()


def write_carried(file: LineWriter, records: Iterable[Record]) -> None:
    for record in records:
        file.write({**record, CARRIED: True})
    file.flush()


class Epochs:
    """Creates, ends and seals (finalizes) the epochs of one run, across all of its clusters.

    `open` holds the epochs that are not sealed, and `sealed` those that wait to be checked. `logs` is given
    for a cluster that serves more than this run.
    """

    def __init__(self, prepared: PreparedRun, root: RunDirectory, logs: NewLogs | None) -> None:
        self.root, self.planned, self.count = root, prepared.epochs, 0
        self.open: deque[Epoch] = deque()
        self.sealed: asyncio.Queue[Epoch] = asyncio.Queue()
        self.logs = logs or NewLogs(prepared.target)
        self._prepared, self._standing = prepared, logs is not None

    @property
    def current(self) -> Epoch:
        return self.open[-1]

    def begin(self, begun: float, continued: bool) -> Epoch:
        """Starts and returns a new epoch. `continued` says that it runs on the previous epoch's cluster."""
        if self.planned == 1 and not self.count:
            self.open.append(Epoch(self.root, 0, begun))
        else:
            self.open.append(Epoch(self._new_directory(continued), self.count, begun))
        return self.current

    def _new_directory(self, continued: bool) -> RunDirectory:
        self.count += 1
        whole = self.root.read_plan()
        whole.pop(EPOCHS, None)
        divided = {EPOCHS: self.count, "saw_epochs": needing_the_whole_run(self._prepared.plan)}
        self.root.update_plan(**LONG_RUN_FORMAT.stamped(divided))
        directory = RunDirectory.create(self.root.epoch(self.count).path)
        own = {
            "state": RUNNING,
            "started": datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds"),
            "schedule": {**whole["schedule"], "phases": []},
            "continued": continued,
            EPOCH_OF: [whole["started"], self.count],
        }
        directory.write_plan(LONG_RUN_FORMAT.stamped(whole | own))
        return directory

    def divide(self) -> None:
        """Starts splitting a run into separately checked parts (epochs), if it is not split yet.

        The files recorded so far are moved into the directory of the first part.
        """
        if not (epoch := self.current).number:
            root, epoch.directory, epoch.number = self.root, self._new_directory(False), 1
            for path in (root.history_file, root.faults_file, root.leaders_file, root.sharp_phases_file):
                if path.exists():
                    path.rename(epoch.directory.path / path.name)
            root.checkpoint_file.unlink(missing_ok=True)

    def end(self, members: Members, load_seconds: float) -> None:
        """Ends the current epoch, and saves its member records and logs. `load_seconds` is the run's total so
        far.
        """
        epoch = self.current
        epoch.directory.write_members(members.to_json())
        if epoch.number or self._standing:
            self.logs.copy_to(epoch.directory.members)
        if epoch.number:
            epoch.directory.update_plan(load_seconds=round(load_seconds - epoch.begun, 3))
            if self._prepared.plan.delays_locks:
                epoch.directory.update_plan(delayed_at=delayed_sites(self.logs.target.options.directory))

    def seal(self, state: str = COMPLETE) -> None:
        """Finalizes the files of the oldest unfinished part (epoch) of a long run, and queues it to be
        checked.

        `state` says how the part ended, such as complete or interrupted. If the run is not divided into
        parts, its files are only closed.
        """
        if (epoch := self.open.popleft()).number:
            epoch.seal(state)
            self.sealed.put_nowait(epoch)
        else:
            epoch.close()

    def seal_all(self, state: str) -> None:
        """Finalizes all open epochs. The last one gets `state`, and the others are marked complete."""
        while self.open:
            self.seal(state if len(self.open) == 1 else COMPLETE)

    def close(self) -> None:
        with ExitStack() as each:
            while self.open:
                each.callback(self.open.pop().close)
