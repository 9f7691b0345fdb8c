"""Recognises the format of a history by its structure, never by a value in it."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Final

from porcupine.formats import edn, failures, jepsen
from porcupine.formats.independent import Exchange
from porcupine.formats.jepsen_events import event_text, from_edn, from_json, logged
from porcupine.history import History, HistoryError
from porcupine.json_stream import JsonError, JsonStream
from porcupine.jsonl import VERSION_FIELD, read_operations

JSONL, LOG, EDN, JSON, KV = "jsonl", "jepsen-log", "edn", "json", "kv"
FORMATS: Final = {
    JSONL: "JSON lines, one operation each",
    LOG: "a log of Jepsen",
    EDN: "an EDN history of Jepsen",
    JSON: "a JSON history of Jepsen",
    KV: "a key-value history of the Go checker porcupine",
}
LOOKED_AT: Final = 200_000  # lines, until the format has to be plain
_OPENING: Final = 1000  # characters that are compared with the patterns

_EDN = re.compile(r"[\s,\[(]*(?:#[\w./-]+\s*)?\{[\s,]*:\w")
_JSON = re.compile(r'[\s\[]*\{\s*"')
_UNDECIDED = re.compile(r"[\s,\[({]*(?:#[\w./-]+[\s{]*)?(?:;.*)?", re.DOTALL)


def detect(lines: Iterable[str]) -> str | None:
    """Returns the name of the history format that these first lines have, or None if none is recognized."""
    rest = islice(lines, LOOKED_AT)
    head, opening = [], ""
    for line in rest:
        head.append(line)
        start = line.lstrip()[:_OPENING]
        opening += start.partition(";")[0]
        if len(opening) > _OPENING or not _UNDECIDED.fullmatch(start):
            break
    if _JSON.match(opening):
        fields = first_fields(chain(head, rest))
        if fields & {"call_ns", "outcome", "call", VERSION_FIELD}:
            return JSONL
        return JSON if fields & {"process", "f"} or fields >= {"type", "value"} else None
    found = None
    if _EDN.match(opening) or opening.startswith(("[[[", "(((")):
        try:
            first = next(edn.read_lines(chain(head, rest)), (0, None))[1]
        except edn.EdnError:
            return EDN  # whose reader names the error
        if isinstance(first, dict) and "type" in first:
            return KV if "key" in first and first.get("f") in ("get", "put", "append") else EDN
    for line in chain(head, rest):  # a log may print maps before its first event
        if event_text(line) is not None:
            return LOG
        if _EDN.match(line) and ":invoke" in line:
            found = EDN
        elif _JSON.match(line) and not found:
            found = detect([line]) if line is not head[-1] else None
    return found


def first_fields(lines: Iterable[str]) -> set[str]:
    """The field names of the first JSON object, as far as it can be read."""
    stream = JsonStream(lines)
    names = set()
    with suppress(JsonError):
        if stream.next() == "[":
            stream.take("[", "a list")
        for name in stream.fields():
            names.add(name)
            if stream.next() == "[":  # it may hold most of the file
                for _ in stream.elements():
                    stream.value()
            else:
                stream.value()
    return names


def read_exchanges(lines: Iterable[str], format: str) -> list[Exchange]:
    """Reads a history in any format but `JSONL`, and returns its invocations paired with their completions.

    Raises HistoryError if it has no client operation.
    """
    exchanges = jepsen.exchanges_of({LOG: logged, JSON: from_json}.get(format, from_edn)(lines))
    if not exchanges:
        raise HistoryError(f"there is no operation in it ({FORMATS[format]} was expected)")
    return exchanges


def translate(exchanges: list[Exchange], format: str, model: str) -> History:
    """Translates paired Jepsen events into a history for the named model.

    Raises ValueError if the format has no operations for that model.
    """
    if model not in jepsen.VOCABULARIES:
        advice = "; a model of your own checks only JSON lines of calls" if ":" in model else ""
        raise ValueError(f"{FORMATS[format]} has no operations for the model {model}{advice}")
    writes = (each.invocation.function in ("put", "append") for each in exchanges)
    if format == KV and not model.startswith("kv") and any(writes):
        raise ValueError(f"{FORMATS[KV]} is checked by the models kv and kv-whole, not by {model}")
    return jepsen.history_of(exchanges, model)


def read(lines: Iterable[str], format: str, model: str) -> History:
    """Parses the lines into a history for the named model of `porcupine.models`.

    Raises HistoryError for a malformed line, and ValueError if the format has no operations for that model.
    """
    if format == JSONL:
        return History(read_operations(lines))
    exchanges = read_exchanges(lines, format)
    return failures.observe(translate(exchanges, format, model), exchanges, model)[0]


def decoded(lines: Iterable[bytes]) -> Iterator[str]:
    """Decodes lines as UTF-8. Raises HistoryError at the first invalid line."""
    for number, line in enumerate(lines, start=1):
        try:
            yield line.decode("utf-8-sig" if number == 1 else "utf-8")
        except UnicodeDecodeError as error:
            raise HistoryError(f"not UTF-8 at byte {error.start + 1}", number) from error
