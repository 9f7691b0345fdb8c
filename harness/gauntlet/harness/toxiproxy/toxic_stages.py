"""Implements each toxic as a stage that processes the bytes of one direction of one connection.

A direction is a chain of stages. Rules:
1. A stage gets chunks by `push` and the end of the stream by `end`, in order, and passes them on by `_emit`
   and `_finish`. A chunk carries the loop time at which it was read, so delays are counted from there.
2. Order is kept: the end comes after every chunk before it.
3. A stage whose buffer is at its limit reports `full`; the connection then stops reading until it has room.
4. `flush` passes on all buffered data at once, so that no byte is lost when a toxic is removed or changed.
   `removed` is called after that: true means that removing the toxic closes the connection.
5. After `_finish` a stage is dead: it holds nothing and has no timer.

What each toxic does, the quirks of the real server included, is in toxic_schema.py and in each class.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from random import Random
from typing import ClassVar

_SPLIT_SECONDS = 0.1  # a narrow link passes a large chunk in parts, one each so often
_FULL = 64 * 1024

Chunk = tuple[bytes, float]


class Next:
    """The interface that receives a toxic stage's output: the next stage, or the end of the chain."""

    def push(self, data: bytes, at: float) -> None:
        raise NotImplementedError

    def end(self) -> None:
        raise NotImplementedError

    def abort(self) -> None:
        """Closes the connection with a reset, dropping what is on its way."""
        raise NotImplementedError


class Stage(Next):
    """The base class of all toxic stages. By itself it is the noop toxic, which passes data on unchanged."""

    def __init__(
        self,
        attributes: Mapping[str, int],
        loop: asyncio.AbstractEventLoop,
        random: Random,
        drained: Callable[[], None],
    ) -> None:
        self.next: Next | None = None  # set by the chain
        self._loop = loop
        self._random = random
        self._drained = drained  # called when a full stage has room again
        self._timer: asyncio.TimerHandle | None = None
        self._done = False
        self.configure(attributes)

    def configure(self, attributes: Mapping[str, int]) -> None:
        """Sets the toxic's attributes. The caller has already flushed any buffered data."""

    @property
    def full(self) -> bool:
        return False

    @property
    def done(self) -> bool:
        return self._done

    def push(self, data: bytes, at: float) -> None:
        self._emit(data, at)

    def end(self) -> None:
        self._finish()

    def abort(self) -> None:
        self.close()
        assert self.next is not None
        self.next.abort()

    def flush(self) -> None:
        """Passes on all buffered data at once, before the toxic is changed or removed."""

    def removed(self) -> bool:
        return False

    def close(self) -> None:
        """Marks the stage as done and discards its timer and data, because the connection is gone."""
        self._done = True
        self._cancel()

    def _emit(self, data: bytes, at: float) -> None:
        assert self.next is not None
        self.next.push(data, at)

    def _finish(self) -> None:
        if not self._done:
            self.close()
            assert self.next is not None
            self.next.end()

    def _after(self, seconds: float, call: Callable[[], None]) -> None:
        self._cancel()
        self._timer = self._loop.call_later(seconds, call)

    def _cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


class HoldingStage(Stage):
    """A toxic stage that buffers chunks for a while. The end of the stream is passed on after them."""

    most: ClassVar[int] = _FULL

    def __init__(
        self,
        attributes: Mapping[str, int],
        loop: asyncio.AbstractEventLoop,
        random: Random,
        drained: Callable[[], None],
    ) -> None:
        self._queue: deque[Chunk] = deque()
        self._held = 0
        self._ending = False
        super().__init__(attributes, loop, random, drained)

    @property
    def full(self) -> bool:
        return self._held >= self.most

    def push(self, data: bytes, at: float) -> None:
        if self._done:
            return
        self._queue.append((data, at))
        self._held += len(data)
        if len(self._queue) == 1:
            self.begin()

    def end(self) -> None:
        if self._queue:
            self._ending = True
        else:
            self._finish()

    def begin(self) -> None:
        """Starts the delay of the chunk at the head of the queue."""
        raise NotImplementedError

    def flush(self) -> None:
        self._cancel()
        while self._queue:
            self._release()
        if self._ending:
            self._finish()

    def close(self) -> None:
        super().close()
        self._queue.clear()
        self._held = 0

    def _release(self) -> None:
        """Removes the first chunk from the queue and passes it to the next stage."""
        data, at = self._queue.popleft()
        self._passed(len(data))
        self._emit(data, at)

    def _passed(self, size: int) -> None:
        was_full = self.full
        self._held -= size
        if was_full and not self.full:
            self._drained()

    def _go_on(self) -> None:
        if self._done:
            return
        if self._queue:
            self.begin()
        elif self._ending:
            self._finish()


class Latency(HoldingStage):
    """The latency toxic: delays each chunk by `latency` +- `jitter` ms from when it was read, keeping
    order.
    """

    most: ClassVar[int] = 16 * 1024 * 1024  # a long, fat link has much under way

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._latency, self._jitter = attributes["latency"], attributes["jitter"]

    def begin(self) -> None:
        delay = self._latency
        if self._jitter > 0:
            delay += self._random.randrange(-self._jitter, self._jitter)
        data, at = self._queue[0]
        due = at + delay / 1000
        self._queue[0] = (data, max(due, at))
        self._after(max(0.0, due - self._loop.time()), self._due)

    def _due(self) -> None:
        self._release()
        self._go_on()


