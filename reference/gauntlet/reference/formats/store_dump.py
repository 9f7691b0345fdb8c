"""Reads format 1 of the store: the data of a `.snap` file, and a saved snapshot, of release 00ec67c.

MAGIC is followed by frames: `length | CRC32C | payload`, both numbers four bytes big-endian. The first byte
of a payload is its kind:

    B    the name of the bucket that the following pairs belong to
    E    pairs, each `key length | value length | key | value`
    P    padding
    Z    the end, with the number of pairs in eight bytes

Buckets, keys and values are etcd's, as in format 2.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct

from gauntlet.reference.formats.bolt.pages import CorruptFileError, Pair
from google_crc32c import value as crc32c

MAGIC = b"gauntlet-store-1"
_HEADER = Struct(">II")  # of a frame, and of a pair

Contents = dict[str, dict[bytes, bytes]]


def decode(data: bytes) -> Contents:
    """Returns the buckets of the format 1 dump in `data`, which may be a whole file.

    Raises CorruptFileError for any damage.
    """
    contents, damage = recover(data)
    if damage:
        raise CorruptFileError(f"damaged store of format 1: {'; '.join(damage)}")
    return contents


def recover(data: bytes) -> tuple[Contents, list[str]]:
    """Returns the buckets' pairs from all intact frames of a dump, and a message for each damaged place."""
    contents: Contents = {}
    damage: list[str] = []
    name, offset = "", data.index(MAGIC) + len(MAGIC)
    while offset < len(data):
        payload = _payload(data, offset)
        kind, body = payload[:1], payload[1:]
        if kind == b"B":
            name = body.decode(errors="replace")
            contents.setdefault(name, {})
        elif kind == b"E" and name:
            contents[name].update(_pairs(body))
        elif kind == b"Z":
            found, written = sum(map(len, contents.values())), int.from_bytes(body)
            if found != written:
                damage.append(f"{found} of {written} pairs are left")
            return contents, damage
        elif kind != b"P":
            damage.append(f"unreadable frame at offset {offset}, in or after bucket {name!r}")
            offset = _after_damage(data, offset)
            continue
        offset += _HEADER.size + len(payload)
    return contents, [*damage, "its end is missing"]


def _payload(data: bytes, offset: int) -> bytes:
    """Returns the payload of the frame at `offset`, or empty bytes if the frame is damaged."""
    start = offset + _HEADER.size
    if start > len(data):
        return b""
    length, checksum = _HEADER.unpack_from(data, offset)
    payload = data[start : start + length]
    return payload if len(payload) == length and crc32c(payload) == checksum else b""


def _after_damage(data: bytes, offset: int) -> int:
    """Returns the offset at which to resume reading after the damaged frame at `offset`.

    That is the next frame whose bucket is known: the one after a frame of pairs, or else the start of the
    next bucket.
    """
    start = offset + _HEADER.size
    following = start + int.from_bytes(data[offset : offset + 4])
    if data.startswith(b"E", start) and _payload(data, following):
        return following
    while (offset := data.find(b"\0\0\0", offset + 1)) >= 0:  # a bucket's frame is shorter than 256 bytes
        if _payload(data, offset).startswith(b"B"):
            return offset
    return len(data)


def _pairs(body: bytes) -> Iterator[Pair]:
    end = 0
    while (key := end + _HEADER.size) <= len(body):
        key_length, value_length = _HEADER.unpack_from(body, end)
        value = key + key_length
        end = value + value_length
        if end <= len(body):
            yield body[key:value], body[value:end]
