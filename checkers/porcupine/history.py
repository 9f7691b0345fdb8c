"""Histories, the input of every checker: the requests of clients, the responses, and their times.

An operation has one of three outcomes:

- ``ok``: the response arrived; the operation took effect at one moment between its call and its return.
- ``failed``: a definite error; the operation did not happen and never will.
- ``unknown``: a timeout or a lost connection; it may have happened at any moment after its call, even after
  the client gave up, or never. A return time, where there is one, only says when the client gave up.

Operation A comes before operation B in real time when A returned strictly before B was called. Equal times
count as concurrent, so that no violation is reported that the clock cannot prove.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from operator import attrgetter
from types import MappingProxyType
from typing import Any, NamedTuple, overload


class Outcome(StrEnum):
    """How an operation ended: it took effect (OK), certainly did not (FAILED), or may have (UNKNOWN)."""

    OK = "ok"
    FAILED = "failed"
    UNKNOWN = "unknown"


_OK, _UNKNOWN = Outcome.OK, Outcome.UNKNOWN  # a member costs more to look up through its class
_NO_TAGS: Mapping[str, object] = MappingProxyType({})
_CALLED = attrgetter("call_time_ns")


@dataclass(slots=True, eq=False)
class Operation:
    """One operation of one client. Treat it as read-only: the checker shares it freely.

    `call` and `response` are whatever the model understands; both must be hashable, because operations with
    equal call and response are interchangeable to the search. `tags` (the member that answered, a span id)
    travel along into explanations and never change a verdict.
    """

    client: Hashable
    call: Hashable
    call_time_ns: int
    return_time_ns: int | None = None
    outcome: Outcome = Outcome.OK
    response: Hashable = None
    id: int = -1
    tags: Mapping[str, object] = field(default_factory=lambda: _NO_TAGS)

    @property
    def is_ok(self) -> bool:
        """Whether the operation is known to have succeeded."""
        return self.outcome is _OK

    @property
    def is_unknown(self) -> bool:
        """True if the operation may or may not have taken effect, as after a timeout."""
        return self.outcome is _UNKNOWN


FAILURE = "failure"  # the tag that holds a `Failure`


class Failure(NamedTuple):
    """The original call and error of a failed operation that was converted to a read, because its error (such
    as "key not found") reveals the state.
    """

    call: Any
    error: str


def failure_of(operation: Operation) -> Failure | None:
    """Returns the original call and error of a failed operation that was converted to a read, else None.

    A failure is checked as a read if its error, such as "key not found", reveals the state.
    """
    failure = operation.tags.get(FAILURE)
    return failure if isinstance(failure, Failure) else None


def as_invoked(operation: Operation) -> Operation:
    """Returns the operation as the client invoked it, undoing any conversion of a failure to a read.

    A failed operation is checked as a read if its error, such as "key not found", reveals the state. Any
    other operation is returned unchanged.
    """
    failure = failure_of(operation)
    if failure is None:
        return operation
    tags = {name: tag for name, tag in operation.tags.items() if name != FAILURE}
    return replace(operation, call=failure.call, outcome=Outcome.FAILED, response=None, tags=tags)


def with_call(operation: Operation, call: Hashable) -> Operation:
    """Returns a copy of the operation with another `call`, several times faster than
    `dataclasses.replace`.
    """
    if type(old := operation) is not Operation:
        return replace(old, call=call)
    return Operation(
        old.client, call, old.call_time_ns, old.return_time_ns, old.outcome, old.response, old.id, old.tags
    )


class HistoryError(ValueError):
    """Raised for an inconsistent history, or for a line that cannot be parsed (`line` counts from 1)."""

    def __init__(self, reason: str, line: int | None = None) -> None:
        super().__init__(reason if line is None else f"line {line}: {reason}")
        self.reason = reason
        self.line = line


class History(Sequence[Operation]):
    """Validated operations in the order of their calls. Operations without an id get their position."""

    __slots__ = ("_operations", "columns")

    columns: Any
    """The cached copy of this history in the native kernel's format (`porcupine.kernel`), or None until it is
    converted.
    """

    def __init__(self, operations: Iterable[Operation]) -> None:
        ordered = sorted(operations, key=_CALLED)
        validate(ordered)
        for position, operation in enumerate(ordered):
            if operation.id < 0:
                operation.id = position
        self._operations = ordered
        self.columns = None

    @overload
    def __getitem__(self, index: int) -> Operation: ...
    @overload
    def __getitem__(self, index: slice) -> Sequence[Operation]: ...
    def __getitem__(self, index: int | slice) -> Operation | Sequence[Operation]:
        return self._operations[index]

    def __len__(self) -> int:
        return len(self._operations)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self._operations)


def validate(operations: Sequence[Operation]) -> None:
    """Raises HistoryError if no clients could have recorded these operations, which are sorted by call time.

    A client runs one operation at a time. It may continue after an indeterminate operation without a return
    time, because the time at which it gave up is unknown.
    """
    busy_until: dict[Hashable, Operation] = {}
    for operation in operations:
        returned = operation.return_time_ns
        try:
            hash((operation.call, operation.response))
        except TypeError as error:
            what = f"{_where(operation)} returned {operation.response!r}"
            raise HistoryError(f"{what}: {error}; give tuples for lists, and frozensets for sets") from error
        if returned is not None and returned < operation.call_time_ns:
            raise HistoryError(f"{_where(operation)} returned before it was called")
        if returned is None and operation.outcome is _OK:
            raise HistoryError(f"{_where(operation)} is ok but has no return time")
        before = busy_until.get(operation.client)
        if (
            before is not None
            and before.return_time_ns is not None
            and before.return_time_ns > operation.call_time_ns
        ):
            raise HistoryError(f"{_where(operation)} was called while {_where(before)} was still running")
        busy_until[operation.client] = operation


def _where(operation: Operation) -> str:
    name = f"operation {operation.id}" if operation.id >= 0 else "operation"
    return f"{name} of client {operation.client} ({operation.call!r} at {operation.call_time_ns} ns)"
