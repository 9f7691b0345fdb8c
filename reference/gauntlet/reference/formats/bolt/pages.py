"""Encodes and decodes the pages of a bbolt file. Source: go.etcd.io/bbolt v1.5.0, internal/common.

A file is a sequence of pages of one size, numbered from 0. The size is that of a memory page where the file
was made: 4 KiB on most machines, up to 64 KiB on others.

1. A page begins with its number, its kind, the number of its elements and the number of its overflow pages: a
   long key or value makes a page as long as it needs.
2. Pages 0 and 1 are meta pages, each with a checksum, that point to the root tree. The valid one with the
   higher transaction id counts; a transaction writes the one numbered its id modulo 2.
3. Branch and leaf pages have 16 bytes for each element, then keys and values. An element holds the offset of
   its key, relative to the element's own first byte.
4. The values of the root tree are buckets, each with a tree of its own. A small bucket is stored inline in
   the value, as a leaf page without number or padding.
5. Pages that no tree reaches are free. The file may hold a freelist; a scan also finds them.
6. Our addition: a branch or leaf page ends with a marker and its CRC-32. bbolt never reads past the last
   value, and leaves zeros there in the pages that it writes, which are accepted unchecked.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from struct import Struct, pack
from zlib import crc32

Pair = tuple[bytes, bytes]

PAGE_BYTES = 4096
PAGE_SIZES = tuple(1 << bits for bits in range(10, 17))
BRANCH, LEAF, META, FREELIST = 0x01, 0x02, 0x04, 0x10
BUCKET = 0x01  # an element whose value is a bucket
NO_FREELIST = (1 << 64) - 1

HEADER = Struct("<QHHI")  # number, kind, elements, pages behind it
ELEMENT_BYTES = 16
IN_VALUE = Struct(
    "<QQ"
)  # a bucket's root page, 0 if it lies behind this; its sequence, which etcd doesn't use

_META = Struct("<IIIIQQQQQ")
_CHECKSUM = Struct("<Q")
_MAGIC, _VERSION = 0xED0CDAED, 2
META_BYTES = HEADER.size + _META.size + _CHECKSUM.size

_MARK = b"\xc5crc"
SEAL_BYTES = len(_MARK) + 4

_leaf_elements = Struct("<IIII").iter_unpack  # flags, where the key is, its length, the value's
_branch_elements = Struct("<IIQ").iter_unpack  # where the key is, its length, the page


class CorruptFileError(ValueError):
    """Raised when the bytes are not a bbolt file, or have been damaged since they were written."""


@dataclass(frozen=True, slots=True)
class Meta:
    """The contents of a bbolt meta page, which describes the file after one transaction.

    `root` is the root page of the tree of buckets, and `end` the number after the last page.
    """

    page_bytes: int
    root: int
    freelist: int
    end: int
    txid: int


def encode_meta(meta: Meta, slot: int) -> bytes:
    """Returns the bytes of the meta page for `slot`, which is page 0 or 1 of the file."""
    body = _META.pack(
        *(_MAGIC, _VERSION, meta.page_bytes, 0),
        *(meta.root, 0, meta.freelist, meta.end, meta.txid),
    )
    page = HEADER.pack(slot, META, 0, 0) + body + _CHECKSUM.pack(_fnv(body))
    return page.ljust(meta.page_bytes, b"\0")


def decode_meta(data: bytes) -> Meta | None:
    """Parses the meta page at the start of `data`. Returns None if it is invalid or its checksum is wrong."""
    body = data[HEADER.size : HEADER.size + _META.size]
    if len(data) < META_BYTES or _CHECKSUM.unpack_from(data, HEADER.size + _META.size) != (_fnv(body),):
        return None
    magic, version, page_bytes, _, root, _, freelist, end, txid = _META.unpack(body)
    if (magic, version) != (_MAGIC, _VERSION) or page_bytes not in PAGE_SIZES:
        return None
    return Meta(page_bytes, root, freelist, end, txid)


def _fnv(data: bytes) -> int:
    """Returns the 64-bit FNV-1a hash of `data`."""
    total = 0xCBF29CE484222325
    for byte in data:
        total = (total ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return total


def sealed(content: bytes, length: int) -> bytes:
    """Pads a branch or leaf page to `length` bytes, ending in our marker and the page's CRC-32."""
    body = content.ljust(length - SEAL_BYTES, b"\0")
    return body + _MARK + crc32(body).to_bytes(4, "little")


