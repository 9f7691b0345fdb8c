"""The contract of ports.Disk, for each disk that a member's driver runs on: the data directory on the real
file system, the same on the simulator's, and the one in memory that members in one process have."""

from __future__ import annotations

import asyncio
import errno
import os
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, Protocol

import pytest
from gauntlet.reference.backend import KEY, Changes, MemoryBackend
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.ports import DatabaseCopy, Disk, DiskFailedError, Recovered, Write
from gauntlet.reference.raft.types import ConfState, Entry, HardState, Snapshot
from gauntlet.reference.server.database import MemberDatabase
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.host import Files
from gauntlet.reference.server.storage import StableStorage
from gauntlet.reference.server.system import SystemFiles, Thread
from gauntlet.simulation.files import FileSystem, ProcessFiles
from gauntlet.simulation.process import DiskSpeed, Worker
from gauntlet.simulation.world import World
from support import until
from support.bolt_files import new_file
from support.memory_disk import MemoryDisk, read

SEGMENT = 4096
OWN = ConfState([1])


class Place(Protocol):
    """A disk that outlives the processes that use it."""

    failures: list[Exception]

    def start(self) -> tuple[Disk, Recovered, MemoryBackend]: ...

    def run(self, enough: Callable[[], object]) -> None:
        """Lets it work until `enough()`."""

    def crash(self) -> None: ...

    def refuse(self) -> None:
        """No write or sync succeeds any more, as long as this process lives."""


def opened(disk: FileDisk, files: Files) -> tuple[MemberDatabase, Recovered, MemoryBackend]:
    """As a member opens them (server/bootstrap.py)."""
    database = MemberDatabase(files, lambda: 0.0, disk.snap_dir, disk.tally)
    if disk.has_log:
        recovered = disk.load()
        backend = database.load(0 if recovered.snapshot is None else recovered.snapshot.index)
    else:
        backend = database.load(0)
        disk.create(1, 1)
        recovered = Recovered(1, 1)
    return database, recovered, backend


class Mortal(SystemFiles):
    """For one process. Once it is dead, or the disk is full, nothing is changed any more."""

    def __init__(self) -> None:
        self.refusing = False
        for name in ("pwrite", "fsync", "fdatasync", "ftruncate", "allocate", "open", "rename", "unlink"):
            setattr(self, name, self._guarded(getattr(super(), name)))

    def _guarded(self, call: Callable[..., Any]) -> Callable[..., Any]:
        def guarded(*arguments: Any, **options: Any) -> Any:
            if self.refusing:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return call(*arguments, **options)

        return guarded


class RealPlace:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.failures: list[Exception] = []
        self.loop = asyncio.new_event_loop()

    def start(self) -> tuple[Disk, Recovered, MemoryBackend]:
        self._files = Mortal()
        disk = FileDisk(self._files, time.monotonic, self._folder, segment_bytes=SEGMENT, sync=False)
        database, recovered, backend = opened(disk, self._files)

        async def make() -> StableStorage:
            return StableStorage(disk, database, self._files, Thread, self.failures.append)

        self._storage = self.loop.run_until_complete(make())
        return self._storage, recovered, backend

    def run(self, enough: Callable[[], object]) -> None:
        self.loop.run_until_complete(until(enough))

    def crash(self) -> None:
        self.refuse()
        with suppress(DiskFailedError):
            self.loop.run_until_complete(self._storage.close(None, None))

    def refuse(self) -> None:
        self._files.refusing = True


