"""Executes range, put and compaction requests on the store, and builds the responses that etcd would give.

Rules (etcd's txn package):
- Range. The limit applies after filters and sorting; `count` is the number of keys in the range regardless of
  limit and filters; `more` says that the limit cut something off. A sort target without an order sorts
  ascending. Without filter and sorting only limit + 1 pairs are read. (etcd 3.7.4 also reads no more for a
  target without an order, and so sorts the wrong ones, issue 22612; and its keys-only responses have lease 0,
  issue 22209.)
- Equal elements stay in key order. (Upstream's sort is not stable above twelve elements, so clients cannot
  count on any order there.)
- Put. First the lease must exist, then the key if its value or lease is to be kept.

A write returns its changes along with the response, for the watches and the leases. Txns are in `txn`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Protocol

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.formats.varint import encode, field_uint
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.mvcc.decoded import Compare, Put
from gauntlet.reference.mvcc.keyindex import CREATED, PAIR, REVISION, VERSION, Entry
from gauntlet.reference.mvcc.revision import main_of
from gauntlet.reference.mvcc.store import Change, RangeResult, Store, WriteTxn
from google.protobuf import descriptor_pb2, message_factory

LeaseExists = Callable[[int], bool]

DELETED_AT_ONCE = 200  # keys; a millisecond's work
_MAX_INT64 = (1 << 63) - 1


class View(Protocol):
    """The interface that reads use: either the store, or an open txn that sees its own writes."""

    @property
    def current_revision(self) -> int: ...

    @property
    def compact_revision(self) -> int: ...

    def range(
        self, key: bytes, end: bytes, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult: ...

    def entry(self, key: bytes) -> Entry | None: ...


# Range.


def range_keys(view: View, request: pb.RangeRequest) -> pb.RangeResponse:
    """Answers a range request. Raises COMPACTED or FUTURE_REV."""
    body, revision = range_body(view, request)
    response = pb.RangeResponse.FromString(body)
    response.header.revision = revision
    return response


def range_body(view: View, request: pb.RangeRequest) -> tuple[bytes, int]:
    """Executes a range request, and returns the response as bytes and the revision for its header.

    The bytes are a serialized RangeResponse without header. A serialized response that has nothing but the
    header, put before or after them, completes it: fields of a message may come in any order.
    """
    key, end = request.key, request.range_end
    if not (end or request.revision or request.count_only or request.keys_only or has_filters(request)):
        entry = view.entry(key)  # most ranges are one key, as it is now
        body = b"".join((_KVS, encode(len(entry[PAIR])), entry[PAIR], _COUNT, b"\x01")) if entry else b""
        return body, view.current_revision
    limit = request.limit
    if request.count_only:
        result = view.range(key, end, request.revision, 0, True)
        return last_fields(False, result.count), result.revision
    if is_plain(request):
        result = view.range(key, end, request.revision, most_read(request))
        stored = result.encoded
        more = 0 < limit < len(stored)
        if more:
            del stored[limit:]
        return pair_fields(stored, request.keys_only) + last_fields(more, result.count), result.revision
    kvs, count = read_pairs(view, request, key, end)
    if not in_key_order(request):
        kvs.sort(key=SORT_KEYS[request.sort_target], reverse=request.sort_order == pb.RangeRequest.DESCEND)
    more = 0 < limit < len(kvs)
    chosen = encoded(kvs[:limit] if more else kvs, request.keys_only)
    return pair_fields(chosen) + last_fields(more, count), view.current_revision


def is_plain(request: pb.RangeRequest) -> bool:
    """Returns whether a range request has no filters and wants its pairs in ascending key order."""
    return in_key_order(request) and not has_filters(request)


def most_read(request: pb.RangeRequest) -> int:
    """Returns how many pairs a range request must read: its limit plus one (to set `more`), or 0 for all."""
    limit = request.limit
    return limit + 1 if 0 < limit < _MAX_INT64 and is_plain(request) else 0


def read_pairs(
    view: View, request: pb.RangeRequest, key: bytes, end: bytes
) -> tuple[list[mvccpb.KeyValue], int]:
    """Returns the pairs of [key, end) that pass the request's filters, and the count before filtering."""
    result = view.range(key, end, request.revision)
    return (_filter(result.kvs, request) if has_filters(request) else result.kvs), result.count


def encoded(kvs: list[mvccpb.KeyValue], keys_only: bool) -> list[bytes]:
    if keys_only:
        for kv in kvs:
            kv.value = b""
    return [kv.SerializeToString() for kv in kvs]


def in_key_order(request: pb.RangeRequest) -> bool:
    """Returns whether a range request wants ascending key order, so that no sorting is needed."""
    return request.sort_target == pb.RangeRequest.KEY and request.sort_order != pb.RangeRequest.DESCEND


def has_filters(request: pb.RangeRequest) -> bool:
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _filter(kvs: list[mvccpb.KeyValue], request: pb.RangeRequest) -> list[mvccpb.KeyValue]:
    min_mod, max_mod = request.min_mod_revision, request.max_mod_revision
    min_create, max_create = request.min_create_revision, request.max_create_revision
    return [
        kv
        for kv in kvs
        if (not max_mod or kv.mod_revision <= max_mod)
        and (not min_mod or kv.mod_revision >= min_mod)
        and (not max_create or kv.create_revision <= max_create)
        and (not min_create or kv.create_revision >= min_create)
    ]


