"""Reads the keys in a backup, the bbolt file that `Maintenance/Snapshot` sends.

The file's newer meta page names the tree of buckets. The bucket `key` maps each change, by its revision, to
an mvccpb.KeyValue; a `t` behind the revision marks a deletion. The bucket `meta` has the last compaction.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from struct import error as StructError
from struct import unpack_from
from typing import Any, Final

from gauntlet.checkers.etcd.calls import KV

LARGEST: Final = 8 << 20  # bytes of a file that is read; that takes the run's clients some tens of ms
_MAGIC: Final = 0xED0CDAED
_HEADER: Final = 16  # bytes of a page's header, of an element, and of a bucket's header
_BRANCH: Final = 1
_TOMBSTONE: Final = 18  # bytes of its key


def digest(kvs: Iterable[KV]) -> str:
    """Returns a hash of the keys with their values, revisions, versions and leases, independent of their
    order.
    """
    fields = (
        (kv.key, kv.value or b"", kv.create_revision, kv.mod_revision, kv.version, kv.lease or 0)
        for kv in kvs
    )
    return hashlib.sha256(repr(sorted(fields)).encode()).hexdigest()[:32]


def contents(file: bytes) -> dict[str, Any] | None:
    """Summarizes a backup as its `revision`, the number of its `keys` and their `digest`, or as only
    `damaged` if it cannot be parsed. Returns None if it is not a bbolt file, as another store's backup may
    not be.
    """
    if len(file) < 4 * _HEADER or unpack_from("<I", file, _HEADER)[0] != _MAGIC:
        return None
    try:
        return _read(file)
    except StructError, LookupError, RecursionError, ValueError:
        return {"damaged": True}


def _read(file: bytes) -> dict[str, Any]:
    (size,) = unpack_from("<I", file, _HEADER + 8)
    _, root = max(unpack_from("<Q24xQ", file, page + _HEADER + 16)[::-1] for page in (0, size))
    buckets = dict(_pairs(file, file, root * size, size))

    def bucket(name: bytes) -> Iterator[tuple[bytes, bytes]]:
        (page,) = unpack_from("<Q", inline := buckets[name])
        return _pairs(file, file, page * size, size) if page else _pairs(file, inline, _HEADER, size)

    meta = dict(bucket(b"meta"))
    revision = max(1, int.from_bytes(meta.get(b"scheduledCompactRev", b"")[:8], signed=True))
    newest: dict[bytes, bytes | None] = {}
    for change, value in bucket(b"key"):
        if value:  # a restore with --bump-revision leaves a change without any
            length, at = _varint(value, 1)  # the key is the first field
            newest[value[at : at + length]] = None if len(change) == _TOMBSTONE else value
        revision = max(revision, int.from_bytes(change[:8]))
    kvs = [_kv(value) for value in newest.values() if value is not None]
    return {"revision": revision, "keys": len(kvs), "digest": digest(kvs)}


def _pairs(file: bytes, data: bytes, page: int, size: int) -> Iterator[tuple[bytes, bytes]]:
    """Yields, in order, the (key, value) pairs of the bbolt B+tree whose root page is at offset `page` of
    `data`.
    """
    flags, count = unpack_from("<HH", data, page + 8)
    for element in range(page + _HEADER, page + _HEADER * (count + 1), _HEADER):
        if flags & _BRANCH:
            yield from _pairs(file, file, unpack_from("<Q", data, element + 8)[0] * size, size)
        else:
            offset, key_bytes, value_bytes = unpack_from("<III", data, element + 4)
            value = element + offset + key_bytes
            yield data[element + offset : value], data[value : value + value_bytes]


def _varint(data: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    while data[at] & 0x80:
        number, shift, at = number | (data[at] & 0x7F) << shift, shift + 7, at + 1
    return number | data[at] << shift, at + 1


def _kv(message: bytes) -> KV:
    fields: dict[int, Any] = {}
    at = 0
    while at < len(message):
        tag, (number, at) = message[at], _varint(message, at + 1)
        if tag & 7:
            fields[tag >> 3], at = message[at : at + number], at + number
        else:
            fields[tag >> 3] = number - (number >> 63 << 64)
    return KV(fields[1], fields.get(5), fields.get(2), fields.get(3), fields.get(4), fields.get(6))
