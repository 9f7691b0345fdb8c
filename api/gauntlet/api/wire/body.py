"""Buffers the body of an HTTP request between the connection and the request's handler. PURE.

Rules:
- Incoming data is buffered until the handler asks for the body, either whole or piece by piece. If the
  handler returns (`settle`) without asking or pausing, the body is discarded, including data that arrives
  later.
- While the body is paused, neither data nor the end of the body is delivered.
- A body that is read whole and exceeds its limit is discarded, and the handler is notified instead.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol


class Source(Protocol):
    """The callbacks through which a request `Body` notifies the connection that receives it."""

    def body_wanted(self) -> None:
        """Called when the handler waits for the body, so that a client that expects 100 Continue gets it."""

    def body_paused(self, paused: bool) -> None: ...

    def body_held(self, change: int) -> None:
        """Called when the number of body bytes buffered for the handler grows or shrinks by `change`."""

    def body_too_large(self) -> None:
        """Sends the default response to an oversized body, if the handler has no callback for that case."""


class Body:
    """The body of one HTTP request, buffered until the handler reads it.

    `length` is the size that the client announced, or None. `received` also counts discarded bytes.
    """

    __slots__ = (
        "_buffer",
        "_limit",
        "_on_data",
        "_on_end",
        "_on_whole",
        "_source",
        "_too_large",
        "complete",
        "length",
        "paused",
        "received",
        "unwanted",
    )

    def __init__(self, source: Source, length: int | None) -> None:
        self._source = source
        self._buffer = bytearray()  # not a list of pieces: one byte may be one
        self._limit = 0
        self._on_whole: Callable[[bytes], None] | None = None
        self._too_large: Callable[[], None] | None = None
        self._on_data: Callable[[bytes], None] | None = None
        self._on_end: Callable[[], None] | None = None
        self.length = length
        self.received = 0
        self.complete = False
        self.paused = False
        self.unwanted = False

    # For the handler: see HttpRequest.

    def read(
        self, callback: Callable[[bytes], None], limit: int, too_large: Callable[[], None] | None = None
    ) -> None:
        self._on_whole, self._limit = callback, limit
        self._too_large = too_large or self._source.body_too_large
        if max(self.received, self.length or 0) > limit:
            self.overflow()
        else:
            self._asked()

    def on_data(self, callback: Callable[[bytes], None]) -> None:
        self._on_data = callback
        self._asked()

    def on_end(self, callback: Callable[[], None]) -> None:
        self._on_end = callback
        self._asked()

    def pause(self) -> None:
        if not self.paused:
            self.paused = True
            self._source.body_paused(True)

    def resume(self) -> None:
        if self.paused:
            self.paused = False
            self._deliver()
            self.settle()
            if not self.paused:
                self._source.body_paused(False)

    # For the connection.

    def feed(self, data: bytes) -> None:
        self.received += len(data)
        if self.unwanted:
            return
        self._buffer += data
        self._source.body_held(len(data))
        if self._on_whole is not None and self.received > self._limit:
            self.overflow()
        else:
            self._deliver()

    def end(self) -> None:
        """Marks the body as completely received, and delivers what the handler is waiting for."""
        self.complete = True
        self._deliver()

    def settle(self) -> None:
        """Discards the body if the handler, which has had its chance, neither asked for it nor paused it."""
        asked = self._on_whole is not None or self._on_data is not None or self._on_end is not None
        if not (asked or self.paused or self.unwanted):
            self.discard()

    def discard(self) -> None:
        self.unwanted = True
        self.forget()
        if self.paused:
            self.paused = False
            self._source.body_paused(False)

    def forget(self) -> None:
        """Drops the buffered data and the handler's callbacks."""
        self._on_whole = self._on_data = self._on_end = self._too_large = None
        self._take()

    def overflow(self) -> None:
        """Discards a body that exceeds the handler's limit or the buffer space, and calls `too_large`."""
        callback = self._too_large
        self.discard()
        if callback is not None:
            callback()

    @property
    def wanted_whole(self) -> bool:
        """Whether the handler asked for the body in one piece, so that it must be buffered until complete."""
        return self._on_whole is not None

    def _asked(self) -> None:
        if not self.complete:
            self._source.body_wanted()
        self._deliver()

    def _deliver(self) -> None:
        if self._on_data is not None and self._buffer and not self.paused:
            self._on_data(self._take())
        if not self.complete or self.paused:
            return
        if self._on_whole is not None:
            whole, self._on_whole = self._on_whole, None
            whole(self._take())
        if self._on_end is not None and not (self._buffer or self.paused):
            end, self._on_end = self._on_end, None
            end()

    def _take(self) -> bytes:
        if not self._buffer:
            return b""
        taken, self._buffer = bytes(self._buffer), bytearray()
        self._source.body_held(-len(taken))
        return taken
