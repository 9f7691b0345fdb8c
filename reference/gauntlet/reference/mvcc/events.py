"""Builds encoded watch events directly from the stored bytes of key-value pairs."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.formats.varint import encode
from gauntlet.reference.mvcc.revision import is_tombstone, main_of
from gauntlet.reference.mvcc.store import Change, Store

# Tags: of WatchResponse, of Event, and of KeyValue.
_EVENT = b"\x5a"
_DELETE, _PAIR, _PREVIOUS = b"\x08\x01", b"\x12", b"\x1a"
_MOD_REVISION = b"\x18"


class Events(Sequence[mvccpb.Event]):
    """A batch of watch events that several watchers can share, decoded only on access.

    `encoded` holds them as the last field of a WatchResponse. `texts` caches them in other encodings.
    """

    _decoded: list[mvccpb.Event] | None = None

    def __init__(self, events: Iterable[mvccpb.Event] = ()) -> None:
        self._decoded = list(events)
        self.texts: dict[str, bytes] = {}
        self._count = len(self._decoded)

    @classmethod
    def joined(cls, encoded: bytes, count: int) -> Events:
        events = cls.__new__(cls)
        events.encoded, events.texts, events._count = encoded, {}, count
        return events

    @cached_property
    def encoded(self) -> bytes:
        encoded: bytes = pb.WatchResponse(events=self._decoded).SerializeToString()
        return encoded

    def __len__(self) -> int:
        return self._count

    def __getitem__(self, place: Any) -> Any:
        if self._decoded is None:
            self._decoded = pb.WatchResponse.FromString(self.encoded).events[:]
        return self._decoded[place]


def event_of(change: Change, past: Store | None = None) -> bytes:
    """Returns a change as an encoded event field of a WatchResponse.

    The event includes the key's previous pair if the store `past` is given and still has that pair.
    """
    key, _, rev, pair = change
    kind = previous = before = b""
    if is_tombstone(rev):
        kind, pair = _DELETE, pair + _MOD_REVISION + encode(main_of(rev))
    if past is not None and (main := main_of(rev)) > past.compact_revision:
        previous = past.index.previous(key, rev, main)
        before = previous and _PREVIOUS + encode(len(previous))
    size = encode(len(pair))
    whole = encode(len(kind) + 1 + len(size) + len(pair) + len(before) + len(previous))
    return b"".join((_EVENT, whole, kind, _PAIR, size, pair, before, previous))
