"""The gRPC proxy's short-lived cache of responses to serializable reads.

Rules:
1. A response is reused only for the same request with the same credentials. Errors are not cached.
2. When a call through this proxy ends, with any outcome, the entries that it may have changed are dropped.
   That includes reads still in flight, whose responses may be from before the change.
3. The proxy does not see other clients' changes to keys or permissions, so an entry expires LIFETIME after
   its request was sent to the member.
4. Beyond MAX_ENTRIES or MAX_BYTES the oldest entries are evicted.
5. A txn that touches more than MAX_RANGES ranges empties the cache: each may cost a pass over all entries.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from itertools import chain, islice

from gauntlet.api.messages import etcdserverpb as pb
from google.protobuf.message import Message

LIFETIME = 1.0  # seconds
MAX_ENTRIES = 2048
MAX_BYTES = 64 << 20
MAX_RANGES = 16
_ALL_KEYS = b"", b"\0"

# Frequent requests that change no key and no permission. Any other that is no plain write empties the cache.
_HARMLESS = (
    pb.RangeRequest,
    pb.LeaseGrantRequest,
    pb.LeaseTimeToLiveRequest,
    pb.LeaseLeasesRequest,
    pb.StatusRequest,
    pb.MemberListRequest,
    pb.AuthenticateRequest,
)


@dataclass(slots=True, eq=False)
class Entry:
    """A cached read. `response` is None until the member has responded, and `size` is in bytes."""

    name: Hashable
    key: bytes
    range_end: bytes
    expires: float
    size: int
    response: pb.RangeResponse | None = None


class Cache:
    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._entries: OrderedDict[Hashable, Entry] = OrderedDict()
        self._by_key: dict[bytes | None, set[Entry]] = {}  # reads of ranges are under None
        self._bytes = 0

    def __len__(self) -> int:
        self._trim()
        return len(self._entries)

    def entry(self, request: pb.RangeRequest, credentials: Hashable) -> Entry:
        """Returns the cache entry for this read, creating it if necessary.

        If the entry has no response, the caller should send the request to the member and then call `fill`.
        """
        self._trim()
        encoded = request.SerializeToString()
        name = encoded, credentials
        entry = self._entries.get(name)
        if entry is None:
            entry = Entry(name, request.key, request.range_end, self._clock() + LIFETIME, 2 * len(encoded))
            self._entries[name] = entry
            self._by_key.setdefault(None if entry.range_end else entry.key, set()).add(entry)
            self._bytes += entry.size
        return entry

    def fill(self, entry: Entry, response: pb.RangeResponse) -> None:
        if self._entries.get(entry.name) is entry:
            growth = response.ByteSize() - (0 if entry.response is None else entry.response.ByteSize())
            entry.response = response
            entry.size += growth
            self._bytes += growth
            self._trim()

    def invalidate(self, request: Message) -> None:
        """Drops the cache entries whose results `request` may have changed."""
        if self._entries:
            ranges = list(islice(_touched(request), MAX_RANGES + 1))
            for key, end in ranges if len(ranges) <= MAX_RANGES else [_ALL_KEYS]:
                self._drop_range(key, end)

    def _drop_range(self, key: bytes, end: bytes) -> None:
        near = [*self._entries.values()] if end else [*self._by_key.get(key, ()), *self._by_key.get(None, ())]
        for entry in near:
            if _before_end(key, entry.key, entry.range_end) and _before_end(entry.key, key, end):
                self._drop(entry)

    def _trim(self) -> None:
        now = self._clock()
        while self._entries:
            oldest = next(iter(self._entries.values()))
            if oldest.expires > now and len(self._entries) <= MAX_ENTRIES and self._bytes <= MAX_BYTES:
                return
            self._drop(oldest)

    def _drop(self, entry: Entry) -> None:
        del self._entries[entry.name]
        self._bytes -= entry.size
        key = None if entry.range_end else entry.key
        self._by_key[key].remove(entry)
        if not self._by_key[key]:
            del self._by_key[key]


def _touched(request: Message) -> Iterator[tuple[bytes, bytes]]:
    """Yields the key and range end of each range whose cached reads `request` invalidates."""
    if isinstance(request, pb.TxnRequest):
        # A client whose comparison failed will read again, and should get the new value.
        for compare in request.compare:
            yield compare.key, compare.range_end
        for operation in chain(request.success, request.failure):
            for _, inner in operation.ListFields():
                yield from _touched(inner)
    elif isinstance(request, pb.PutRequest):
        yield request.key, b""
    elif isinstance(request, pb.DeleteRangeRequest):
        yield request.key, request.range_end
    elif not isinstance(request, _HARMLESS):
        yield _ALL_KEYS


def _before_end(key: bytes, start: bytes, end: bytes) -> bool:
    """Returns whether `key` sorts before the end of the range, with etcd's conventions for `range_end`."""
    return end == b"\0" or key < (end or start + b"\0")