def is_altered(page: bytes) -> bool:
    """Returns whether a whole branch or leaf page fails the checksum that `sealed` added.

    Pages that bbolt wrote have no checksum and pass. Raises CorruptFileError if the page cannot be parsed.
    """
    body = len(page) - SEAL_BYTES
    if not page.startswith(_MARK, body) or crc32(page[:body]) == int.from_bytes(page[-4:], "little"):
        return False
    # A page of bbolt's may be full, and a client's bytes at its end may look like the mark.
    number, kind, _, more = HEADER.unpack_from(page)
    if kind == LEAF:
        pairs, flags = decode_leaf(page)
        content = encode_leaf(pairs, number, more, flags)
    else:
        content = encode_branch(list(zip(*decode_branch(page), strict=True)), number, more)
    return len(content) <= body or content.ljust(len(page), b"\0") != page


def leaf_bytes(pairs: Sequence[Pair]) -> int:
    """The length of a leaf page before it is padded."""
    return HEADER.size + ELEMENT_BYTES * len(pairs) + sum(len(key) + len(value) for key, value in pairs)


def encode_leaf(pairs: Sequence[Pair], number: int = 0, more: int = 0, flags: int = 0) -> bytes:
    """Returns the bytes of a leaf page with `pairs`, unpadded. `more` is its number of overflow pages."""
    numbers: list[int] = []
    parts = [b"", b""]
    place = ELEMENT_BYTES * len(pairs)
    for pair in pairs:
        key, value = len(pair[0]), len(pair[1])
        numbers += (flags, place, key, value)
        parts += pair
        place += key + value - ELEMENT_BYTES
    parts[0] = HEADER.pack(number, LEAF, len(pairs), more)
    parts[1] = pack(f"<{len(numbers)}I", *numbers)
    return b"".join(parts)


def encode_branch(children: Sequence[tuple[bytes, int]], number: int, more: int) -> bytes:
    """Returns the bytes of the bbolt branch page with this `number` and `more` overflow pages, unpadded.

    `children` holds each child's first key and page number.
    """
    place = ELEMENT_BYTES * len(children)
    parts = [HEADER.pack(number, BRANCH, len(children), more)]
    for key, page in children:
        parts.append(pack("<IIQ", place, len(key), page))
        place += len(key) - ELEMENT_BYTES
    parts += [key for key, _ in children]
    return b"".join(parts)


def decode_leaf(data: bytes) -> tuple[list[Pair], int]:
    """Returns the pairs of a leaf page, and the bitwise OR of their flags. Raises CorruptFileError."""
    at, end = _elements(data)
    pairs: list[Pair] = []
    found = 0
    for flags, place, key_bytes, value_bytes in _leaf_elements(data[at:end]):
        key = at + place
        value = key + key_bytes
        pairs.append((data[key:value], data[value : value + value_bytes]))
        found |= flags
        at += ELEMENT_BYTES
        if value + value_bytes > len(data):
            raise CorruptFileError("an element runs over the page's end")
    return pairs, found


def decode_branch(data: bytes) -> tuple[list[bytes], list[int]]:
    """Returns the first keys and the page numbers of a branch page's children. Raises CorruptFileError."""
    at, end = _elements(data)
    keys, pages = [], []
    for place, key_bytes, page in _branch_elements(data[at:end]):
        key = at + place
        if key + key_bytes > len(data):
            raise CorruptFileError("an element runs over the page's end")
        keys.append(data[key : key + key_bytes])
        pages.append(page)
        at += ELEMENT_BYTES
    return keys, pages


def _elements(data: bytes) -> tuple[int, int]:
    """Returns the start and end offsets of a page's array of element headers."""
    if len(data) < HEADER.size:
        raise CorruptFileError("no page")
    end = HEADER.size + ELEMENT_BYTES * HEADER.unpack_from(data)[2]
    if end > len(data):
        raise CorruptFileError("more elements than the page has room for")
    return HEADER.size, end
