"""Places the log lines of the members and of the application's processes on the time axis of the run.

Members log JSON lines with wall-clock times, and members.json records the wall-clock time of second 0. Where
it does not (runs of older versions, external clusters), the logs are only linked.

A time window shows its most informative lines: elections, starts and exits first, then warnings, then the
rest. Lines that differ only in numbers are shown once, with their count. A member's lines keep the order of
its log, even if its clock jumped.
"""

from __future__ import annotations

import json
import re
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from operator import attrgetter
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import msgspec
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.harness.application.output import log_of, read_output, readable
from gauntlet.harness.records.rundir import SIMULATION, RunDirectory
from gauntlet.harness.records.schema import FaultRecord, Members, faults_of
from gauntlet.harness.text.member_log_parser import INSTALLS_SNAPSHOT, json_fields, read_log

MOST_BYTES = 64_000_000  # of one log; what comes later is not on the time axis
LONGEST_LINE = 220  # characters of a line that is shown
MOST_OUTPUT = 20_000  # lines of one copy of a command
BINS = 240  # pieces of the time axis in which lines are counted
_CLOCK_SLACK = 10**9  # ns by which a clock may have been set before or after the time in the fault's record

_ID = re.compile(r'"local-member-id":"([0-9a-f]+)"')
_TELLING = (
    "became leader",
    "became follower",
    "elected leader",
    "lost leader",
    "changed leader",
    "starting a new election",
    "panic",
    "fatal",
    "starting an etcd server",
    "closed etcd server",
    "ready to serve",
    "overloaded",
    "took too long",
)
_COMPLAINT = re.compile(r"(?i:\b(?:warn|error|fatal|panic|fail))|^[WEF]\d{4} ")
_COUNTED = re.compile(r"[0-9a-f]*\d[0-9a-f.:]*")
_UNTOLD = ("level", "ts", "caller", "msg", "logger", "stacktrace", "local-member-id", "local-member-name")
_WARNINGS = ("warn", "error", "dpanic", "panic", "fatal")


class Line(NamedTuple):
    at_ns: int
    member: str
    warns: bool
    raw: str
    plain: bool = False  # a command's output, which need not be JSON

    @property
    def is_telling(self) -> bool:
        """Whether the line is about an election, a start, an exit or an overload."""
        lower = self.raw.lower()
        return any(words in lower for words in _TELLING)


class Shown(NamedTuple):
    """A log line for display. `times` counts the similar lines in the time window that it represents."""

    at_ns: int
    member: str
    warns: bool
    text: str
    times: int


class _Period(NamedTuple):
    """A period of the run in which a member's clock ran at a constant `rate`. At its start, the clock was
    `ahead_ns` ahead of the true time.
    """

    start_ns: int
    end_ns: int
    ahead_ns: int
    rate: float


class _Drift(msgspec.Struct):
    """The part of simulation.json that says how the members' clocks drift.

    The clocks were correct at `clocks_set_at`, in seconds since 1970. A clock's rate is how many seconds it
    advances per true second.
    """

    clocks_set_at: float = 0.0
    clock_rates: dict[str, Annotated[float, msgspec.Meta(gt=0)]] = {}