class SimulatedPlace:
    def __init__(self, seed: int) -> None:
        self.failures: list[Exception] = []
        self._world = World(seed)
        self._system = FileSystem(Random(seed), self._world.note)

    def start(self) -> tuple[Disk, Recovered, MemoryBackend]:
        self._files = ProcessFiles(self._system, lambda: None)
        self._workers: list[Worker] = []
        workers = self._workers

        def call_soon(call: Callable[[], None]) -> None:
            if workers is self._workers:  # else its process is gone
                call()

        def disk_time(worker: str, random: Random) -> int:
            return random.randint(*DiskSpeed().of(worker))

        process = SimpleNamespace(world=self._world, files=self._system, disk_time=disk_time)
        life: Any = SimpleNamespace(name="", process=process, loop=SimpleNamespace(call_soon=call_soon))

        def make_worker(name: str, on_failure: Callable[[Exception], None], /) -> Worker:
            self._workers.append(Worker(life, name, on_failure))
            return self._workers[-1]

        disk = FileDisk(self._files, lambda: self._world.seconds, "/data", segment_bytes=SEGMENT)
        database, recovered, backend = opened(disk, self._files)
        storage = StableStorage(disk, database, self._files, make_worker, self.failures.append)
        return storage, recovered, backend

    def run(self, enough: Callable[[], object]) -> None:
        self._world.run(None, enough)
        assert enough()

    def crash(self) -> None:
        """Of the machine: what was not synced is lost, or torn."""
        workers, self._workers = self._workers, []
        for worker in workers:
            worker.interrupt()
        self._files.process_ended()
        self._system.lose_power()
        self._system.failing = None

    def refuse(self) -> None:
        self._system.failing = errno.EIO


class MemoryPlace:
    def __init__(self) -> None:
        self.failures: list[Exception] = []
        self._disk = MemoryDisk(HardState(), [])

    def start(self) -> tuple[Disk, Recovered, MemoryBackend]:
        return self._disk, self._disk.recovered(), self._disk.backend()

    def run(self, enough: Callable[[], object]) -> None:
        while not enough():
            do, then = self._disk._waiting.pop(0)
            do()
            then()

    def crash(self) -> None:
        self._disk.forget()


MakePlace = Callable[[], Place]


@pytest.fixture(params=["real", "simulated", "memory"])
def new_place(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakePlace]:
    made: list[Any] = []

    def make() -> Place:
        number = len(made)
        if request.param == "real":
            made.append(RealPlace(tmp_path / str(number)))
        elif request.param == "simulated":
            made.append(SimulatedPlace(number))
        else:
            made.append(MemoryPlace())
        place: Place = made[-1]
        return place

    yield make
    for place in made:
        if isinstance(place, RealPlace):
            place.crash()
            place.loop.close()


def state(index: int, term: int) -> MemoryBackend:
    backend = MemoryBackend()
    backend.put(KEY, bytes(17), b"")
    backend.commit(index, term)
    return backend


def changes(index: int) -> Changes:
    return state(index, 1).take_changes()


def image(index: int, term: int) -> bytes:
    file, database = new_file()
    file.carry_out(database.commit(state(index, term).take_changes()))
    return bytes(file.data)


def entry(index: int, term: int) -> Entry:
    return Entry(term, index, data=b"%d" % index * 100)


Do = Callable[[Disk, Callable[[], None]], None]


def write(hard_state: HardState, *entries: Entry) -> Do:
    return lambda disk, then: disk.write(Write(hard_state, entries, None), then)


def commit(index: int) -> Do:
    return lambda disk, then: disk.commit(changes(index), then)


def save(index: int) -> Do:
    return lambda disk, then: disk.save_snapshot(Snapshot(index, 1, OWN, b"members"), changes(index), then)


def install(hard_state: HardState, index: int, term: int, *entries: Entry) -> Do:
    """What a leader sends, and what raft makes of it."""
    snapshot = Snapshot(index, term, OWN)

    def do(disk: Disk, then: Callable[[], None]) -> None:
        def received(store: Store) -> None:
            disk.write(Write(hard_state, entries, Snapshot(index, term, OWN, store)), then)

        sink = disk.receive(snapshot, received)
        sink.write(image(index, term), lambda: None)
        sink.finish(lambda problem: None)

    return do


