"""The client events of a Jepsen history, from each of its three notations::

    {:type :invoke, :process 0, :f :write, :value 3}
    {"type": "invoke", "process": 0, "f": "write", "value": 3}
    INFO  jepsen.util - 0	:invoke	:write	3            (history.txt has only what follows the dash)

As in Elle's examples, a missing ``:f`` means ``:txn`` and a missing ``:process`` means 0.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping
from sys import intern
from typing import Any, NamedTuple

from porcupine.files import check_depth
from porcupine.formats import edn
from porcupine.history import HistoryError
from porcupine.jsonl import read_records

NEMESIS = ("nemesis", ":nemesis")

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
    """The part of a log line that must be an event; None for any other line."""
    line = _COLOUR.sub("", line)
    if _BARE.match(line):
        return line
    logger = _LOGGER.search(line)
    return line[logger.end() :] if logger else None


def logged(lines: Iterable[str]) -> Iterator[Event]:
    """The events of a log; lines of other loggers are skipped. The error column is free text."""
    begun = False
    for number, line in enumerate(lines, start=1):
        text = event_text(line)
        if text is None and begun and _NEW_TEST.search(line):
            raise HistoryError("a second test begins here: check the log of each test by itself", number)
        if text is None or text.lstrip().startswith(NEMESIS):
            continue
        columns = _COLUMNS.match(text)
        if columns is None:
            raise HistoryError(f"expected process, :type, :f and value in {text.strip()[:200]!r}", number)
        process, kind, function = columns.groups()
        rest = text[columns.end() :]
        if _ANOTHER_EVENT.search(rest):
            raise HistoryError("several events are on one line", number)
        try:
            value, message = edn.read_first(rest)
        except edn.EdnError as error:
            if kind not in ("info", "fail"):
                raise HistoryError(str(error), number) from error
            value, message = None, rest
        if kind == "ok" and not isinstance(value, str) and _ABBREVIATED.search(rest.removesuffix(message)):
            raise HistoryError("the log abbreviates this value with '...': check history.edn", number)
        begun = True
        reason = message.strip().removeprefix(":") or None
        yield Event(number, process, kind, function or "txn", value, None, reason)


def from_edn(lines: Iterable[str]) -> Iterator[Event]:
    """The events of an EDN history, one map each, with or without a vector around them; read line by line."""
    try:
        yield from _of_maps(edn.read_lines(lines))
    except edn.LineError as error:
        raise HistoryError(str(error), error.line) from error


def from_json(lines: Iterable[str]) -> Iterator[Event]:
    """The events of a JSON history, one object each, with or without an array around them."""
    for number, record in read_records(lines):
        check_depth(record, number)
        yield from _of_maps([(number, _as_edn(record))])


def _as_edn(value: object) -> object:
    if isinstance(value, list):
        return tuple(map(_as_edn, value))
    if isinstance(value, dict):
        return edn.Map(zip(value, map(_as_edn, value.values()), strict=True))
    return value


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
            process = get("process", 0)
            if isinstance(process, edn.Keyword):  # reports are JSON, which has no keywords
                process = str(process)
            yield Event(number, process, kind, function, get("value"), get("key"), get("error"))


def _name(keyword: object) -> str:
    return intern(str(keyword).removeprefix(":"))