@dataclass(slots=True)
class Logs:
    """The logs of a run. `files` maps each process name to its log file, and `lines` has the timestamped
    lines in time order.
    """

    files: dict[str, Path] = field(default_factory=dict)
    lines: list[Line] = field(default_factory=list)
    names: dict[str, str] = field(default_factory=dict)  # etcd's ids of members -> what we call them

    def window(self, start_ns: int, end_ns: int, most: int) -> list[Shown]:
        """Returns up to `most` of the most informative log lines between the two times, in time order."""
        found: dict[tuple[str, str], Shown] = {}
        ranks: dict[tuple[str, str], int] = {}
        first = bisect_left(self.lines, start_ns, key=_at)
        for line in self.lines[first : bisect_right(self.lines, end_ns, key=_at)]:
            said = self._text(line)
            alike = line.member, _COUNTED.sub("", said)
            if alike in found:
                found[alike] = found[alike]._replace(times=found[alike].times + 1)
                continue
            found[alike] = Shown(line.at_ns, line.member, line.warns, said, 1)
            ranks[alike] = 0 if line.is_telling else 1 if line.warns or line.plain else 2
        chosen = set(sorted(found, key=ranks.__getitem__)[:most])
        return [shown for alike, shown in found.items() if alike in chosen]

    def axis(self, end_ns: int, begin_ns: int = 0) -> Mapping[str, Any] | None:
        """Returns the log activity for the report's chart, or None if nothing was logged in this period.

        For each member it lists the time bins that have lines, each with the number of lines, the number of
        warnings and the most informative line.
        """
        during = [line for line in self.lines if begin_ns <= line.at_ns <= end_ns]
        if not during:
            return None
        width = (end_ns - begin_ns) // BINS + 1
        pieces: dict[tuple[str, int], list[Line]] = {}
        for line in during:
            pieces.setdefault((line.member, line.at_ns // width), []).append(line)
        members: dict[str, list[list[Any]]] = {
            line.member: [] for line in sorted(during, key=attrgetter("member"))
        }
        for (member, piece), lines in sorted(pieces.items()):
            first = min(lines, key=lambda line: (not line.is_telling, not line.warns, line.at_ns))
            warnings = sum(line.warns for line in lines)
            members[member].append([piece, len(lines), warnings, self._text(first)[:110]])
        return {"width_us": width / 1000, "members": members}

    def is_verbose(self, member: str) -> bool:
        """Returns whether the member's log has lines below the warning level, and so would show the
        installation of a snapshot.
        """
        return any(line.member == member and not line.warns for line in self.lines)

    def snapshots(self, member: str) -> list[int]:
        """Returns the times at which the member installed a snapshot."""
        return [line.at_ns for line in self.lines if line.member == member and INSTALLS_SNAPSHOT in line.raw]

    def last(self, process: str, most: int) -> list[Shown]:
        lines = [line for line in self.lines if line.member == process][-most:]
        return [Shown(line.at_ns, process, line.warns, self._text(line), 1) for line in lines]

    def _text(self, logged: Line) -> str:
        """Formats a log line for display: its message and relevant fields, with member names in place of
        IDs.
        """
        raw = logged.raw
        if logged.plain:
            return readable(raw[: 4 * LONGEST_LINE])[:LONGEST_LINE]
        if (line := json_fields(raw)) is None:  # half a line, of a member that was killed as it wrote
            return raw[:LONGEST_LINE]
        more = [
            f"{name}: {value if isinstance(value, str) else json.dumps(value)}"
            for name, value in line.items()
            if name not in _UNTOLD and value != ""
        ]
        said = str(line.get("msg", ""))
        said += f" ({', '.join(more)})" if more else ""
        for number, name in self.names.items():
            said = said.replace(number, name)
        return said if len(said) <= LONGEST_LINE else said[: LONGEST_LINE - 3] + "..."


_at = attrgetter("at_ns")


def read_logs(run: Path, members: Members) -> Logs:
    logs = Logs({path.stem: path for path in _files(run) if path.stat().st_size})
    begin = members.machine.get("begin")
    if not (begin and begin.at):
        return logs
    zero = datetime.fromisoformat(begin.at)
    clocks = [
        fault
        for fault in faults_of(RunDirectory(run))
        if fault.name == "clock" and not fault.evidence.refused
    ]
    drift = _read_drift(next(iter(logs.files.values()), None))
    for name, path in logs.files.items():
        if name in members.versions:
            faults = [fault for fault in clocks if name in fault.targets]
            _read(logs, name, path, zero, _Clock(_first_period(drift, name, zero), faults))
    for name in dict.fromkeys(each.process for each in members.exits):
        if (path := log_of(run, name)).is_file():
            logs.files[name] = path
            for at_ns, printed in read_output(path, MOST_OUTPUT):
                text = printed.decode(errors="replace")
                logs.lines.append(Line(at_ns, name, bool(_COMPLAINT.search(text)), text, True))
    logs.lines += (
        Line(each.at_ns, each.process, each.failed, f"gauntlet: {each}", True) for each in members.exits
    )
    logs.lines.sort(key=_at)
    return logs


def _files(run: Path) -> Sequence[Path]:
    """Returns the paths of the members' logs. A cluster that is shared by several runs keeps its logs beside
    the directory of those runs.
    """
    own = sorted((run / "members").glob("*.log"))
    return own or (sorted((run.parent.parent / "members").glob("*.log")) if run.parent.name == "runs" else [])


def _read_drift(log: Path | None) -> _Drift:
    """Reads the drift of simulated clocks from the folder of a member's log. Real clocks have none."""
    if log is None:
        return _Drift()
    try:
        return msgspec.json.decode(log.with_name(SIMULATION).read_bytes(), type=_Drift)
    except OSError, msgspec.DecodeError:
        return _Drift()


def _first_period(drift: _Drift, member: str, zero: datetime) -> _Period:
    """Returns how the member's clock runs until a fault changes it."""
    if member not in drift.clock_rates:
        return _Period(0, NEVER, 0, 1)
    set_at_ns = round((drift.clocks_set_at - zero.timestamp()) * 1e9)
    return _Period(set_at_ns, NEVER, 0, drift.clock_rates[member])


class _Clock:
    """Converts the timestamps in one member's log, in log order, to times of the run.

    The fault `clock` shifts the member's clock by seconds or more, and may slow it. Healing the fault undoes
    the shift, but not the time that the slow clock has lost.
    """

    def __init__(self, first: _Period, faults: Sequence[FaultRecord]) -> None:
        self._periods = [first]
        for fault in sorted(faults, key=attrgetter("start_ns")):
            jump_ns, rate = round(fault.params.get("ahead_seconds", 0) * 1e9), fault.params.get("rate", 1)
            self._change(fault.start_ns, jump_ns, rate)
            self._change(fault.start_ns if fault.end_ns is None else fault.end_ns, -jump_ns, 1)
        self._last_ns = -NEVER

    def _change(self, at_ns: int, jump_ns: int, rate: float) -> None:
        """Ends the current period of the clock at `at_ns`, and begins a new one with this jump and rate."""
        last = self._periods.pop()._replace(end_ns=at_ns)
        lost_ns = round((at_ns - last.start_ns) * (1 - last.rate))
        self._periods += [last, _Period(at_ns, NEVER, last.ahead_ns - lost_ns + jump_ns, rate)]

    def time_of(self, logged_ns: int) -> int:
        """Converts a logged timestamp to the run's time, using the first remaining clock period that can have
        produced it. Successive results never decrease.
        """
        for number, period in enumerate(self._periods):
            at_ns = period.start_ns + round((logged_ns - period.ahead_ns - period.start_ns) / period.rate)
            earliest_ns = max(self._last_ns, period.start_ns if number else -NEVER)
            if earliest_ns - _CLOCK_SLACK <= at_ns <= period.end_ns + _CLOCK_SLACK:
                self._last_ns = max(self._last_ns, at_ns)
                del self._periods[:number]
                break
        return self._last_ns


def _read(logs: Logs, name: str, path: Path, zero: datetime, clock: _Clock) -> None:
    size = 0
    for line in read_log(path):
        size += len(line.text)
        if size > MOST_BYTES:
            break
        if not (line.has_time and (level := line.level)):
            continue
        try:
            since = datetime.fromisoformat(line.time) - zero
        except ValueError, TypeError:  # no time, or one without a zone
            continue
        if name not in logs.names.values() and (own := _ID.search(line.text)):
            logs.names[own[1]] = name
        at_ns = clock.time_of(since // timedelta(microseconds=1) * 1000)
        logs.lines.append(Line(at_ns, name, level in _WARNINGS, line.text.rstrip("\n")))
