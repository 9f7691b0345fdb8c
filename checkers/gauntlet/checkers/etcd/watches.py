"""The types for watchers, their requests and the responses that they received. `gauntlet.checkers.history`
builds them from a run's history.

Keys and values are text in which lone surrogates stand for bytes that are not valid UTF-8 (Python's
``surrogateescape``). A field is None if the record lacks it; nothing is then concluded from it.
"""

from __future__ import annotations

import base64
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

ALL_FROM = "\0"  # as a range's end


def order(key: str) -> bytes:
    """Returns the key's original bytes, by which etcd sorts keys. Lone surrogates in the text stand for bytes
    that are not valid UTF-8.
    """
    return key.encode("utf-8", "surrogateescape")


class Event(NamedTuple):
    """A watch event: one change of one key. A delete has the value None, and 0 as its create revision,
    version and lease.
    """

    mod_revision: int
    key: str
    value: str | None
    is_create: bool | None
    create_revision: int | None
    version: int | None
    lease: int | None

    def __str__(self) -> str:
        what = f"delete {self.key!r}" if self.value is None else f"put {self.key!r} = {_short(self.value)}"
        return f"{what} at revision {self.mod_revision}"


class KeyValue(NamedTuple):
    """What a key held before an event."""

    value: str
    mod_revision: int
    create_revision: int | None
    version: int | None
    lease: int | None

    def __str__(self) -> str:
        return f"{_short(self.value)} of revision {self.mod_revision}"


def _short(value: str) -> str:
    return repr(value if len(value) <= 40 else value[:37] + "...")


@dataclass(frozen=True, slots=True)
class Request:
    key: str
    range_end: str = ""
    start_revision: int = 0
    noput: bool = False
    nodelete: bool = False
    prev_kv: bool = False
    progress_notify: bool = False
    fragment: bool = False
    from_negative: bool = False  # it asked for such a revision, which counts as none

    def covers(self, key: str) -> bool:
        if not self.range_end:
            return key == self.key
        here = order(key)
        return here >= order(self.key) and (self.range_end == ALL_FROM or here < order(self.range_end))

    def wants(self, event: Event) -> bool:
        unwanted = self.nodelete if event.value is None else self.noput
        return not unwanted and self.covers(event.key)

    @property
    def filtered(self) -> bool:
        return self.noput or self.nodelete

    def __str__(self) -> str:
        if not self.range_end:
            keys = f"key {self.key!r}"
        elif self.range_end == ALL_FROM:
            keys = f"all keys from {self.key!r} on"
        else:
            keys = f"keys from {self.key!r} to before {self.range_end!r}"
        without = " without puts" if self.noput else ""
        if self.nodelete:
            without += " without deletes"
        start = f" from revision {self.start_revision}" if self.start_revision else ""
        if self.from_negative:
            start = " from a negative revision"
        options = [name for name in ("prev_kv", "progress_notify", "fragment") if getattr(self, name)]
        with_options = f" with {' and '.join(options)}" if options else ""
        return f"{keys}{without}{start}{with_options}"


@dataclass(slots=True)
class Delivery:
    """One response that a watcher received, with its fragments joined, or the end of its stream.

    `prev` holds the previous value for each of `events`. `whole` is False if the last fragment never arrived.
    """

    kind: str
    at_ns: int
    line: int
    revision: int = 0
    events: list[Event] = field(default_factory=list)
    prev: list[KeyValue | None] = field(default_factory=list)
    compact_revision: int = 0
    reason: str = ""
    whole: bool = True
    unusual: tuple[Any, ...] = ()  # events as in the history, where `events` and `prev` drop a field of them
    requested: bool = False  # a progress notification for the whole stream, which a client has asked for


@dataclass(slots=True)
class Watcher:
    client: Hashable
    id: Hashable
    member: str
    request: Request
    call_ns: int
    line: int = 0
    deliveries: list[Delivery] = field(default_factory=list)
    left_ns: int | None = None  # when its client asked for its end
    user: str | None = None  # who was logged in
    leftover: tuple[Delivery, Watcher] | None = None  # what it was sent of a cancelled one that had its ID
    early_progress: bool = True  # may a progress notification have been on its way when it was created?
    may_have_previous: bool = False  # values, although it did not ask for them

    @property
    def name(self) -> str:
        return f"{self.client}/{self.id}"

    def __str__(self) -> str:
        where = f" on {self.member}" if self.member else ""
        return f"watcher {self.id} of client {self.client}{where} ({self.request})"


def text_of(data: bytes) -> str:
    """Decodes a key or value to the text form used in watch events and requests. Invalid UTF-8 becomes lone
    surrogates.
    """
    return data.decode("utf-8", "surrogateescape")


def _plain(value: Any) -> Any:
    """Returns the value in a form that JSON can hold: text with lone surrogates becomes ``{"base64": ...}``,
    and anything else is unchanged.
    """
    if not isinstance(value, str) or value.isascii():
        return value
    try:
        value.encode()
    except UnicodeEncodeError:
        return {"base64": base64.b64encode(order(value)).decode()}
    return value


def event_json(event: Event) -> dict[str, Any]:
    if event.value is None:
        return {"type": "delete", "key": _plain(event.key), "mod_revision": event.mod_revision}
    return {"type": "put", **{name: _plain(field) for name, field in event._asdict().items()}}


def span(watcher: Watcher) -> tuple[int, int] | None:
    """Returns the first and last revision of the range in which the watcher must have received every matching
    event, or None if that range is still empty.
    """
    first_event = created = last = marked = 0
    for delivery in watcher.deliveries:
        if delivery.kind == "events" and delivery.events:
            if not first_event:
                first_event = delivery.events[0][0]
            newest = max(event[0] for event in delivery.events)
            last = max(last, newest - (not delivery.whole))
        elif delivery.kind == "progress":
            marked = max(marked, delivery.revision)
            if not first_event and not created:
                created = delivery.revision
        elif delivery.kind == "created" and not created:
            created = delivery.revision
    start = watcher.request.start_revision
    if not start:
        start = created + 1 if created else first_event
        if first_event:
            start = min(start, first_event)
    end = max(last, marked)
    return (start, end) if 0 < start <= end else None
