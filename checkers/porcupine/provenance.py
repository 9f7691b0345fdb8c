"""Traces a value that an operation saw to its sources: a write, a failed write or the initial state.

This is used for explanations and never decides a verdict. It knows only the calls of the built-in models.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from math import inf
from typing import Any, NamedTuple

from porcupine.dependence import returned
from porcupine.history import Operation, Outcome, as_invoked
from porcupine.model import Model
from porcupine.models.multi_register import micro_operations

Value = tuple[Hashable, Hashable]
"""A key and its value or element. The key is None where a partition has only one object."""


class FailedWrite(NamedTuple):
    """A failed operation that would have written a value that the reader saw."""

    writer: Operation
    reader: Operation
    value: Hashable
    only_source: bool


def failed_writes_seen(
    reader: Operation, operations: Sequence[Operation], model: Model[Any]
) -> Iterator[FailedWrite]:
    """Yields, for each value that the reader saw, the last write of it, if that failed."""
    if not type(model).__module__.startswith("porcupine.models."):
        return
    writers: dict[Value, list[Operation]] = {}
    for operation in operations:
        if operation.call_time_ns <= returned(reader):
            for value in _written(operation):
                writers.setdefault(value, []).append(operation)
    for key, seen in _unexplained_pieces(reader, writers) or _seen(reader, model):
        sources = writers.get((key, seen))
        if sources and _failed(sources[-1]) and sources[-1] is not reader:
            is_initial = seen == getattr(model, "initial", None)
            yield FailedWrite(sources[-1], reader, seen, all(map(_failed, sources)) and not is_initial)


def initial_values(operations: Sequence[Operation], model: Model[Any]) -> Iterator[Hashable]:
    """Yields the values that were seen in a register before any write to it had succeeded.

    It leaves out those that a failed write may have left there, since taking one for the initial value would
    hide that bug.
    """
    overwritten: dict[Hashable, float] = {}
    attempted: dict[Value, float] = {}
    for operation in operations:
        for key, value in _written(operation):
            if _failed(operation):
                call = _call(operation)
                if call[0] != "cas" or call[1] is None:  # no other swap can change an empty register
                    attempted.setdefault((key, value), operation.call_time_ns)
            elif operation.is_ok:
                overwritten[key] = min(returned(operation), overwritten.get(key, inf))
    for operation in operations:
        for key, value in _seen(operation, model):
            early = operation.call_time_ns <= overwritten.get(key, inf)
            if early and returned(operation) < attempted.get((key, value), inf):
                yield value


def _call(operation: Operation) -> Any:
    return as_invoked(operation).call


def _failed(operation: Operation) -> bool:
    refused = operation.response is False and _call(operation)[0] == "cas"
    return refused or as_invoked(operation).outcome is Outcome.FAILED


def _written(operation: Operation) -> list[Value]:
    """Returns what the operation was asked to write, whatever its outcome."""
    match _call(operation):
        case ("write" | "add" | "enqueue" | "push", value) | ("cas", _, value):
            return [(None, value)]
        case ("put" | "append", key, value):
            return [(key, value)]
        case ("txn", micros):
            return [(key, value) for function, key, value in micros if function == "w"]
    return []


def _seen(operation: Operation, model: Model[Any]) -> list[Value]:
    """Returns the (key, value) pairs that the operation observed, according to its response."""
    response: Any = operation.response
    match model.name, operation.call if operation.is_ok else None:
        case "set", ("read",) if isinstance(response, tuple | frozenset):
            return [(None, element) for element in sorted(response, key=repr)]
        case "versioned-register", ("read",) if isinstance(response, tuple):
            return [(None, value) for value in response[1:]]
        case _, ("read" | "dequeue" | "pop",):
            return [(None, response)]
        case "cas-register", ("cas", _, _) if not response:
            return []
        case _, ("cas", expected, _) if response is not False:
            return [(None, expected)]
        case _, ("txn", _):
            return [(key, value) for function, key, value in micro_operations(operation) if function == "r"]
    return []


def _unexplained_pieces(reader: Operation, writers: dict[Value, list[Operation]]) -> list[Value]:
    """Finds the failed writes that a get seems to have seen, where a value is built by appending strings.

    If a get returns "ab" and the only append of "b" failed, the result is [(key, "b")]. It has the written
    strings that cover the first character which cannot be explained without a failed write, and is empty for
    other operations. `writers` maps each (key, string) to the operations that wrote it.
    """
    match reader.call, reader.response:
        case ("get", key), str(text):
            pieces = [piece for own, piece in writers if own == key and isinstance(piece, str) and piece]
        case _:
            return []
    possible = {piece for piece in pieces if not all(map(_failed, writers[key, piece]))}
    lengths, reached = set(map(len, possible)), {0}
    for start in range(len(text)):
        if start in reached:
            following = {text[start : start + length] for length in lengths} & possible
            reached.update(start + len(piece) for piece in following)
    if len(text) in reached:
        return []
    end = max(reached)
    return [
        (key, piece)
        for piece in pieces
        if any(
            start in reached and text.startswith(piece, start)
            for start in range(end - len(piece) + 1, end + 1)
        )
    ]
