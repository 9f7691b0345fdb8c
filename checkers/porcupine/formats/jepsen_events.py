"""Reads the client events of a Jepsen history in any of its three notations::

    {:type :invoke, :process 0, :f :write, :value 3}
    {"type": "invoke", "process": 0, "f": "write", "value": 3}
    INFO  jepsen.util - 0	:invoke	:write	3            (history.txt has only what follows the dash)

As in Elle's examples, a missing ``:f`` means ``:txn`` and a missing ``:process`` means ``:client``, or 0.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from sys import intern
from typing import Any, NamedTuple

from porcupine.files import MAX_DEPTH, TOO_DEEP
from porcupine.formats import edn, regular
from porcupine.history import HistoryError
from porcupine.jsonl import read_records

NEMESIS = ("nemesis", ":nemesis")

_NESTED = frozenset((list, dict))
_SHORT = 80  # characters of an event that may well come again
_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_LOGGER = re.compile(r"\bjepsen\.(?:util|print)(?:\s+-|:)?\s+(?=\S+\s+:)")
_BARE = re.compile(r"\s*(?::?[\w-]+ *\t:|\d+\s+(?::\w+\s+:|:?(?i:invoke|ok|fail|info)\s+:|:(?:invoke|ok)\b))")
_COLUMNS = re.compile(r"\s*(:?[\w-]+)\s+:(\w+)\s+(?:nil|:([^\s,{}\[\]()]+))(?:\s+|$)")
_ANOTHER_EVENT = re.compile(r"\s:(?:invoke|ok|fail|info)\t:")
_ABBREVIATED = re.compile(r" \.\.\.[\])}]")
_NEW_TEST = re.compile(r"\bjepsen\.core(?:\s+-|:)? Running test:")


class Event(NamedTuple):
    line: int
    process: Hashable
    kind: str  # invoke, ok, fail, info
    function: str
    value: Any
    key: Any = None
    error: Any = None


def event_text(line: str) -> str | None:
    """Returns the part of a Jepsen log line that holds an event, or None if the line is not an event."""
    line = _COLOUR.sub("", line) if "\x1b" in line else line
    if _BARE.match(line):
        return line
    logger = _LOGGER.search(line)
    return line[logger.end() :] if logger else None


def logged(lines: Iterable[str]) -> Iterator[Event]:
    """Yields the client events of a Jepsen log, skipping other loggers' lines. The error column is free
    text.
    """
    begun = False
    for number, line in enumerate(lines, start=1):
        text = event_text(line)
        if text is None and begun and _NEW_TEST.search(line):
            raise HistoryError("a second test begins here: check the log of each test by itself", number)
        if text is None or text.lstrip().startswith(NEMESIS):
            continue
        try:
            fields = (_remembered if len(text) < _SHORT else _columns)(text)
        except ValueError as error:
            raise HistoryError(str(error), number) from error
        begun = True
        yield Event(number, *fields)


def _columns(text: str) -> tuple[str, str, str, Any, None, str | None]:
    """Parses the text of an event in a Jepsen log, such as ``0 :invoke :write 3``.

    Returns (process, type, function, value, key, error), where the key is always None. Raises ValueError if
    the text is malformed.
    """
    columns = _COLUMNS.match(text)
    if columns is None:
        raise ValueError(f"expected process, :type, :f and value in {text.strip()[:200]!r}")
    process, kind, function = columns.groups()
    rest = text[columns.end() :]
    if _ANOTHER_EVENT.search(rest):
        raise ValueError("several events are on one line")
    with suppress(regular.Irregular):
        return process, kind, function or "txn", regular.value_of(rest.rstrip("\n")), None, None
    try:
        value, message = edn.read_first(rest)
    except edn.EdnError:
        if kind not in ("info", "fail"):
            raise
        value, message = None, rest
    if kind == "ok" and not isinstance(value, str) and _ABBREVIATED.search(rest.removesuffix(message)):
        raise ValueError("the log abbreviates this value with '...': check history.edn")
    return process, kind, function or "txn", value, None, message.strip().removeprefix(":") or None


_remembered = lru_cache(maxsize=4096)(_columns)


def from_edn(lines: Iterable[str]) -> Iterator[Event]:
    """Yields the client events of an EDN history, reading it line by line.

    Each event is one map, and a vector may enclose them all.
    """
    reader, shapes, values = edn.Reader(unwrap=True), regular.Shapes(), regular.Values({"": None})
    usable: Iterable[regular.Shape] = ()
    number, new = 0, tuple.__new__
    try:
        for number, line in enumerate(lines, start=1):
            for matches, pick in usable:
                if match := matches(line):
                    process, kind, f, value, key, error = pick(match.groups())
                    try:
                        fields = (
                            number,
                            values[process],
                            intern(kind),
                            intern(f),
                            values[value],
                            values[key],
                            values[error],
                        )
                    except regular.Irregular:
                        continue
                    yield new(Event, fields)
                    break
            else:
                yield from _of_maps((begun, value) for begun, _, value in reader.read(number, line))
                shapes.learn(line)
                usable = shapes.values() if reader.is_between_values else ()
        reader.finish(number)
    except edn.LineError as error:
        raise HistoryError(str(error), error.line) from error


def from_json(lines: Iterable[str]) -> Iterator[Event]:
    """Yields the client events of a JSON history. Each is one object, and an array may enclose them all."""
    for number, record in read_records(lines):
        yield from _of_maps([(number, _as_edn(record, number, MAX_DEPTH))])


def _as_edn(value: Any, line: int, levels: int) -> object:
    """Converts a JSON list or dictionary to hashable EDN values: tuples and `edn.Map`s.

    Raises HistoryError if it is nested deeper than `levels`.
    """
    if not levels:
        raise HistoryError(TOO_DEEP, line)
    items = value.values() if type(value) is dict else value
    if not _NESTED.isdisjoint(map(type, items)):
        items = [_as_edn(each, line, levels - 1) if type(each) in _NESTED else each for each in items]
    return edn.Map(zip(value, items, strict=True)) if type(value) is dict else tuple(items)


def _of_maps(maps: Iterable[tuple[int, object]]) -> Iterator[Event]:
    for number, fields in maps:
        if (
            not isinstance(fields, Mapping)
            or "type" not in fields
            or not ("f" in fields or "value" in fields)
        ):
            raise HistoryError("not a map with :process, :type and :f", number)
        get = fields.get
        if get("process") not in NEMESIS:
            kind, function = _name(get("type")), _name(get("f") or "txn")
            process = get("process", get("client", 0))
            if isinstance(process, edn.Keyword):  # reports are JSON, which has no keywords
                process = str(process)
            yield Event(number, process, kind, function, get("value"), get("key"), get("error"))


def _name(keyword: object) -> str:
    return intern(str(keyword).removeprefix(":"))
