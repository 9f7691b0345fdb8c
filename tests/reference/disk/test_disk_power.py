"""Log and database when the power goes between two of their steps, on the simulator's file system."""

from __future__ import annotations

import errno
from contextlib import suppress
from itertools import count
from random import Random

import pytest
from gauntlet.reference.backend import KEY, MemoryBackend
from gauntlet.reference.formats.bolt.pages import PAGE_BYTES
from gauntlet.reference.raft.types import ConfState, Entry, HardState, Snapshot
from gauntlet.reference.server.database import MemberDatabase, fill
from gauntlet.reference.server.disk import FileDisk
from gauntlet.simulation.files import FileSystem, ProcessFiles
from gauntlet.simulation.loop import Killed

SEEDS = range(10)


class Machine:
    """With the data directory of a new member. The seed decides what becomes of unsynced changes."""

    def __init__(self, seed: int = 0) -> None:
        self.system = FileSystem(Random(seed), lambda _: None)
        self._start()
        self.database.load(0)
        self.disk.create(1, 1)

    def _start(self) -> None:
        self.files = ProcessFiles(self.system, lambda: None)
        self.disk = FileDisk(self.files, lambda: 0.0, "/data", segment_bytes=4096)
        self.database = MemberDatabase(self.files, lambda: 0.0, self.disk.snap_dir, self.disk.tally)

    def lose_power(self) -> None:
        self.files.process_ended()
        self.system.lose_power()
        self._start()


def state(index: int) -> MemoryBackend:
    backend = MemoryBackend()
    for number in range(20):
        backend.put(KEY, number.to_bytes(17), b"entry %d" % index * 100)
    backend.commit(index, 1)
    return backend


@pytest.mark.parametrize("seed", SEEDS)
def test_entries_in_a_new_segment_are_durable(seed: int) -> None:
    machine = Machine(seed)
    entries = [Entry(1, index, data=b"x" * 3000) for index in (1, 2, 3)]
    for entry in entries:
        machine.disk.save(HardState(1, 1, 0), [entry], True)
    machine.lose_power()
    assert machine.disk.load().entries == entries


@pytest.mark.parametrize("seed", SEEDS)
def test_a_commit_is_there_whole_or_not_at_all(seed: int) -> None:
    for syncs in count():
        machine, possible = Machine(seed), [1, 2]
        machine.database.commit(state(1).take_changes())
        machine.system.syncs_left = syncs
        with suppress(Killed):
            machine.database.commit(state(2).take_changes())
            possible = [2]
        machine.lose_power()
        assert machine.database.load(0).view() in [state(index).view() for index in possible]
        if possible == [2]:
            return


def test_a_received_database_that_the_log_names_is_installed_at_the_start() -> None:
    machine = Machine()
    fd = machine.files.open(machine.database.received_file(20), create=True)
    fill(machine.files, fd, PAGE_BYTES, {name: pairs.items() for name, pairs in state(20).view().items()})
    machine.files.fsync(fd)
    machine.disk.save_snapshot(Snapshot(20, 1, ConfState([1]), b"members"))
    machine.lose_power()
    assert machine.database.load(20).view() == state(20).view()


def test_a_database_that_lost_a_page_is_not_defragmented() -> None:
    """The new file would be sound, and lack the keys of that page."""
    machine = Machine()
    machine.database.commit(state(1).take_changes())
    files, path = machine.files, machine.disk.snap_dir / "db"
    page = files.read(path).index(b"entry 1") // PAGE_BYTES
    files.pwrite(files.open(path), bytes(PAGE_BYTES), page * PAGE_BYTES)
    damaged = files.read(path)
    assert "is damaged" in str(machine.database.defragment())
    assert files.read(path) == damaged


@pytest.mark.parametrize("page", [0, 1])
def test_after_a_defragmentation_either_meta_page_may_be_lost(page: int) -> None:
    """The older one once led to a file without its last bucket. That tells the index, so the whole log was
    carried out a second time."""
    machine = Machine()
    machine.database.commit(state(1).take_changes())
    assert machine.database.defragment() is None
    files = machine.files
    files.pwrite(files.open(machine.disk.snap_dir / "db"), bytes(PAGE_BYTES), page * PAGE_BYTES)
    machine.database.close()
    assert machine.database.load(0).view() == state(1).view()


def test_a_defragmentation_without_room_leaves_nothing_behind() -> None:
    machine = Machine()
    machine.database.commit(state(1).take_changes())
    before = machine.files.listdir(machine.disk.snap_dir)
    machine.system.failing = errno.ENOSPC
    assert "stays as it is" in str(machine.database.defragment())
    assert machine.files.listdir(machine.disk.snap_dir) == before


@pytest.mark.parametrize("seed", SEEDS)
def test_a_new_data_directory_is_durable_in_the_one_above(seed: int) -> None:
    machine = Machine(seed)
    machine.lose_power()
    assert machine.disk.has_log
