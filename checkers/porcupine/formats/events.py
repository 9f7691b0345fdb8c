"""Pairs the events that Jepsen and similar tools record (invoke, ok, fail, info) into operations.

There are no clock times in many of these logs; the position of an event is its time, which is exactly the
order that was recorded: the number of its line, or its place where lines hold several events. A process whose
operation ended in ``info`` is never used again; an operation that never ended is of unknown outcome as well.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType

from porcupine.history import History, HistoryError, Operation, Outcome

TIMES = "times"  # the tag that says what an operation's times count; without it, nanoseconds
UNTIMED = "untimed"  # a tag: the history has no invocations, so its times only order each process
LINES: Mapping[str, object] = MappingProxyType({TIMES: "line"})
EVENTS: Mapping[str, object] = MappingProxyType({TIMES: "event"})


def never_called(process: Hashable, line: int, hint: str = "") -> HistoryError:
    return HistoryError(f"process {process} ends an operation that it never called{hint}", line)


def called_again(process: Hashable, line: int, hint: str = "") -> HistoryError:
    return HistoryError(f"process {process} calls again before its operation has ended{hint}", line)


@dataclass(slots=True)
class Pairing:
    """Builds a history by pairing invocations with completions, which must be given in recorded order."""

    operations: list[Operation] = field(default_factory=list)
    _open: dict[Hashable, Operation] = field(default_factory=dict)
    _time: int = 0

    def invoke(self, process: Hashable, call: Hashable, line: int) -> None:
        if process in self._open:
            raise called_again(process, line)
        now = self._tick(line)
        tags = LINES if now == line else EVENTS
        operation = Operation(process, call, now, None, Outcome.UNKNOWN, None, len(self.operations), tags)
        self._open[process] = operation
        self.operations.append(operation)

    def end(self, process: Hashable, outcome: Outcome, response: Hashable, line: int) -> None:
        operation = self._open.pop(process, None)
        if operation is None:
            raise never_called(process, line)
        now = self._tick(line)
        operation.outcome = outcome
        if outcome is not Outcome.UNKNOWN:
            operation.return_time_ns = now
        if outcome is Outcome.OK:
            operation.response = response

    def running(self, process: Hashable, line: int) -> Operation:
        operation = self._open.get(process)
        if operation is None:
            raise never_called(process, line)
        return operation

    def history(self) -> History:
        return History(self.operations)

    def _tick(self, line: int) -> int:
        self._time = max(self._time + 1, line)
        return self._time
