"""Reads and writes files of recorded watches in the format of Gauntlet's first release (commit 00ec67c).

The module `format1.watches` describes the lines.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from gauntlet.checkers.compat.format1.watches import watchers_of
from gauntlet.checkers.etcd.watches import Delivery, Event, KeyValue, Watcher, _plain, event_json, text_of
from gauntlet.checkers.robustness import shown, watches
from porcupine.jsonl import read_records

read_robustness_watches = watches.read


def shown_value(value: bytes) -> str:
    """Returns the value in the text form in which etcd's robustness tests record it."""
    return text_of(shown(value))


def read_watches(lines: Iterable[str]) -> list[Watcher]:
    """Parses the lines of a watches.jsonl into watchers. Raises HistoryError with the number of a malformed
    line.
    """
    return watchers_of(read_records(lines))


def write_watches(watchers: Sequence[Watcher]) -> Iterator[dict[str, Any]]:
    """Yields the lines of a watches.jsonl, one watcher after another. A response that arrived in fragments is
    written as one line.
    """
    for watcher in watchers:
        who = {"client": watcher.client, "watcher": watcher.id}
        request = watcher.request
        yield {
            "kind": "create",
            **who,
            "at_ns": watcher.call_ns,
            "member": watcher.member,
            "request": {
                "key": _plain(request.key),
                "range_end": _plain(request.range_end),
                "start_revision": request.start_revision,
                "filters": (["noput"] if request.noput else []) + (["nodelete"] if request.nodelete else []),
                "prev_kv": request.prev_kv,
                "progress_notify": request.progress_notify,
                "fragment": request.fragment,
            },
        }
        for delivery in watcher.deliveries:
            yield {"kind": delivery.kind, **who, "at_ns": delivery.at_ns, **_delivery_json(delivery)}


def _delivery_json(delivery: Delivery) -> dict[str, Any]:
    match delivery.kind:
        case "created" | "progress":
            return {"revision": delivery.revision}
        case "canceled":
            return {
                "revision": delivery.revision,
                "compact_revision": delivery.compact_revision,
                "reason": delivery.reason,
            }
        case "error":
            code, _, message = delivery.reason.partition(": ")
            return {"error": {"code": code, "message": message}}
        case "events":
            events = [
                _with_previous(event, prev)
                for event, prev in zip(delivery.events, delivery.prev, strict=True)
            ]
            return {"revision": delivery.revision, "fragment": not delivery.whole, "events": events}
    return {}


def _with_previous(event: Event, prev: KeyValue | None) -> dict[str, Any]:
    before = None if prev is None else {name: _plain(field) for name, field in prev._asdict().items()}
    return {**event_json(event), "prev_kv": before}
