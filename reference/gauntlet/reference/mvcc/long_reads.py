"""Serves large range reads in small steps, so that other requests can run in between.

Rules:
- The whole response is from the revision at which the read began, whatever is written or compacted meanwhile:
  it is read from a `Past`.
- A page in key order visits no keys beyond the part in which it ends. The index counts the rest.

A long read is a generator that yields between its steps and returns the same result as `operations` would.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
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
    """Returns whether a range request must visit so many keys that it should be read in steps.

    Uses `view` if given, else the current store. Raises COMPACTED or FUTURE_REV.
    """
    key, end = request.key, request.range_end
    if not end:
        return False
    bound = (view or store).bound(request.revision)
    if request.count_only:
        return False
    if bound:
        return store.index.extent(key, end) > 2 * STEP
    if 0 < operations.most_read(request) <= STEP:
        return False
    return store.index.count(key, end) > 2 * STEP


def range_body(store: Store, request: pb.RangeRequest) -> Steps[tuple[bytes, int]]:
    """Reads a range in steps, and returns the serialized RangeResponse without header, and its revision."""
    now = Past(store)
    return (yield from _range(now, request)), now.current_revision


def range_in(view: View, request: pb.RangeRequest) -> Steps[bytes]:
    """Reads a range from `view`, in steps if it is long. Returns the serialized response without header."""
    if is_long(view.store, request, view):
        return (yield from _range(view, request))
    if request.range_end:
        yield
    return operations.range_body(view, request)[0]


def count_keys(view: View | Store, request: pb.RangeRequest) -> int:
    """Returns the number of keys in the request's range. Raises COMPACTED or FUTURE_REV."""
    return view.range(request.key, request.range_end, request.revision, count_only=True).count


class Page(NamedTuple):
    """One page of a range read. `response` holds only the range's first pairs.

    `size` is the response's size in bytes with a header. `total` is the number of keys in the whole range.
    """

    response: pb.RangeResponse
    more: bool
    size: int
    total: int


def read_page(store: Store, request: pb.RangeRequest, limit: int) -> Steps[Page]:
    """Reads the first `limit` pairs of a range (all, if not positive) in steps, without visiting the rest.

    The request must have a revision, and no filters or sort order. Raises COMPACTED or FUTURE_REV.
    """
    now = Past(store)
    count = count_keys(now, request)
    more = 0 < limit < count
    response = pb.RangeResponse()
    for fields in _first_pairs(now, request, limit if more else count):
        response.MergeFromString(fields)
        yield
    # Upstream sizes the response of its own inner range, which counts what was read.
    header = pb.ResponseHeader(revision=store.current_revision)
    rest = pb.RangeResponse(header=header, more=more, count=limit + 1 if more else count)
    return Page(response, more, response.ByteSize() + rest.ByteSize(), count)


def _range(view: View, request: pb.RangeRequest) -> Steps[bytes]:
    """Reads a range in steps, and returns the serialized RangeResponse without header."""
    count = count_keys(view, request)
    if request.count_only:
        return operations.last_fields(False, count)
    if not operations.is_plain(request):
        return (yield from _chosen_pairs(view, request, count))
    more = 0 < request.limit < count
    body = []
    for fields in _first_pairs(view, request, request.limit if more else count):
        body.append(fields)
        yield
    return b"".join((*body, operations.last_fields(more, count)))


def _first_pairs(view: View, request: pb.RangeRequest, wanted: int) -> Iterator[bytes]:
    """Yields the first `wanted` key-value pairs of a range, serialized as fields of a RangeResponse.

    They come in small batches, so that other requests can run in between.
    """
    index, key, end = view.store.index, request.key, request.range_end
    size = min(wanted, STEP)
    while wanted > 0:
        stop = index.first_part_end(key, end, size)
        found = index.first(key, stop, view.bound(request.revision), wanted)
        yield operations.pair_fields([entry[PAIR] for entry in found], request.keys_only)
        if stop == end:
            return
        key = stop
        wanted -= len(found)
        # Parts grow while they consist of keys that did not exist at the revision.
        size = min(max(wanted, 2 * (size - len(found))), STEP)


def _chosen_pairs(view: View, request: pb.RangeRequest, count: int) -> Steps[bytes]:
    """Reads a range whose request has filters or a sort order, and returns the serialized response body.

    It yields now and then, so that other requests can run. `count` is the number of keys in the whole range.
    """
    limit = request.limit
    sort_key = operations.SORT_KEYS[request.sort_target]
    by_key = request.sort_target == pb.RangeRequest.KEY
    last_first = request.sort_order == pb.RangeRequest.DESCEND
    few = 0 < limit <= STEP
    parts = view.store.index.parts(request.key, request.range_end, STEP)
    kvs: list[mvccpb.KeyValue] = []
    for key, end in reversed(parts) if by_key and last_first else parts:
        found, _ = operations.read_pairs(view, request, key, end)
        if by_key:
            kvs += reversed(found) if last_first else found
            if 0 < limit < len(kvs):
                break
        else:
            kvs += found
            if few:  # equal elements stay in key order, as when all are sorted
                kvs = (nlargest if last_first else nsmallest)(limit + 1, kvs, key=sort_key)
        yield
    more = 0 < limit < len(kvs)
    ordered: Iterable[mvccpb.KeyValue] = kvs
    if not (by_key or few):
        ordered = yield from in_order(kvs, sort_key, reverse=last_first)
    chosen = islice(ordered, limit if more else None)
    fields: list[bytes] = []
    while some := list(islice(chosen, STEP)):
        fields.append(operations.pair_fields(operations.encoded(some, request.keys_only)))
        yield
    return b"".join((*fields, operations.last_fields(more, count)))
