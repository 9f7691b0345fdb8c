"""Splits a stream of bytes into JSON values, as they arrive.

Only the end of each value is found here, by counting brackets outside strings; the caller validates the JSON.
A value that is not an object or an array ends at white space or at the next opening bracket. After MARKS
quotes and brackets `take` leaves the rest to another call, so that a huge value does not block other work.
"""

from __future__ import annotations

import re

_WHITE = b" \t\r\n"
_BEGIN = re.compile(rb"[^ \t\r\n]")
_INTERESTING = re.compile(rb'["\\{}\[\]]')
_STRING_END = re.compile(rb'["\\]')
_SCALAR_END = re.compile(rb"[ \t\r\n{\[]")


MARKS = 500


class JsonValues:
    """An incremental splitter of a byte stream into JSON values.

    `feed` adds bytes, `take` returns the next complete value, and `rest` returns what is left at the end.
    `busy` means that `take` stopped before it had scanned the whole buffer.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._at = 0  # scanned so far
        self._depth = 0
        self._in_string = False
        self.busy = False

    def feed(self, data: bytes) -> None:
        self._buffer += data

    @property
    def size(self) -> int:
        """The number of bytes in the buffer."""
        return len(self._buffer)

    def take(self) -> bytes | None:
        """The next complete value, without the space around it; None while there is none."""
        buffer = self._buffer
        self.busy = False
        if self._at == 0:
            found = _BEGIN.search(buffer)
            if found is None:
                buffer.clear()
                return None
            del buffer[: found.start()]
            if buffer[0] not in b"{[":
                found = _SCALAR_END.search(buffer, 1)
                return None if found is None else self._cut(found.start())
        end = self._scan()
        return None if end is None else self._cut(end)

    def rest(self) -> bytes:
        """Returns the unconsumed bytes, stripped: nothing, a final number or word, or a truncated JSON
        value.
        """
        return bytes(self._buffer).strip(_WHITE)

    def _cut(self, end: int) -> bytes:
        value = bytes(self._buffer[:end])
        del self._buffer[:end]
        self._at = self._depth = 0
        return value

    def _scan(self) -> int | None:
        """Returns the end offset of the first JSON value in the buffer, or None if it has not been found yet.

        Each call continues where the previous one stopped.
        """
        buffer, at = self._buffer, self._at
        for _ in range(MARKS):
            found = (_STRING_END if self._in_string else _INTERESTING).search(buffer, at)
            if found is None:
                self._at = len(buffer)
                return None
            at = found.end()
            byte = buffer[at - 1]
            if self._in_string:
                if byte == 0x22:
                    self._in_string = False
                elif at == len(buffer):
                    self._at = at - 1  # the escaped byte is not there yet
                    return None
                else:
                    at += 1
            elif byte == 0x22:
                self._in_string = True
            elif byte in b"{[":
                self._depth += 1
            elif byte in b"}]":
                self._depth -= 1
                if self._depth <= 0:
                    return at
        self._at, self.busy = at, True
        return None
