"""Changes as watchers see them, joined from the pairs as they are stored."""

from __future__ import annotations

from collections.abc import Iterator

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.formats.varint import encode
from gauntlet.reference.mvcc.revision import TOMBSTONE_LENGTH, main_of
from gauntlet.reference.mvcc.store import Change, Store

# Tags: of WatchResponse, of Event, and of KeyValue.
_EVENT = b"\x5a"
_DELETE, _PAIR, _PREVIOUS = b"\x08\x01", b"\x12", b"\x1a"
_MOD_REVISION = b"\x18"


class Events:
    """What some watchers are given at once. `encoded`: as the last field of a WatchResponse. `texts`: the
    same in other forms. Going through them decodes them."""

    __slots__ = ("_count", "encoded", "texts")

    def __init__(self, encoded: bytes = b"", count: int = 0) -> None:
        self.encoded = encoded
        self.texts: dict[str, bytes] = {}
        self._count = count

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[mvccpb.Event]:
        return iter(pb.WatchResponse.FromString(self.encoded).events)


def event_of(change: Change, past: Store | None = None) -> bytes:
    """As a field of a WatchResponse; with the previous pair, if `past` still has one."""
    key, _, rev, pair = change
    kind = previous = before = b""
    if len(rev) == TOMBSTONE_LENGTH:
        kind, pair = _DELETE, pair + _MOD_REVISION + encode(main_of(rev))
    if past is not None and (main := main_of(rev)) > past.compact_revision:
        previous = past.index.previous(key, rev, main)
        before = previous and _PREVIOUS + encode(len(previous))
    size = encode(len(pair))
    whole = encode(len(kind) + 1 + len(size) + len(pair) + len(before) + len(previous))
    return b"".join((_EVENT, whole, kind, _PAIR, size, pair, before, previous))
