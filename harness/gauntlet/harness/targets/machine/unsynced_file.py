"""A model of a file on a disk, in which only synced writes are certain to survive a power loss.

The unsynced writes are all lost, all kept, cut (those after some point are lost) or torn (each sector
independently keeps its first few writes).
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
    """Tracks the changes to a file that are not synced yet. A subclass holds the durable content."""

    def __init__(self) -> None:
        self.changes = 0  # so far
        self._unsynced: list[tuple[int, bytes | None]] = []  # (offset, data), or (size, None)

    def sync(self, changes: int | None = None) -> None:
        """Makes the file's first `changes` changes durable, or all of them if None."""
        safe = len(self._unsynced) if changes is None else len(self._unsynced) - self.changes + changes
        for change in self._unsynced[: max(0, safe)]:
            self._keep(*change)
        del self._unsynced[: max(0, safe)]

    @property
    def can_tear(self) -> bool:
        """Whether a write that is not synced spans several sectors."""
        return any(data and offset % SECTOR + len(data) > SECTOR for offset, data in self._unsynced)

    def lose_power(self, random: Random, fates: Counter[str], only: str = "") -> None:
        """Simulates a power loss: keeps some, all or none of the unsynced writes, and counts that in `fates`.

        The outcome is random unless `only` names it. The system's cache has one copy of each sector, so a
        sector is stored as it was after its first few writes.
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
        """Applies one change to the durable content: a write, or a resize to `offset` if `data` is None."""


class File(Changes):
    """An in-memory file with a current and a durable content. Trailing zeros of both need not be stored."""

    def __init__(self, content: bytes = b"") -> None:
        """Creates a file whose initial `content` is all durable."""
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
        """Returns `length` bytes from `offset` on, or everything up to the end if `length` is None."""
        end = self.size if length is None else min(offset + length, self.size)
        return bytes(self.data[offset:end]).ljust(end - offset, b"\0")

    def lose_power(self, random: Random, fates: Counter[str], only: str = "") -> None:
        super().lose_power(random, fates, only)
        self.data, self.size = bytearray(self._safe), self._safe_size

    def flip(self, at: int, bit: int) -> None:
        """Flips the bits of the mask `bit` in the byte at `at`, in both the current and the durable
        content.
        """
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
    """Describes what a power loss did to the files with unsynced changes, such as "1 lost, 2 torn"."""
    return ", ".join(f"{count} {fate}" for fate, count in sorted(fates.items())) or "all was synced"


Piece = tuple[int, int, bytes | None]
"""The part of a write that falls into one sector, (sector, offset, data), or a resize, (-1, size, None)."""


def _some_of_each_sector(pieces: list[Piece], random: Random) -> list[Piece]:
    """Returns the writes that survive tearing: for each sector, a random number of its first writes."""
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
