"""Damaged logs: all that was acknowledged is there, or the member refuses to start.

Damage to the sectors of the last write cannot be told from a write that was torn. Then what they held may be
missing, and nothing else.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from gauntlet.reference.formats import wal
from gauntlet.reference.ports import Recovered
from gauntlet.reference.raft.types import ConfState, Entry, EntryType, HardState, Snapshot
from gauntlet.reference.server.disk import CorruptDataError, FileDisk
from gauntlet.reference.server.system import SystemFiles
from support import tiers

OpenDisk = Callable[..., FileDisk]
SECTOR = wal.SECTOR_BYTES
SEGMENT = 4096


class Unsynced(SystemFiles):
    """Nothing here depends on what a sync does, and they take long."""

    def fsync(self, fd: int, /) -> None:  # type: ignore[override]
        return

    def fdatasync(self, fd: int, /) -> None:  # type: ignore[override]
        return


class Log:
    """The log of a member that has written for a while, in several small segments."""

    def __init__(self, open_disk: OpenDisk, path: Path, seed: int) -> None:
        self.random = random.Random(seed)
        self._directory = path / "member" / "wal"
        self._open = lambda: open_disk(path, sync=True, files=Unsynced(), segment_bytes=SEGMENT, max_wals=3)
        disk = self._open()
        files_before = self._live(disk)
        disk.close()
        self.files = self._read()
        self.segments = sorted(self.files)
        # A torn write may take what lies in its sectors, from the first on.
        last = self.segments[-1]
        before, after = files_before.get(last, b""), self.files[last]
        sectors = range(0, len(after), SECTOR)
        changed = (at for at in sectors if after[at : at + SECTOR] != before[at : at + SECTOR])
        self.written_last = next(changed, len(after))
        self.whole = self.load(self.files)
        self.torn = list(self._torn())

    def _torn(self) -> Iterator[list[Entry]]:
        """The entries there are if the log ends behind any record from the last write's first sector on."""
        replay = wal.starting_point(self.whole.snapshot)
        parsed = [wal.parse_segment_name(name) or (0, 0) for name in self.segments]
        for name in self.segments[wal.first_needed(parsed, replay.index) :]:
            reader = wal.SegmentReader(self.files[name], 0, last=False)
            for record in reader:
                if name == self.segments[-1] and reader.offset > self.written_last:
                    yield replay.entries.copy()
                replay.feed(record)

    def _live(self, disk: FileDisk) -> dict[str, bytes]:
        """Gives the files as they were before the last write."""
        draw = self.random
        own = draw.getrandbits(64)
        disk.create(own, draw.getrandbits(64))
        log = [Entry()]  # by index
        term = commit = 0
        for left in range(draw.randrange(8, 40), -1, -1):
            if not term or draw.random() < 0.15:
                term += 1
                del log[draw.randint(commit, len(log) - 1) + 1 :]  # another leader may replace what follows
            entries = [self._entry(term, len(log) + at) for at in range(draw.choice((1, 1, 2, 5)))]
            log += entries
            if not left:
                before = self._read()
            disk.save(HardState(term, draw.choice((0, own)), commit), entries, True)
            commit = draw.randint(commit, len(log) - 1)
            if left and commit and draw.random() < 0.1:
                disk.save(HardState(term, own, commit), [], True)
                disk.save_snapshot(Snapshot(commit, log[commit].term, ConfState([own]), b"state"))
                disk.release(commit)
        return before

    def _entry(self, term: int, index: int) -> Entry:
        draw = self.random
        kind = EntryType.CONF_CHANGE if draw.random() < 0.1 else EntryType.NORMAL
        size = draw.choice((1, 20, 100, 300, 1200))
        return Entry(term, index, kind, bytes(size) if draw.random() < 0.1 else draw.randbytes(size))

    def _read(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self._directory.glob("*.wal")}

    def load(self, files: dict[str, bytes]) -> Recovered:
        for path in self._directory.iterdir():
            path.unlink()
        for name, content in files.items():
            (self._directory / name).write_bytes(content)
        disk = self._open()
        try:
            return disk.load()
        finally:
            disk.close()

    def damaged(self) -> tuple[str, str, int, bytes]:
        """What was done, to which file, from which place on, and what it holds now."""
        draw = self.random
        name = draw.choice((*self.segments, self.segments[-1]))
        content = bytearray(self.files[name])
        used = len(content.rstrip(b"\0")) or 1
        what = draw.choice(("bit", "bit", "zeros", "swap", "cut"))
        at = draw.randrange(used)
        sector = at - at % SECTOR
        if what == "bit":
            content[at] ^= 1 << draw.randrange(8)
        elif what == "zeros":
            content[sector : sector + SECTOR] = bytes(len(content[sector : sector + SECTOR]))
        elif what == "swap":
            other = draw.randrange(0, len(content) - SECTOR, SECTOR)
            one, two = sorted((sector, other))
            if two + SECTOR <= len(content):
                content[one : one + SECTOR], content[two : two + SECTOR] = (
                    content[two : two + SECTOR],
                    content[one : one + SECTOR],
                )
            at = one
        else:
            del content[at:]
        return what, name, at, bytes(content)

    def check(self) -> bool:
        """Damages the log once. Whether the member refused to start."""
        what, name, at, content = self.damaged()
        try:
            found = self.load({**self.files, name: content})
        except CorruptDataError:
            return True
        if found != self.whole:
            assert name == self.segments[-1], (what, name, at)
            assert at >= self.written_last, (what, name, at)
            start = 0 if self.whole.snapshot is None else self.whole.snapshot.index
            # The mark of that snapshot may be what was lost: then the log has more.
            assert [entry for entry in found.entries if entry.index > start] in self.torn, (what, name, at)
        return False


