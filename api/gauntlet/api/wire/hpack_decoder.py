"""HPACK decoding of one connection (RFC 7541). The Huffman code comes from the `hpack` library.

The loop is our own for two reasons. Clients written in Go put a new entry into the dynamic table with every
call that has a time-out, so nearly every block is a new one, and the library takes four times as long for it.
And an attacker's block costs time in proportion to its length here: integers are bounded while they are read,
and nothing is copied but names and values.

Rules:

- An indexed field is 1xxxxxxx, a literal that enters the table 01xxxxxx, one that does not 0000xxxx or
  0001xxxx, a resize of the table 001xxxxx; resizes come before all fields (4.2, 6).
- Indices 1 to 61 are the static table, those above are the dynamic one, newest first (2.3.3).
- An entry costs its name, its value and 32 bytes. Adding evicts the oldest until there is room; an entry that
  is larger than the table empties it (4.4).
"""

from __future__ import annotations

from collections import deque

from hpack.exceptions import HPACKDecodingError
from hpack.huffman_table import decode_huffman

TABLE_BYTES = 4096
"""The initial size of HPACK's dynamic table on every HTTP/2 connection. We never announce another."""

_OVERHEAD = 32
# Appendix A, from index 1. The library's copy would load `logging`, a sixth of the time of a `ctl get`.
_APPENDIX_A = (
    b"|:authority|:method=GET|:method=POST|:path=/|:path=/index.html|:scheme=http|:scheme=https|:status=200"
    b"|:status=204|:status=206|:status=304|:status=400|:status=404|:status=500|accept-charset"
    b"|accept-encoding=gzip, deflate|accept-language|accept-ranges|accept|access-control-allow-origin|age"
    b"|allow|authorization|cache-control|content-disposition|content-encoding|content-language"
    b"|content-length|content-location|content-range|content-type|cookie|date|etag|expect|expires|from|host"
    b"|if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|last-modified|link|location"
    b"|max-forwards|proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after|server"
    b"|set-cookie|strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate"
)
_STATIC = tuple(entry.partition(b"=")[::2] for entry in _APPENDIX_A.split(b"|"))
FIRST_DYNAMIC = len(_STATIC)

Field = tuple[bytes, bytes]


class HpackFault(Exception):
    """Raised for a header block that violates RFC 7541. The dynamic table's state is unknown afterwards."""


class ListTooLarge(Exception):
    """Raised when the decoded fields of a header block exceed the size limit for header lists."""


class HpackDecoder:
    """The HPACK decoder of one connection. `changed` says whether the last block changed the dynamic
    table.
    """

    __slots__ = ("_entries", "_largest", "_limit", "_room", "_size", "changed")

    def __init__(self, header_list_bytes: int, table_bytes: int = TABLE_BYTES) -> None:
        self._largest = table_bytes
        self._limit = header_list_bytes
        self._entries: deque[Field] = deque()
        self._size = 0
        self._room = TABLE_BYTES
        self.changed = False

    def decode(self, block: bytes) -> list[Field]:
        """Returns the fields of a complete header block.

        Raises HpackFault or ListTooLarge, after which the decoder must not be used again.
        """
        self.changed = False
        try:
            return self._decode(block)
        except IndexError:
            raise HpackFault("index out of range or block cut short") from None
        except HPACKDecodingError as error:
            raise HpackFault(str(error)) from None

    def _decode(self, block: bytes) -> list[Field]:
        fields: list[Field] = []
        entries = self._entries
        position = 0
        left = self._limit
        end = len(block)
        while position < end:
            first = block[position]
            position += 1
            if first >= 0x80:
                index = first & 0x7F
                if index == 0x7F:
                    index, position = _integer(block, position, index)
                if index >= FIRST_DYNAMIC:
                    field = entries[index - FIRST_DYNAMIC]
                elif index:
                    field = _STATIC[index]
                else:
                    raise HpackFault("index 0")
            elif first & 0xE0 == 0x20:
                if fields:
                    raise HpackFault("resize behind a field")
                size = first & 0x1F
                if size == 0x1F:
                    size, position = _integer(block, position, size)
                self._resize(size)
                continue
            else:
                mask = 0x3F if first & 0x40 else 0x0F
                index = first & mask
                if index == mask:
                    index, position = _integer(block, position, index)
                if index == 0:
                    name, position = _string(block, position)
                elif index < FIRST_DYNAMIC:
                    name = _STATIC[index][0]
                else:
                    name = entries[index - FIRST_DYNAMIC][0]
                value, position = _string(block, position)
                field = (name, value)
                if first & 0x40:
                    self._add(field)
            left -= len(field[0]) + len(field[1]) + _OVERHEAD
            if left < 0:
                raise ListTooLarge
            fields.append(field)
        return fields

    def _add(self, field: Field) -> None:
        self.changed = True
        self._size += len(field[0]) + len(field[1]) + _OVERHEAD
        self._entries.appendleft(field)
        if self._size > self._room:
            self._evict()

    def _resize(self, size: int) -> None:
        if size > self._largest:
            raise HpackFault("resize above the limit")
        self.changed = True
        self._room = size
        self._evict()

    def _evict(self) -> None:
        entries = self._entries
        while self._size > self._room:
            name, value = entries.pop()
            self._size -= len(name) + len(value) + _OVERHEAD


def _integer(block: bytes, position: int, value: int) -> tuple[int, int]:
    """Decodes the rest of an HPACK integer whose prefix `value` was all ones (RFC 7541, 5.1).

    Returns the integer and the position after it. Raises HpackFault if it has more than 28 bits.
    """
    shift = 0
    while True:
        byte = block[position]
        position += 1
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7
        if shift > 21:
            raise HpackFault("integer too large")


def _string(block: bytes, position: int) -> tuple[bytes, int]:
    """Decodes an HPACK string literal (RFC 7541, 5.2), and returns it with the position after it."""
    first = block[position]
    position += 1
    length = first & 0x7F
    if length == 0x7F:
        length, position = _integer(block, position, length)
    stop = position + length
    if stop > len(block):
        raise HpackFault("block cut short")
    data = block[position:stop]
    return (decode_huffman(data) if first & 0x80 else data), stop