Found = tuple[int, list[int], tuple[int, int], int]
# What a member asks for one after the other, and what it finds after that: the index of its snapshot, the
# terms of the entries behind it, term and commit index, and where the database stands.
LIFE: list[tuple[Do, Found]] = [
    (write(HardState(1, 1, 0), entry(1, 1)), (0, [1], (1, 0), 0)),
    (write(HardState(1, 1, 1), entry(2, 1)), (0, [1, 1], (1, 1), 0)),
    (write(HardState(1, 1, 2), entry(3, 1)), (0, [1, 1, 1], (1, 2), 0)),
    (commit(1), (0, [1, 1, 1], (1, 2), 1)),
    (save(2), (2, [1], (1, 2), 2)),
    (write(HardState(2, 0, 2), entry(3, 2)), (2, [2], (2, 2), 2)),
    (install(HardState(3, 0, 21), 20, 3, entry(21, 3)), (20, [3], (3, 21), 20)),
    (write(HardState(3, 0, 22), entry(22, 3)), (20, [3, 3], (3, 22), 20)),
]


def found(recovered: Recovered, backend: MemoryBackend) -> Found:
    snapshot, state = recovered.snapshot, recovered.hard_state
    first = 0 if snapshot is None else snapshot.index
    assert [each.index for each in recovered.entries] == [
        first + 1 + at for at in range(len(recovered.entries))
    ]
    index, _ = backend.position()
    assert first <= index <= first + len(recovered.entries)
    return first, [each.term for each in recovered.entries], (state.term, state.commit), index


@pytest.mark.parametrize("rounds", [1, pytest.param(30, marks=pytest.mark.nightly)])
def test_what_was_said_to_be_written_is_there_after_a_crash(new_place: MakePlace, rounds: int) -> None:
    """At whatever moment. What was being written then may be there as well, its entries without the state."""
    before: Found = (0, [], (0, 0), 0)
    states = [before, *(after for _, after in LIFE)]
    for moment in list(range(len(LIFE) + 1)) * rounds:
        place = new_place()
        disk, *_ = place.start()
        told: list[int] = []

        def go_on(disk: Disk = disk, told: list[int] = told) -> None:
            if len(told) < len(LIFE):
                LIFE[len(told)][0](disk, lambda: (told.append(1), go_on(disk, told))[1])

        go_on()
        place.run(lambda told=told, moment=moment: len(told) >= moment)
        place.crash()
        kept, under_way = states[len(told)], states[min(len(told) + 1, len(LIFE))]
        disk, *rest = place.start()
        first, terms, (term, committed), index = found(*rest)
        log = (first, terms, (term, committed))
        assert log in (kept[:3], under_way[:3], (*under_way[:2], kept[2]))
        assert index in (kept[3], under_way[3])
        # And it can be written on.
        more = entry(first + len(terms) + 1, 9)
        done: list[None] = []
        disk.write(Write(HardState(9, 0, committed), [more], None), lambda done=done: done.append(None))
        place.run(lambda done=done: done)
        place.crash()
        assert found(*place.start()[1:]) == (first, [*terms, 9], (9, committed), index)


def test_things_are_done_in_the_order_they_were_asked_for(new_place: MakePlace) -> None:
    place = new_place()
    disk, *_ = place.start()
    told: list[int] = []
    for index in range(1, 40):
        state = HardState(1, 1, index - 1)
        disk.write(Write(state, [entry(index, 1)], None), lambda index=index: told.append(index))
    place.run(lambda: len(told) == 39)
    assert told == list(range(1, 40))
    place.crash()
    assert found(*place.start()[1:]) == (0, [1] * 39, (1, 38), 0)


@pytest.mark.parametrize("new_place", ["real", "simulated"], indirect=True)  # memory never fails
def test_a_disk_that_fails_says_so_once_and_acknowledges_nothing_more(new_place: MakePlace) -> None:
    place = new_place()
    disk, *_ = place.start()
    told: list[int] = []
    disk.write(Write(HardState(1, 1, 0), [entry(1, 1)], None), lambda: told.append(1))
    place.run(lambda: told)
    place.refuse()
    for index in (2, 3):
        disk.write(Write(None, [entry(index, 1)], None), lambda: told.append(2))
    disk.commit(changes(1), lambda: told.append(0))
    place.run(lambda: place.failures)
    assert all(isinstance(failure, DiskFailedError) for failure in place.failures)
    assert told == [1]
    place.crash()
    first, terms, *_ = found(*place.start()[1:])
    assert (first, terms[:1]) == (0, [1])


