"""A file as a disk has it, which keeps for certain only what was synced.

Of the rest a loss of power loses all, keeps all, cuts it (what came later is lost) or tears it: each sector
on its own is as it was after some of its writes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator
from random import Random

SECTOR = 512
LOST = "lost"
FATES = (LOST, "kept", "cut", "torn")


class Changes(ABC):
    """Those of a file that are not safe yet. A subclass holds the content that is."""

    def __init__(self) -> None:
        self.changes = 0  # so far
        self._unsynced: list[tuple[int, bytes | None]] = []  # (offset, data), or (size, None)

    def sync(self, changes: int | None = None) -> None:
        """Makes so many of the changes safe, or all."""
        safe = len(self._unsynced) if changes is None else len(self._unsynced) - self.changes + changes
        for change in self._unsynced[: max(0, safe)]:
            self._keep(*change)
        del self._unsynced[: max(0, safe)]

    @property
    def can_tear(self) -> bool:
        """Whether a write that is not synced spans several sectors."""
        return any(data and offset % SECTOR + len(data) > SECTOR for offset, data in self._unsynced)

    def lose_power(self, random: Random, fates: Counter[str], only: str = "") -> None:
        """The system's cache has one copy of a sector: it is stored as it was after some of its writes.

        The fate of the unsynced writes is drawn, unless `only` names it.
        """
        pieces = [piece for change in self._unsynced for piece in _by_sector(*change)]
        self._unsynced.clear()
        if pieces:
            fate = only or random.choice(FATES)
            fates[fate] += 1
            if fate == LOST:
                pieces = []
            elif fate == "cut":
                pieces = pieces[: random.randint(0, len(pieces))]
            elif fate == "torn":
                pieces = _some_of_each_sector(pieces, random)
            for _, offset, data in pieces:
                self._keep(offset, data)

    def _change(self, at: int, data: bytes | None) -> None:
        self._unsynced.append((at, data))
        self.changes += 1

    @abstractmethod
    def _keep(self, offset: int, data: bytes | None) -> None:
        """Makes a change safe."""


class File(Changes):
    """The content now and the content that is safe; behind both of them stand zeros up to their sizes."""

    def __init__(self, content: bytes = b"") -> None:
        """content: all of it safe."""
        super().__init__()
        self.data = bytearray(content.rstrip(b"\0"))
        self.size = len(content)
        self._safe = bytearray(self.data)
        self._safe_size = self.size

    def write(self, offset: int, data: bytes) -> None:
        _put(self.data, offset, data)
        self.size = max(self.size, len(self.data))
        self._change(offset, data)

    def resize(self, size: int) -> None:
        del self.data[size:]
        self.size = size
        self._change(size, None)

    def read(self, offset: int = 0, length: int | None = None) -> bytes:
        """So many bytes from an offset on, or up to the end."""
        end = self.size if length is None else min(offset + length, self.size)
        return bytes(self.data[offset:end]).ljust(end - offset, b"\0")

    def lose_power(self, random: Random, fates: Counter[str], only: str = "") -> None:
        super().lose_power(random, fates, only)
        self.data, self.size = bytearray(self._safe), self._safe_size

    def flip(self, at: int, bit: int) -> None:
        """Turns over bits of one byte."""
        for data in (self._safe, self.data):
            if at < len(data):
                data[at] ^= bit

    def _keep(self, offset: int, data: bytes | None) -> None:
        if data is None:
            del self._safe[offset:]
            self._safe_size = offset
        else:
            _put(self._safe, offset, data)
            self._safe_size = max(self._safe_size, len(self._safe))


def in_words(fates: Counter[str]) -> str:
    """What became of files whose changes were not all safe."""
    return ", ".join(f"{count} {fate}" for fate, count in sorted(fates.items())) or "all was synced"


Piece = tuple[int, int, bytes | None]
"""A write as far as it is about one sector: (sector, offset, data), or (-1, size, None)."""


def _some_of_each_sector(pieces: list[Piece], random: Random) -> list[Piece]:
    """The first few writes of every sector, each as many as chance has it."""
    left = {
        sector: random.randint(0, count)
        for sector, count in Counter(sector for sector, _, _ in pieces).items()
    }
    kept = []
    for piece in pieces:
        if left[piece[0]]:
            left[piece[0]] -= 1
            kept.append(piece)
    return kept


def _by_sector(offset: int, data: bytes | None) -> Iterator[Piece]:
    if data is None:
        yield -1, offset, None
        return
    begin = 0
    while begin < len(data):
        sector = (offset + begin) // SECTOR
        end = min(len(data), (sector + 1) * SECTOR - offset)
        yield sector, offset + begin, data[begin:end]
        begin = end


def _put(target: bytearray, offset: int, data: bytes) -> None:
    if len(target) < offset:
        target.extend(bytes(offset - len(target)))
    target[offset : offset + len(data)] = data