SORT_KEYS: dict[int, Callable[[mvccpb.KeyValue], bytes | int]] = {
    pb.RangeRequest.KEY: lambda kv: kv.key,
    pb.RangeRequest.VERSION: lambda kv: kv.version,
    pb.RangeRequest.CREATE: lambda kv: kv.create_revision,
    pb.RangeRequest.MOD: lambda kv: kv.mod_revision,
    pb.RangeRequest.VALUE: lambda kv: kv.value,
}

# Tags of the fields of RangeResponse: number << 3 | wire type.
_KVS = b"\x12"
_MORE = b"\x18\x01"
_COUNT = b"\x20"


# The bytes before a key-value pair in a response, by its length; most pairs are short.
_PREFIXES = [_KVS + encode(length) for length in range(2048)]


def pair_fields(stored: list[bytes], keys_only: bool = False) -> bytes:
    """Encodes serialized key-value pairs as the repeated field `kvs` of a RangeResponse."""
    parts = stored * 2
    lengths = list(map(len, stored))  # A pass of its own lets the processor overlap its cache misses.
    parts[::2] = [_PREFIXES[length] if length < 2048 else _KVS + encode(length) for length in lengths]
    parts[1::2] = stored
    fields = b"".join(parts)
    if keys_only:
        response = _response_without_values().FromString(fields)
        response.DiscardUnknownFields()
        fields = response.SerializeToString()
    return fields


@cache
def _response_without_values() -> Any:
    """Returns a message class with the `kvs` of a RangeResponse, in which a value is an unknown field.

    With it, protobuf drops the values of many pairs in one call, and makes no Python object for any of them.
    """
    file = descriptor_pb2.FileDescriptorProto(name="keys_only.proto")
    pair = file.message_type.add()
    mvccpb.KeyValue.DESCRIPTOR.CopyToProto(pair)
    pair.field.remove(next(field for field in pair.field if field.name == "value"))
    response = file.message_type.add(name="Response")
    response.field.add(name="kvs", number=2, label="LABEL_REPEATED", type="TYPE_MESSAGE", type_name=pair.name)
    return message_factory.GetMessages([file])[response.name]


def last_fields(more: bool, count: int) -> bytes:
    """Encodes the fields `more` and `count` of a RangeResponse."""
    return (_MORE if more else b"") + field_uint(_COUNT, count)


# Put.


def put(
    store: Store, request: pb.PutRequest, lease_exists: LeaseExists
) -> tuple[pb.PutResponse, list[Change]]:
    """Executes a put, and returns its response and its changes.

    Raises LEASE_NOT_FOUND or KEY_NOT_FOUND without changing anything.
    """
    check_put_in(store, request, lease_exists)
    change = store.write()
    response = pb.PutResponse()
    response.header.revision, previous = put_in(change, request)
    if previous:
        response.prev_kv.MergeFromString(previous)
    return response, change.end()


def check_put_in(view: View, request: Put | pb.PutRequest, lease_exists: LeaseExists) -> None:
    if request.lease and not lease_exists(request.lease):
        raise errors.LEASE_NOT_FOUND.fresh()
    if (request.ignore_value or request.ignore_lease) and view.entry(request.key) is None:
        raise errors.KEY_NOT_FOUND.fresh()


def put_in(change: WriteTxn, request: Put | pb.PutRequest) -> tuple[int, bytes]:
    """Writes a validated put in `change`. Returns its revision, and the previous pair if requested."""
    key, value, lease, previous = request.key, request.value, request.lease, b""
    if request.prev_kv and (entry := change.entry(key)):
        previous = entry[PAIR]
    if request.ignore_value or request.ignore_lease:
        kept = mvccpb.KeyValue.FromString(entry[PAIR] if (entry := change.entry(key)) else b"")
        if request.ignore_value:
            value = kept.value
        if request.ignore_lease:
            lease = kept.lease
    return change.put(key, value, lease), previous


# Compares.

_VERSION, _CREATE, _MOD = pb.Compare.VERSION, pb.Compare.CREATE, pb.Compare.MOD
_VALUE, _LEASE, _EQUAL = pb.Compare.VALUE, pb.Compare.LEASE, pb.Compare.EQUAL


def holds(view: View, compare: Compare) -> bool:
    """Returns whether a txn's compare on a single key holds. The module `compares` evaluates those on
    ranges.
    """
    key, _, target, result, wanted = compare
    if (entry := view.entry(key)) is None:
        # An absent value cannot be told from an empty one on the wire, so comparing it always fails.
        return target != _VALUE and relation(result, 0, wanted)
    found: int | bytes = 0  # a target that we do not know is equal to anything
    if target == _MOD:
        found = main_of(entry[REVISION])
    elif target == _CREATE:
        found = entry[CREATED]
    elif target == _VERSION:
        found = entry[VERSION]
    elif target in (_VALUE, _LEASE):
        pair = mvccpb.KeyValue.FromString(entry[PAIR])
        found = pair.value if target == _VALUE else pair.lease
    return relation(result, found, wanted)


def relation(result: int, left: Any, right: Any) -> bool:
    if result == _EQUAL:
        return bool(left == right)
    if result == pb.Compare.NOT_EQUAL:
        return bool(left != right)
    if result == pb.Compare.GREATER:
        return bool(left > right)
    if result == pb.Compare.LESS:
        return bool(left < right)
    return True  # upstream lets a relation that it does not know hold


# Compaction.


def compact(store: Store, request: pb.CompactionRequest) -> tuple[pb.CompactionResponse, CompactionJob]:
    """Compacts the store, and returns the response and the job that frees the space.

    A physical request is answered once the job is done. Raises COMPACTED or FUTURE_REV.
    """
    job = store.compact(request.revision)
    response = pb.CompactionResponse()
    response.header.revision = store.current_revision
    return response, job