def check_logs(open_disk: OpenDisk, path: Path, seeds: range, damages: int) -> None:
    refused = 0
    for seed in seeds:
        log = Log(open_disk, path / str(seed), seed)
        for number in range(damages):
            try:
                refused += log.check()
            except BaseException:
                print(f"seed {seed}, damage {number}")
                raise
    assert refused > len(seeds) * damages / 2, "nearly all of it hits something"


@pytest.mark.parametrize("logs", [5, pytest.param(20, marks=pytest.mark.nightly)])
def test_no_damage_takes_acknowledged_writes_without_a_word(
    open_disk: OpenDisk, tmp_path: Path, logs: int
) -> None:
    check_logs(open_disk, tmp_path, range(logs), 30)


@pytest.mark.nightly
def test_a_thousand_damaged_logs_or_more(open_disk: OpenDisk, tmp_path: Path) -> None:
    """GAUNTLET_SEED is the first."""
    first = int(os.environ.get("GAUNTLET_SEED", "1000"))
    check_logs(open_disk, tmp_path, range(first, first + tiers.count(50, 500)), 20)


def test_a_refusal_says_where_the_damage_is(open_disk: OpenDisk, tmp_path: Path) -> None:
    log = Log(open_disk, tmp_path / "data", 1)
    last = log.segments[-1]
    content = bytearray(log.files[last])
    ends = [reader.offset for reader in [wal.SegmentReader(bytes(content), 0, last=True)] for _ in reader]
    offset = ends[len(ends) // 2]
    content[offset + 20] ^= 1
    with pytest.raises(CorruptDataError, match=f"{last}: .* at offset {offset}"):
        log.load({**log.files, last: bytes(content)})


def test_a_directory_without_its_log_is_not_new(open_disk: OpenDisk, tmp_path: Path) -> None:
    disk = open_disk(tmp_path / "data")
    disk.create(1, 2, HardState(1, 0, 1), [Entry(1, 1, data=b"x")])
    disk.save_snapshot(Snapshot(1, 1, ConfState([1]), b"state"))
    disk.close()
    for path in (tmp_path / "data" / "member" / "wal").iterdir():
        path.unlink()
    disk = open_disk(tmp_path / "data")
    assert not disk.has_log
    with pytest.raises(CorruptDataError, match=r"has snapshots of a member, and .* no log"):
        disk.create(1, 2)
