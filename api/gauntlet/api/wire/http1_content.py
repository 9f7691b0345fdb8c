"""Parsers for HTTP/1.1 request bodies, delimited by length or chunked (RFC 9112, 6 and 7). PURE.

Each parser takes what it can from the front of a buffer, and leaves what belongs to the next request. `busy`
means that it stopped before the end of the buffer to bound its work, since a chunk may hold a single byte.
"""

from __future__ import annotations

import re

_SIZE = re.compile(rb"([0-9a-fA-F]{1,15})[ \t]*(?:;[^\r\n]*)?\r\n")
LONGEST_SIZE_LINE = 4096
PARTS_A_LOOK = 300
"""The most parts of a chunked body that one call parses. A chunk has three: size, data and line break."""
CHUNK_BYTES, SPARE_CHUNKS = 8, 20_000
"""A chunked body may have one chunk per CHUNK_BYTES of data, plus SPARE_CHUNKS more.

Without this limit, a client could repeatedly fill the socket's buffer with seconds of parsing work.
"""
BAD, TOO_LONG = "400 Bad Request", "431 Request Header Fields Too Large"


class ContentError(Exception):
    """Raised for a malformed request body. `status` is the HTTP status to respond with."""

    def __init__(self, status: str) -> None:
        super().__init__(status)
        self.status = status


class Length:
    """The parser of a request body whose size is given by Content-Length."""

    __slots__ = ("_left", "done")

    busy = False

    def __init__(self, size: int) -> None:
        self._left = size
        self.done = not size

    def take(self, buffer: bytearray) -> bytes:
        data = bytes(buffer[: self._left])
        del buffer[: len(data)]
        self._left -= len(data)
        self.done = not self._left
        return data


class Chunks:
    """The parser of a chunked request body. The trailers after the last chunk are skipped."""

    __slots__ = ("_credit", "_left", "_trailer_bytes", "_trailers", "busy", "done")

    def __init__(self, trailer_bytes: int) -> None:
        """`trailer_bytes` is the maximum total size of the body's trailers."""
        self._left = 0  # of the chunk under way, with the line break behind it
        self._credit = CHUNK_BYTES * SPARE_CHUNKS
        self._trailers = False
        self._trailer_bytes = trailer_bytes
        self.busy = self.done = False

    def take(self, buffer: bytearray) -> bytes:
        """Removes chunks from the front of `buffer` and returns their data. Raises ContentError if
        malformed.
        """
        pieces: list[bytes] = []
        at = parts = 0
        self.busy = False
        while not self.done:
            if parts == PARTS_A_LOOK:
                self.busy = True
                break
            parts += 1
            if self._trailers:
                at = self._skip_trailer(buffer, at)
                if at < 0:
                    return b"".join(pieces)
            elif self._left > 2:
                piece = bytes(buffer[at : at + self._left - 2])
                if not piece:
                    break
                pieces.append(piece)
                at += len(piece)
                self._left -= len(piece)
            elif self._left:
                if len(buffer) - at < 2:
                    break
                if buffer[at : at + 2] != b"\r\n":
                    raise ContentError(BAD)
                at += 2
                self._left = 0
            else:
                found = _SIZE.match(buffer, at)
                if found is None:
                    if b"\n" in buffer[at : at + LONGEST_SIZE_LINE] or len(buffer) - at > LONGEST_SIZE_LINE:
                        raise ContentError(BAD)
                    break
                at = found.end()
                size = int(found[1], 16)
                self._credit += size - CHUNK_BYTES
                if self._credit < 0:
                    raise ContentError(BAD)
                self._left = size + 2 if size else 0
                self._trailers = not size
        del buffer[:at]
        return b"".join(pieces)

    def _skip_trailer(self, buffer: bytearray, at: int) -> int:
        """Skips the trailer line at offset `at`, and returns the offset of the next line.

        If the line is incomplete, deletes the buffer's content before it and returns -1.
        """
        end = buffer.find(b"\n", at)
        size = (len(buffer) if end < 0 else end + 1) - at
        if size > self._trailer_bytes:
            raise ContentError(TOO_LONG)
        if end < 0:
            del buffer[:at]
            return -1
        self._trailer_bytes -= size
        self.done = bytes(buffer[at : end + 1]) in (b"\r\n", b"\n")
        return end + 1
