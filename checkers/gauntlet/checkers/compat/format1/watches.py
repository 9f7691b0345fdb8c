"""watches.jsonl of format 1: one JSON line for each thing that happened to one watcher.

Every line has ``kind``, ``client``, ``watcher`` (unique for the client) and ``at_ns`` (ns since the run
began, on the same clock as the history). In a watcher's own order, the kinds are::

    {"kind": "create", "client": 3, "watcher": "w1", "at_ns": 90, "member": "m1",
     "request": {"key": "a", "range_end": "b", "start_revision": 0, "filters": ["noput"],
                 "prev_kv": true, "progress_notify": true, "fragment": false}}
    {"kind": "created", ..., "revision": 12}
    {"kind": "events", ..., "revision": 15, "fragment": false, "events": [
        {"type": "put", "key": "a1", "value": "x", "mod_revision": 15, "create_revision": 15,
         "version": 1, "lease": 0, "prev_kv": null},
        {"type": "delete", "key": "a2", "mod_revision": 15, "prev_kv":
            {"value": "y", "mod_revision": 9, "create_revision": 8, "version": 2, "lease": 0}}]}
    {"kind": "progress", ..., "revision": 20}
    {"kind": "canceled", ..., "revision": 30, "compact_revision": 25, "reason": "..."}
    {"kind": "error", ..., "error": {"code": "UNAVAILABLE", "message": "..."}}
    {"kind": "closed", ...}

- `create` is written before the request leaves, the others after the answer arrived. `revision` is the one of
  the answer's header.
- `range_end` is etcd's: empty for one key, "\\0" for every key from `key` on. `filters` are "noput" and
  "nodelete". What a request does not name has etcd's default.
- A progress notification for all watchers of a stream (watch id -1) is one line for each of them.
- An answer with `fragment` true is continued by the watcher's next one; together they are one list of events.
- `error`: the stream broke; `closed`: the client ended it. A watcher that comes back is a new watcher that
  starts at a revision.

Keys and values are text where they are UTF-8, and otherwise ``{"base64": text}`` (in memory they are text in
which lone surrogates stand for the bytes that are none, Python's ``surrogateescape``). Fields of a kv that a
recorder could not see may be left out; nothing is then concluded from them.
"""

from __future__ import annotations

import base64
from collections.abc import Hashable, Iterable, Mapping
from typing import Any

from gauntlet.checkers.etcd.watches import Delivery, Event, KeyValue, Request, Watcher, text_of
from porcupine.history import HistoryError
from porcupine.jsonl import Record

_KINDS = frozenset({"create", "created", "events", "progress", "canceled", "error", "closed"})
_FILTERS = frozenset({"noput", "nodelete"})


def watchers_of(records: Iterable[tuple[int, Record]]) -> list[Watcher]:
    """Builds the watchers from the numbered lines of watches.jsonl, in the order of their creation. Raises
    HistoryError with the number of a malformed line.
    """
    watchers: dict[tuple[Hashable, Hashable], Watcher] = {}
    unfinished: dict[tuple[Hashable, Hashable], Delivery] = {}
    for number, record in records:
        try:
            _take(record, number, watchers, unfinished)
        except KeyError as error:
            raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
        except (AttributeError, TypeError, ValueError) as error:
            raise HistoryError(str(error), number) from error
    return list(watchers.values())


def _take(
    record: Record,
    number: int,
    watchers: dict[tuple[Hashable, Hashable], Watcher],
    unfinished: dict[tuple[Hashable, Hashable], Delivery],
) -> None:
    kind, identity, at_ns = record["kind"], (record["client"], record["watcher"]), record["at_ns"]
    if kind not in _KINDS:
        raise ValueError(f"kind is {kind!r}, not one of {', '.join(sorted(_KINDS))}")
    if not isinstance(at_ns, int):
        raise ValueError(f"at_ns is {at_ns!r}, not an integer")
    if kind == "create":
        if identity in watchers:
            raise ValueError(f"watcher {identity[1]} of client {identity[0]} is created twice")
        member = str(record.get("member") or "")
        request = request_of(record["request"])
        watchers[identity] = Watcher(identity[0], identity[1], member, request, at_ns, number)
        return
    if identity not in watchers:
        raise ValueError(f"watcher {identity[1]} of client {identity[0]} has no line that creates it")
    delivery = unfinished.pop(identity, None)
    if kind != "events":
        watchers[identity].deliveries.append(_control(record, kind, at_ns, number))
        return
    if delivery is None:
        delivery = Delivery(kind, at_ns, number, _integer(record["revision"]))
        watchers[identity].deliveries.append(delivery)
    delivery.at_ns = at_ns
    for item in record["events"]:
        event, prev = event_of(item)
        delivery.events.append(event)
        delivery.prev.append(prev)
    delivery.whole = not record.get("fragment")
    if not delivery.whole:
        unfinished[identity] = delivery


def _control(record: Record, kind: str, at_ns: int, number: int) -> Delivery:
    delivery = Delivery(kind, at_ns, number)
    if kind in ("created", "progress"):
        delivery.revision = _integer(record["revision"])
    elif kind == "canceled":
        delivery.revision = _integer(record.get("revision") or 0)
        delivery.compact_revision = _integer(record.get("compact_revision") or 0)
        delivery.reason = str(record.get("reason") or "")
    elif kind == "error":
        error = record["error"]
        delivery.reason = f"{error.get('code')}: {error.get('message')}"
    return delivery


def request_of(value: Mapping[str, Any]) -> Request:
    """Decodes a watch request, and raises ValueError or KeyError if it is malformed. An empty key becomes the
    smallest key, as in etcd.
    """
    filters = value.get("filters") or ()
    unknown = set(filters) - _FILTERS
    if unknown:
        raise ValueError(f"filters has {sorted(unknown)[0]!r}, not one of {', '.join(sorted(_FILTERS))}")
    return Request(
        key=_text(value["key"]) or "\0",
        range_end=_text(value.get("range_end") or ""),
        start_revision=_integer(value.get("start_revision") or 0),
        noput="noput" in filters,
        nodelete="nodelete" in filters,
        prev_kv=bool(value.get("prev_kv")),
        progress_notify=bool(value.get("progress_notify")),
        fragment=bool(value.get("fragment")),
    )


def event_of(item: Mapping[str, Any]) -> tuple[Event, KeyValue | None]:
    revision, key, kind = _integer(item["mod_revision"]), _text(item["key"]), item["type"]
    before = item.get("prev_kv")
    prev = None if before is None else _kv_of(before)
    if kind == "delete":
        return Event(revision, key, None, False, 0, 0, 0), prev
    if kind != "put":
        raise ValueError(f"an event's type is {kind!r}, not put or delete")
    created = item.get("create_revision")
    is_create = item.get("is_create", None if created is None else created == revision)
    version, lease = item.get("version"), item.get("lease")
    return Event(revision, key, _text(item["value"]), is_create, created, version, lease), prev


def _kv_of(value: Mapping[str, Any]) -> KeyValue:
    return KeyValue(
        _text(value["value"]),
        _integer(value["mod_revision"]),
        value.get("create_revision"),
        value.get("version"),
        value.get("lease"),
    )


def _text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, Mapping) and isinstance(value.get("base64"), str):
        return text_of(base64.b64decode(value["base64"], validate=True))
    raise ValueError(f"{value!r} is neither text nor base64")


def _integer(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"{value!r} is not an integer")
    return value
