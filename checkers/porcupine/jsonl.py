"""Histories as JSON lines, read one line at a time; a broken line is named by its number.

Every line is one operation in this envelope; fields that are not named here travel along in the tags::

    {"id": 7, "client": 2, "call_ns": 1200, "return_ns": 1900, "outcome": "ok",
     "call": ["write", 5], "response": null}

Other tools put their call in other fields; they pass a `decode` that turns a record into call and response.
A field that is null is left out of the tags. Lists become tuples and objects sorted tuples of pairs, since
calls and responses must be hashable.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from itertools import chain, repeat
from sys import intern
from typing import Any

from porcupine.files import MAX_DEPTH, TOO_DEEP, TOO_MANY_DIGITS
from porcupine.history import HistoryError, Operation, Outcome
from porcupine.json_stream import JsonStream

Record = Mapping[str, Any]
Decode = Callable[[Record], tuple[Hashable, Hashable]]
"""A function that converts a JSON record to (call, response). It raises KeyError, TypeError or ValueError for
a malformed record.
"""

VERSION_FIELD = "format_version"
HISTORY_FORMAT = 2  # the envelope is the same in formats 1 and 2
ENVELOPE = frozenset({"id", "client", "call_ns", "return_ns", "outcome", "call", "response", VERSION_FIELD})
_OUTCOMES = {outcome.value: outcome for outcome in Outcome}


_FROZEN = frozenset({str, int, bool, float})
_REFORMATTED = re.compile(r"\s*(?:[\[{]\s*$|\[\s*\{)")


def frozen(value: object, depth: int = 0) -> Hashable:
    """Converts a JSON value to a hashable one: lists become tuples, and objects sorted tuples of pairs.

    `depth` is the value's own nesting level. Raises ValueError beyond `MAX_DEPTH`.
    """
    if value is None or type(value) in _FROZEN:
        return value
    if depth == MAX_DEPTH:
        raise ValueError(TOO_DEEP)
    if isinstance(value, list):
        flat = _FROZEN.issuperset(map(type, value))
        return tuple(value) if flat else tuple(frozen(item, depth + 1) for item in value)
    if isinstance(value, dict):
        return tuple(sorted((str(key), frozen(item, depth + 1)) for key, item in value.items()))
    return value if isinstance(value, Hashable) else repr(value)


def plain_call(record: Record) -> tuple[Hashable, Hashable]:
    """Returns the record's "call" and "response" fields as hashable values. This is the default `decode`."""
    return frozen(record["call"]), frozen(record.get("response"))


def read_records(
    lines: Iterable[str], loads: Callable[[str], object] = json.loads
) -> Iterator[tuple[int, Record]]:
    """Yields (line number, object) for each JSON object in the lines, skipping empty lines.

    The objects may also be indented, or in an array. Raises HistoryError with the line's number.
    """
    for number, record in _values(iter(lines), loads):
        if not isinstance(record, dict):
            raise HistoryError(f"not an object but {type(record).__name__}", number)
        yield number, record


def _values(lines: Iterator[str], loads: Callable[[str], object]) -> Iterator[tuple[int, object]]:
    first = True
    for number, line in enumerate(lines, start=1):
        if not line or line.isspace():
            continue
        if first and _REFORMATTED.match(line):
            stream = JsonStream(chain(repeat("\n", number - 1), [line], lines))
            yield from ((begun, stream.value()) for begun in stream.objects())
            return
        first = False
        try:
            value = loads(line)
        except json.JSONDecodeError as error:
            raise HistoryError(f"not JSON: {error.msg} at column {error.colno}", number) from error
        except RecursionError:
            raise HistoryError(TOO_DEEP, number) from None
        except ValueError:
            raise HistoryError(TOO_MANY_DIGITS, number) from None
        yield number, value


def check_version(record: Record, what: str, newest: int, line: int | None = None) -> None:
    """Raises HistoryError if the record states a format version that this release cannot read."""
    found = record.get(VERSION_FIELD, newest)
    if type(found) is not int or found < 1:
        raise HistoryError(f"{VERSION_FIELD} is {found!r}, not a version number", line)
    if found > newest:
        raise HistoryError(
            f"{what} format {found} is newer than this release reads (up to {newest}): upgrade to open it",
            line,
        )


def read_operations(lines: Iterable[str], decode: Decode = plain_call) -> Iterator[Operation]:
    """Yields the operations of a JSON lines file, in file order. Raises HistoryError with the line's
    number.
    """
    for number, record in read_records(lines):
        if VERSION_FIELD in record:
            check_version(record, "history", HISTORY_FORMAT, number)
        try:
            yield operation_of(record, decode)
        except KeyError as error:
            raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
        except (TypeError, ValueError) as error:
            raise HistoryError(str(error), number) from error


def operation_of(record: Record, decode: Decode = plain_call) -> Operation:
    """Converts one JSON record to an operation. Raises ValueError, TypeError or KeyError if it is
    malformed.
    """
    called, returned, outcome = record["call_ns"], record.get("return_ns"), record["outcome"]
    if type(called) is not int:  # nor a bool
        raise ValueError(f"call_ns is {called!r}, not an integer")
    if returned is not None and type(returned) is not int:
        raise ValueError(f"return_ns is {returned!r}, not an integer or null")
    if max(abs(called), abs(returned or 0)) >= 1 << 63:
        raise ValueError("a time does not fit in 64 bits")
    if not isinstance(outcome, str) or outcome not in _OUTCOMES:
        raise ValueError(f"outcome is {outcome!r}, not one of {', '.join(_OUTCOMES)}")
    if returned is None and outcome == "ok":
        raise ValueError("the outcome is ok, but there is no return_ns")
    if returned is not None and returned < called:
        raise ValueError("it returned before it was called")
    number = record.get("id", -1)
    if type(number) is not int:
        raise ValueError(f"id is {number!r}, not an integer")
    call, response = decode(record)
    tags = {
        intern(key): intern(value) if type(value) is str else value
        for key, value in record.items()
        if key not in ENVELOPE and value is not None
    }
    return Operation(
        frozen(record["client"]), call, called, returned, _OUTCOMES[outcome], response, number, tags
    )
