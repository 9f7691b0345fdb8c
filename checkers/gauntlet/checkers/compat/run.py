"""A run with its history in the old file format (format 1), as programs that were written for Gauntlet's
early release 00ec67c pass it to checks.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from typing import Any

from gauntlet.checkers.compat.format1 import register
from gauntlet.checkers.compat.format1.calls import refused
from gauntlet.checkers.compat.format1.history import operations_of
from gauntlet.checkers.compat.format1.register import Answer as Answer
from gauntlet.checkers.compat.format1.register import Call as Call
from gauntlet.checkers.compat.format1.register import answer_of as answer_of
from gauntlet.checkers.compat.format1.register import is_serializable as is_serializable
from gauntlet.checkers.compat.lines import encode_bytes, thaw
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.lock import records as lock
from gauntlet.checkers.run import Run as CurrentRun
from porcupine.history import History, HistoryError, Operation
from porcupine.jsonl import Record, frozen, read_operations, read_records


@dataclass(slots=True)
class Run:
    """The form of `gauntlet.checkers.Run` in release 00ec67c, whose `history` holds both calls on etcd and
    operations on objects such as sets.
    """

    history: Sequence[Operation]
    faults: Sequence[Mapping[str, Any]] = ()
    clock: Callable[[], float] | None = None
    seconds: float | None = 120.0
    notes: dict[str, Any] = field(default_factory=dict)
    watches: Sequence[Watcher] = ()
    leader_changes: Sequence[int] | None = None
    memory: Callable[[], int] | None = None
    known = within = refine = isolation = None  # not fields of that release

    @property
    def objects(self) -> Sequence[Operation]:
        """The operations on transactions, sets, counters and queues, in the current format. The checks of
        those objects need nothing else converted.
        """
        return self.converted().objects

    def converted(self) -> CurrentRun:
        calls, objects, lines = [], [], []
        for number, operation in enumerate(self.history, 1):
            if isinstance(operation.call, c.CALLS):
                calls.append(refused(operation))
            elif (line := _line(operation)) is not None:
                lines.append((number, line))
            else:
                objects.append(operation)
        for found, read in zip((calls, objects), operations_of(lines), strict=True):
            found += read
            found.sort(key=lambda operation: operation.call_time_ns)
        same = CurrentRun(**{each.name: getattr(self, each.name) for each in fields(self)})
        return replace(same, history=calls, objects=objects, notes=dict(self.notes))


def _line(operation: Operation) -> Record | None:
    """Returns the operation as a history line of format 1, or None if it belongs to one of porcupine's own
    models.
    """
    call: Any = operation.call
    if isinstance(call, Call):
        op, key, args = call.op, call.key, _json(call)
        del args["op"], args["key"]
    elif isinstance(call, lock.Recipe):
        op, args = type(call).__name__.lower(), _json(call)
        key = args.pop("name")
    elif isinstance(call, tuple) and len(call) == 3:
        op, key, args = call[0], thaw(call[1]), _json(call[2])
    else:
        return None
    recorded: Any = operation.tags.get("args") or {}
    return {
        **operation.tags,
        "id": operation.id,
        "client": operation.client,
        "op": op,
        "key": key,
        "args": {**(args or {}), **recorded},
        "call_ns": operation.call_time_ns,
        "return_ns": operation.return_time_ns,
        "outcome": operation.outcome.value,
        "response": _json(operation.response) or None,
    }


def _json(value: Any) -> Any:
    if hasattr(value, "_asdict"):
        named = {
            "create_revision" if name == "token" else name: each for name, each in value._asdict().items()
        }
        return {name: _json(each) for name, each in named.items() if each is not None}
    return encode_bytes(value) if isinstance(value, bytes) else thaw(value)


def decode(record: Record) -> tuple[Hashable, Hashable]:
    """Decodes a history line into (call, response): a `Call` and an `Answer` for a register operation, and
    otherwise (op, key, args) and the recorded response.
    """
    op, args = record["op"], record.get("args") or {}
    if not isinstance(op, str):
        raise ValueError(f"op is {op!r}, not a string")
    if not isinstance(args, Mapping):
        raise ValueError(f"args is {args!r}, not an object")
    if (known := register.decode(record)) is not None:
        return known
    return (op, frozen(record.get("key")), frozen(args)), frozen(record.get("response"))


def load(history_lines: Iterable[str], fault_lines: Iterable[str] = ()) -> Run:
    """Builds a run from the lines of its history file and its fault file. Raises HistoryError with the number
    of a malformed line.
    """
    history = History(read_operations(history_lines, decode))
    try:
        faults = [record for _, record in read_records(fault_lines)]
    except HistoryError as error:
        raise HistoryError(f"faults: {error.reason}", error.line) from error
    return Run(history, faults)