class Bandwidth(HoldingStage):
    """The bandwidth toxic: passes at most `rate` KB/s (1 KB is 1000 bytes). Rate 0 holds all data back,
    losing nothing.
    """

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._rate = attributes["rate"]
        self._free = self._loop.time()  # when the link has passed what it was given

    def begin(self) -> None:
        if self._rate == 0:
            return
        now = self._loop.time()
        data, at = self._queue[0]
        part = self._rate * int(1000 * _SPLIT_SECONDS)
        if len(data) > part:
            self._queue[0] = (data[:part], at)
            self._queue.insert(1, (data[part:], at))
            data = data[:part]
        self._free = max(self._free, now) + len(data) / (self._rate * 1000)
        self._after(self._free - now, self._due)

    def _due(self) -> None:
        self._release()
        self._go_on()


class SlowClose(Stage):
    """The slow_close toxic: delays the end of the stream by `delay` ms."""

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._delay = attributes["delay"]
        self._ending = False

    def end(self) -> None:
        self._ending = True
        self._after(self._delay / 1000, self._finish)

    def flush(self) -> None:
        if self._ending:
            self._finish()


class Timeout(Stage):
    """The timeout toxic: drops all data, and closes the connection after `timeout` ms without any (0: never).

    The timer starts again at every chunk, as in the real server. Removing the toxic closes the connection,
    because the stream has lost data.
    """

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._timeout = attributes["timeout"]
        self._restart()

    def push(self, data: bytes, at: float) -> None:
        self._restart()

    def removed(self) -> bool:
        return True

    def _restart(self) -> None:
        if self._timeout > 0:
            self._after(self._timeout / 1000, self._finish)
        else:
            self._cancel()


class ResetPeer(Stage):
    """The reset_peer toxic: resets both sides `timeout` ms after the first data or the end of the stream.

    The real server resets only connections that were opened after the toxic was added, and closes the others
    normally; this one resets all of them.
    """

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._timeout = attributes["timeout"]

    def push(self, data: bytes, at: float) -> None:
        self._fire()

    def end(self) -> None:
        self._fire()

    def _fire(self) -> None:
        if self._timer is None and not self._done:
            self._after(self._timeout / 1000, self.abort)


class Slicer(HoldingStage):
    """The slicer toxic: cuts chunks into pieces of about `average_size` bytes, and waits `delay` microseconds
    after each.
    """

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._size, self._vary = attributes["average_size"], attributes["size_variation"]
        self._delay = attributes["delay"]
        self._pieces: deque[int] = deque()

    def begin(self) -> None:
        data, at = self._queue[0]
        if not self._pieces:
            self._pieces.extend(self._cut(len(data)))
        size = self._pieces.popleft()
        if size < len(data):
            self._queue[0] = (data[size:], at)
            self._passed(size)
            self._emit(data[:size], at)
        else:
            self._release()
        if not self._done:
            self._after(self._delay / 1_000_000, self._go_on)

    def push(self, data: bytes, at: float) -> None:
        if self._done:
            return
        self._queue.append((data, at))
        self._held += len(data)
        if len(self._queue) == 1 and self._timer is None:
            self.begin()

    def end(self) -> None:
        # The pause after the last piece comes before the end, as it comes before a next piece.
        if self._queue or self._timer is not None:
            self._ending = True
        else:
            self._finish()

    def flush(self) -> None:
        self._pieces.clear()
        super().flush()

    def _go_on(self) -> None:
        self._timer = None
        super()._go_on()

    def _cut(self, length: int) -> list[int]:
        """Returns piece lengths that add up to `length`. It is halved repeatedly, with a random shift of up
        to `size_variation`, until each piece is small enough.
        """
        pieces: list[int] = []
        rest = [length]
        while rest:
            size = rest.pop()
            if size - self._size <= self._vary:
                pieces.append(size)
                continue
            middle = size // 2
            if self._vary > 0:
                middle += self._random.randrange(-self._vary, self._vary)
            rest += [size - middle, middle]
        return [piece for piece in pieces if piece > 0]


class LimitData(Stage):
    """The limit_data toxic: closes the connection after `bytes` bytes. The count survives changes of the
    limit.
    """

    def configure(self, attributes: Mapping[str, int]) -> None:
        self._limit = attributes["bytes"]
        self._sent: int = getattr(self, "_sent", 0)

    def push(self, data: bytes, at: float) -> None:
        if self._done:
            return
        left = max(0, self._limit - self._sent)
        data = data[:left]
        if data:
            self._sent += len(data)
            self._emit(data, at)
        if self._sent >= self._limit:
            self._finish()


STAGES: dict[str, type[Stage]] = {
    "noop": Stage,
    "latency": Latency,
    "bandwidth": Bandwidth,
    "slow_close": SlowClose,
    "timeout": Timeout,
    "reset_peer": ResetPeer,
    "slicer": Slicer,
    "limit_data": LimitData,
}
