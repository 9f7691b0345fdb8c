"""A database file in memory, which remembers what was written when, and what a loss of power may leave of
it."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping

from gauntlet.reference.formats.bolt.database import Commit, Database, Write, empty_file
from gauntlet.reference.formats.bolt.reader import Reader

Contents = dict[str, dict[bytes, bytes]]
SECTOR = 512


class MemoryFile:
    def __init__(self, data: bytes) -> None:
        self.data = bytearray(data)

    def read(self, offset: int, length: int) -> bytes:
        return bytes(self.data[offset : offset + length])

    def write(self, write: Write) -> None:
        offset, data = write
        self.data.extend(bytes(max(0, offset - len(self.data))))
        self.data[offset : offset + len(data)] = data

    def carry_out(self, commit: Commit) -> None:
        for write in (*commit.pages, commit.meta):
            self.write(write)


def new_file(page_bytes: int = 4096) -> tuple[MemoryFile, Database]:
    file = MemoryFile(empty_file(page_bytes))
    return file, Database(file.read)


def contents(data: bytes) -> Contents:
    """Everything in a file, of which nothing may be wrong."""
    reader = Reader(MemoryFile(data).read)
    found = {name: dict(reader.pairs(name)) for name in reader.buckets}
    reader.check()
    return found


def after_a_crash(durable: bytes, loose: list[Write], chance: random.Random) -> Iterator[bytes]:
    """What the disk may hold when the power goes: of the writes since the last sync any sectors."""
    for share in (0.0, 1.0, 0.1, 0.5, 0.9):
        file = MemoryFile(durable)
        for offset, data in loose:
            for start in range(0, len(data), SECTOR):
                if chance.random() < share:
                    file.write(Write(offset + start, data[start : start + SECTOR]))
        yield bytes(file.data)


class Changes:
    """Batches as a member makes them: revisions behind one another, compactions, leases here and there."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.model: Contents = {name: {} for name in ("auth", "key", "lease", "meta")}
        self._revision = 0

    def next(self) -> dict[str, dict[bytes, bytes | None]]:
        chance = self.chance
        batch: dict[str, dict[bytes, bytes | None]] = {name: {} for name in self.model}
        for _ in range(chance.choice([0, 1, 5, 60])):
            self._revision += 1
            key = self._revision.to_bytes(8, "big") + b"_" + bytes(8)
            batch["key"][key] = chance.randbytes(chance.choice([0, 10, 250, 250, 6000]))
        if chance.random() < 0.4:
            oldest = sorted(self.model["key"])[: chance.choice([5, 50, 400])]
            batch["key"].update((key, None) for key in oldest if chance.random() < 0.9)
        if chance.random() < 0.3:
            for _ in range(chance.choice([1, 40])):
                key = chance.randrange(300).to_bytes(8, "big")
                batch["lease"][key] = None if chance.random() < 0.5 else chance.randbytes(30)
        if chance.random() < 0.1:
            # Keys that are longer than a page, and the end of all of a bucket.
            batch["auth"][chance.randbytes(chance.choice([3, 2000]))] = b"user"
        if chance.random() < 0.05:
            name = chance.choice(sorted(self.model))
            batch[name].update(dict.fromkeys(self.model[name]))
        batch["meta"][b"consistent_index"] = self._revision.to_bytes(8, "big")
        self._follow(batch)
        return batch

    def _follow(self, batch: Mapping[str, Mapping[bytes, bytes | None]]) -> None:
        for name, changes in batch.items():
            for key, value in changes.items():
                if value is None:
                    self.model[name].pop(key, None)
                else:
                    self.model[name][key] = value
