"""Reads of many keys, a few at a time: others come between, and the answer is the same.

Rules:

- All of an answer is of one revision, that of the beginning, whatever is written or compacted meanwhile: it
  is read from a `Past`.

Each function is a generator that yields between its steps and returns what `operations` would have.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import nlargest, nsmallest
from itertools import islice
from typing import NamedTuple

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.mvcc import operations
from gauntlet.reference.mvcc.keyindex import PAIR
from gauntlet.reference.mvcc.store import Past, Store, WriteTxn
from gauntlet.reference.steps import Steps, in_order

STEP = 500  # keys

View = Past | WriteTxn


def is_long(store: Store, request: pb.RangeRequest, view: View | None = None) -> bool:
    """Whether a range has more keys to look at than others should wait for; in the store as it is, or as a
    view shows it. COMPACTED, FUTURE_REV."""
    key, end = request.key, request.range_end
    if not end:
        return False
    if (view or store).bound(request.revision):
        return store.index.extent(key, end) > 2 * STEP
    if request.count_only or 0 < operations.most_read(request) <= STEP:
        return False
    return store.index.count(key, end) > 2 * STEP


def range_body(store: Store, request: pb.RangeRequest) -> Steps[tuple[bytes, int]]:
    """`operations.range_body`."""
    now = Past(store)
    return (yield from _range(now, request)), now.current_revision


def range_in(view: View, request: pb.RangeRequest) -> Steps[bytes]:
    """The same for a view."""
    if is_long(view.store, request, view):
        return (yield from _range(view, request))
    if request.range_end:
        yield
    return operations.range_body(view, request)[0]


def count_keys(view: View, request: pb.RangeRequest) -> Steps[int]:
    """How many keys a range has. Raises COMPACTED or FUTURE_REV."""
    at = request.revision
    if not view.bound(at):
        return view.range(request.key, request.range_end, at, 0, True).count
    count = 0
    for key, end in view.store.index.parts(request.key, request.range_end, STEP):
        count += view.range(key, end, at, 0, True).count
        yield
    return count


class Page(NamedTuple):
    """The first pairs of a range, in a response that has nothing else. `size`: its bytes with a header."""

    response: pb.RangeResponse
    more: bool
    size: int


def read_page(store: Store, request: pb.RangeRequest, limit: int) -> Steps[Page]:
    """At most `limit` pairs (all if it is not positive) of a request with a revision and without filters and
    sort order, at no cost for those behind them. Raises COMPACTED or FUTURE_REV."""
    response = pb.RangeResponse()
    kvs = response.kvs
    key = request.key
    while True:
        asked = min(STEP, limit + 1 - len(kvs)) if limit > 0 else STEP
        found = store.index.first(key, request.range_end, store.bound(request.revision), asked)
        for entry in found:
            kv = kvs.add()
            kv.MergeFromString(entry[PAIR])
            if request.keys_only:
                kv.value = b""
        if len(found) < asked or len(kvs) == limit + 1:
            break
        key = kvs[-1].key + b"\x00"
        yield
    # Upstream sizes the response of its own inner range, which counts what was read.
    more, count = 0 < limit < len(kvs), len(kvs)
    if more:
        del kvs[limit:]
    header = pb.ResponseHeader(revision=store.current_revision)
    rest = pb.RangeResponse(header=header, more=more, count=count)
    return Page(response, more, response.ByteSize() + rest.ByteSize())


def _range(view: View, request: pb.RangeRequest) -> Steps[bytes]:
    """The body of an answer."""
    if request.count_only:
        return operations.last_fields(False, (yield from count_keys(view, request)))
    parts = view.store.index.parts(request.key, request.range_end, STEP)
    if operations.is_plain(request):
        return (yield from _stored_pairs(view, parts, request.limit, request.revision))
    return (yield from _chosen_pairs(view, parts, request))


def _stored_pairs(view: View, parts: list[tuple[bytes, bytes]], limit: int, at: int) -> Steps[bytes]:
    """In key order, as they are stored."""
    fields: list[bytes] = []
    taken = count = 0
    for key, end in parts:
        left = max(0, limit - taken)
        found = view.range(key, end, at, left, limit > 0 and not left)
        fields.append(operations.pair_fields(found.encoded))
        taken += len(found.encoded)
        count += found.count
        yield
    return b"".join((*fields, operations.last_fields(taken < count, count)))


def _chosen_pairs(view: View, parts: list[tuple[bytes, bytes]], request: pb.RangeRequest) -> Steps[bytes]:
    """Filtered, sorted, or without their values."""
    at, limit, most = request.revision, request.limit, operations.most_read(request)
    sort_key = operations.SORT_KEYS[request.sort_target]
    last_first = request.sort_order == pb.RangeRequest.DESCEND
    few = 0 < limit <= STEP and not most
    kvs: list[mvccpb.KeyValue] = []
    count = 0
    for key, end in parts:
        if most and len(kvs) == most:
            count += view.range(key, end, at, 0, True).count
        else:
            left = most - len(kvs) if most else 0
            found, there = operations.read_pairs(view, request, key, end, at, left)
            kvs += found
            count += there
            if few:  # equal elements stay in key order, as when all are sorted
                kvs = (nlargest if last_first else nsmallest)(limit + 1, kvs, key=sort_key)
        yield
    more = 0 < limit < len(kvs)
    ordered: Iterable[mvccpb.KeyValue] = kvs
    if not (operations.in_key_order(request) or few):
        ordered = yield from in_order(kvs, sort_key, reverse=last_first)
    chosen = islice(ordered, limit if more else None)
    fields: list[bytes] = []
    while some := list(islice(chosen, STEP)):
        fields.append(operations.pair_fields(operations.encoded(some, request.keys_only)))
        yield
    return b"".join((*fields, operations.last_fields(more, count)))