def test_a_state_is_received_whole_or_not_at_all(new_place: MakePlace) -> None:
    place = new_place()
    disk, *_ = place.start()
    whole = image(20, 3)
    answers: list[str | None] = []
    given: list[Store] = []

    def receive(data: bytes, index: int) -> None:
        sink = disk.receive(Snapshot(index, 3, OWN), given.append)
        taken: list[int] = []
        for start in range(0, len(data), 1000):
            sink.write(data[start : start + 1000], lambda: taken.append(1))
        count = len(answers)
        sink.finish(answers.append)
        place.run(lambda: len(answers) > count)
        assert len(taken) == -(-len(data) // 1000)

    for data, index in ((whole[:-1], 20), (bytes(8192) + whole[8192:], 20), (b"", 20), (whole, 21)):
        receive(data, index)
    assert None not in answers
    assert given == []
    receive(whole, 20)
    assert answers[-1] is None
    assert [each.backend.view() for each in given] == [state(20, 3).view()]
    place.crash()
    assert found(*place.start()[1:]) == (0, [], (0, 0), 0), "it was never written"


def test_a_state_that_raft_did_not_take_is_removed_once_the_member_is_further(tmp_path: Path) -> None:
    place = RealPlace(tmp_path)
    disk, *_ = place.start()
    done: list[object] = []
    for index in (2, 20):
        sink = disk.receive(Snapshot(index, 1, OWN), lambda store: None)
        sink.write(image(index, 1), lambda: None)
        sink.finish(done.append)
    place.run(lambda: len(done) == 2)
    write(HardState(1, 1, 3), entry(1, 1), entry(2, 1), entry(3, 1))(disk, lambda: None)
    save(3)(disk, done.clear)
    place.run(lambda: not done)
    place.crash()
    place.loop.close()
    assert [path.name for path in tmp_path.rglob("*.snap.db")] == [f"{20:016x}.snap.db"]


def test_a_state_that_arrives_in_slices_costs_no_write_for_each() -> None:
    """Seed 710361: on a slow disk that took longer than the leader waits."""

    def seconds(size: int) -> float:
        place, whole = SimulatedPlace(1), image(20, 3)
        answers: list[str | None] = []
        sink = place.start()[0].receive(Snapshot(20, 3, OWN), lambda store: None)
        for start in range(0, len(whole), size):
            sink.write(whole[start : start + size], lambda: None)
        sink.finish(answers.append)
        place.run(lambda: answers)
        assert answers == [None]
        return place._world.seconds

    assert seconds(10) < 3 * seconds(1 << 20)


def test_a_copy_is_the_state_of_its_moment(new_place: MakePlace) -> None:
    """Whatever is committed while it is read, and even if the file is written anew."""
    place = new_place()
    disk, *_ = place.start()
    copies: list[DatabaseCopy] = []
    told: list[int] = []
    disk.write(Write(HardState(1, 1, 0), [entry(index, 1) for index in range(1, 60)], None), lambda: None)
    disk.copy(changes(7), copies.append)
    for index in range(8, 50):
        disk.commit(changes(index), lambda: told.append(1))
    disk.defragment(lambda problem: told.append(problem is None))
    place.run(lambda: copies and len(told) == 43)
    pieces: list[bytes] = []

    def take(piece: bytes | OSError) -> None:
        assert isinstance(piece, bytes)
        pieces.append(piece)
        if piece:
            copies[0].read(take)

    copies[0].read(take)
    place.run(lambda: b"" in pieces)
    data = b"".join(pieces)
    assert len(data) == copies[0].size
    assert read(data).position() == (7, 1)
    copies[0].release()
    assert all(told)
    assert 0 < disk.sizes.in_use <= disk.sizes.file
    place.crash()
    assert place.start()[2].position() == (49, 1)
