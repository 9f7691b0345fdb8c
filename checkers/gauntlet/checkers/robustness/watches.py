"""Reads a client's ``watch.json``, its watch responses, from a report of etcd's robustness tests.

The file is a sequence of JSON objects, not separated by commas, each indented over many lines: one for each
watch, with ``Request`` (Key, Revision, WithPrefix, WithProgressNotify, WithPrevKV) and ``Responses`` (Events,
IsProgressNotify, Revision, Time in ns, Error). Fields with an empty value are mostly left out, and a watch
that received nothing has null for its responses.

- An event has Type ("put-operation" or "delete-operation"), Key, Value, Revision, IsCreate and PrevValue
  (Value, ModRevision, Version). It has no version, create revision or lease.
- The recorder writes down no "created" answer, no start time and no compaction: compact notices appear as the
  Error of a response, without their revision.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from gauntlet.checkers.etcd.watches import ALL_FROM, Delivery, Event, KeyValue, Request, Watcher
from gauntlet.checkers.robustness import hash_text, int64
from porcupine.history import HistoryError
from porcupine.json_stream import JsonStream


def read(lines: Iterable[str], client: Hashable) -> list[Watcher]:
    """Parses the watches of one ``watch.json``. The file is streamed, so only the parsed result is held in
    memory.

    Raises HistoryError, naming the line, watch and response, if the file is malformed.
    """
    stream = JsonStream(lines)
    watchers: list[Watcher] = []
    for number, line in enumerate(stream.objects(), start=1):
        if stream.next() != "{":
            raise HistoryError(f"watch {number} is no object", line)
        with _named(f"watch {number}", line):
            watchers.append(_watcher(stream, client, number, line))
    return watchers


@contextmanager
def _named(what: str, line: int) -> Iterator[None]:
    try:
        yield
    except HistoryError:
        raise
    except KeyError as error:
        raise HistoryError(f"{what}: the field {error.args[0]!r} is missing", line) from error
    except (AttributeError, TypeError, ValueError, OverflowError) as error:
        raise HistoryError(f"{what}: {error}", line) from error


def _watcher(stream: JsonStream, client: Hashable, number: int, line: int) -> Watcher:
    asked: Any = None
    deliveries: list[Delivery] = []
    for name in stream.fields():
        if name == "Request":
            asked = stream.value()
        elif name == "Responses" and stream.next() == "[":
            for _ in stream.elements():
                stream.next()
                at = stream.line
                with _named(f"watch {number}: response {len(deliveries) + 1}", at):
                    deliveries.append(_delivery(stream.value(), at))
        elif stream.value() is not None and name == "Responses":
            raise ValueError("Responses is not a list")
    if asked is None:
        raise KeyError("Request")
    called = deliveries[0].at_ns if deliveries else 0
    return Watcher(client, number, "", _request(asked), called, line, deliveries)


def _request(asked: Mapping[str, Any]) -> Request:
    key, end = asked["Key"], ""
    if not isinstance(key, str):
        raise ValueError(f"Key is {key!r}, not a string")
    if asked.get("WithPrefix"):
        end = _after(key)
    return Request(
        key or "\0",
        end,
        int64(asked.get("Revision") or 0),
        prev_kv=bool(asked.get("WithPrevKV")),
        progress_notify=bool(asked.get("WithProgressNotify")),
    )


def _after(prefix: str) -> str:
    """The end of the range of all keys with the prefix."""
    data = prefix.encode("utf-8", "surrogateescape").rstrip(b"\xff")
    return (data[:-1] + bytes([data[-1] + 1])).decode("utf-8", "surrogateescape") if data else ALL_FROM


def _delivery(response: Mapping[str, Any], line: int) -> Delivery:
    at_ns, revision = int64(response.get("Time") or 0), int64(response.get("Revision") or 0)
    if response.get("Error"):
        return Delivery("error", at_ns, line, revision, reason=str(response["Error"]))
    if response.get("IsProgressNotify"):
        return Delivery("progress", at_ns, line, revision)
    delivery = Delivery("events", at_ns, line, revision)
    for item in response.get("Events") or ():
        delivery.events.append(_event(item))
        before = item.get("PrevValue")
        delivery.prev.append(None if before is None else _previous(before))
    return delivery


def _event(item: Mapping[str, Any]) -> Event:
    revision, key = int64(item["Revision"]), str(item["Key"])
    match item["Type"]:
        case "delete-operation":
            return Event(revision, key, None, False, 0, 0, 0)
        case "put-operation":
            created = bool(item.get("IsCreate"))
            value = _value(item.get("Value") or {})
            return Event(revision, key, value, created, revision if created else None, None, None)
    raise ValueError(f"an event's Type is {item['Type']!r}")


def _previous(before: Mapping[str, Any]) -> KeyValue:
    revision, version = before.get("ModRevision"), before.get("Version")
    return KeyValue(_value(before.get("Value") or {}), int64(revision or 0), None, version, None)


def _value(value: Mapping[str, Any]) -> str:
    hashed = value.get("Hash")
    return hash_text(int(hashed)).decode() if hashed else str(value.get("Value") or "")
