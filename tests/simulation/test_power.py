"""What a simulated disk holds after a loss of power: all that was synced, and of the rest anything that a
real one might."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import PurePath
from random import Random

import pytest
from gauntlet.harness.targets.machine.unsynced_file import SECTOR
from gauntlet.simulation.files import FileSystem, ProcessFiles
from gauntlet.simulation.loop import Killed

TOP = PurePath("/")
SEEDS = range(200)

Work = Callable[[ProcessFiles], None]


def after_power_loss(work: Work, look: Callable[[ProcessFiles], object]) -> set[object]:
    """Everything that can be seen after the power failed behind the work."""
    seen = set()
    for seed in SEEDS:
        system = FileSystem(Random(seed), lambda _what: None)
        files = ProcessFiles(system, lambda: None)
        work(files)
        files.process_ended()
        system.lose_power()
        seen.add(look(ProcessFiles(system, lambda: None)))
    return seen


def synced_file(files: ProcessFiles, data: bytes) -> int:
    fd = files.open(TOP / "a", create=True)
    files.pwrite(fd, data, 0)
    files.fsync(fd)
    top = files.open_directory(TOP)
    files.fsync(top)
    files.close(top)
    return fd


def test_what_was_synced_stays() -> None:
    def work(files: ProcessFiles) -> None:
        synced_file(files, b"x" * 2000)

    assert after_power_loss(work, lambda files: files.read(TOP / "a")) == {b"x" * 2000}


def test_a_write_may_be_lost_kept_or_torn_at_sectors() -> None:
    def work(files: ProcessFiles) -> None:
        fd = synced_file(files, bytes(3 * SECTOR))
        files.pwrite(fd, b"x" * 2 * SECTOR, SECTOR // 2)

    half, whole = b"x" * (SECTOR // 2), b"x" * SECTOR
    expected = {
        bytes(SECTOR // 2) + first + second + third + bytes(SECTOR // 2)
        for first in (half, bytes(SECTOR // 2))
        for second in (whole, bytes(SECTOR))
        for third in (half, bytes(SECTOR // 2))
    }
    assert after_power_loss(work, lambda files: files.read(TOP / "a")) == expected


def test_later_writes_of_a_sector_never_come_without_the_earlier_ones() -> None:
    """The system's cache holds one copy of it."""

    def work(files: ProcessFiles) -> None:
        fd = synced_file(files, b"----")
        files.pwrite(fd, b"1", 1)
        files.pwrite(fd, b"2", 2)

    assert after_power_loss(work, lambda files: files.read(TOP / "a")) == {b"----", b"-1--", b"-12-"}


def test_a_file_needs_its_directory() -> None:
    def work(files: ProcessFiles) -> None:
        fd = files.open(TOP / "a", create=True)
        files.pwrite(fd, b"x", 0)
        files.fsync(fd)

    def look(files: ProcessFiles) -> object:
        return tuple((name, files.read(TOP / name)) for name in files.listdir(TOP))

    assert after_power_loss(work, look) == {(), (("a", b"x"),)}


def test_a_rename_happens_whole_or_not_at_all_but_without_its_content() -> None:
    def work(files: ProcessFiles) -> None:
        synced_file(files, b"old")
        fd = files.open(TOP / "new", create=True)
        files.pwrite(fd, b"new", 0)
        files.rename(TOP / "new", TOP / "a")

    seen = after_power_loss(work, lambda files: files.read(TOP / "a"))
    assert seen == {b"old", b"new", b""}


def test_a_process_dies_between_two_changes() -> None:
    deaths = []
    system = FileSystem(Random(1), lambda _what: None)
    files = ProcessFiles(system, lambda: deaths.append(1))
    fd = files.open(TOP / "a", create=True)
    system.effects_left = 1
    files.pwrite(fd, b"1", 0)
    for _ in range(2):
        with pytest.raises(Killed):
            files.pwrite(fd, b"2", 1)
    assert deaths == [1]
    files.close(fd)  # by a `finally`
    system.effects_left = None
    assert ProcessFiles(system, lambda: None).read(TOP / "a") == b"1"


def test_a_journal_keeps_names_in_order() -> None:
    seen = set()
    for seed in SEEDS:
        system = FileSystem(Random(seed), lambda _what: None)
        system.journaled, files = True, ProcessFiles(system, lambda: None)
        files.mkdir(TOP / "d")
        files.open(TOP / "d/a", create=True)
        system.sync_names()
        files.open(TOP / "d/b", create=True)
        files.open(TOP / "e", create=True)
        system.lose_power()
        seen.add(" ".join(path for path, _ in system.files()))
    assert seen == {"/d/a", "/d/a /d/b", "/d/a /d/b /e"}
