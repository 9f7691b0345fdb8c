"""Mutants of the node, each with one deliberate bug: for learning Gauntlet, and to prove that a run can fail.

    python -m gauntlet.reference.mutants NAME FLAGS...     one such member, with etcd's flags
    with mutated(NAME): ...                                every member in this process, until the block ends

A mutant yields the methods that it replaces. Nothing in the node imports this module, so no flag or variable
can turn `gauntlet-etcd` into one. The harness offers them as `--mutant NAME`.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import PurePath
from typing import Any, cast
from weakref import WeakKeyDictionary

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.formats.bolt.database import Write as PageWrite
from gauntlet.reference.node import Node
from gauntlet.reference.ports import Write
from gauntlet.reference.raft.log import Log
from gauntlet.reference.raft.types import Entry, HardState
from gauntlet.reference.reads import Done, ReadIndexes
from gauntlet.reference.server.bootstrap import Bootstrap
from gauntlet.reference.server.database import File, MemberDatabase
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.host import Files
from gauntlet.reference.server.main import main
from gauntlet.reference.server.member import Member
from gauntlet.reference.server.storage import StableStorage

Patches = Iterator[tuple[type, str, Callable[..., object]]]  # a class, its method, and the replacement

MUTANTS: dict[str, Callable[[], Patches]] = {}


def mutant(patches: Callable[[], Patches]) -> Callable[[], Patches]:
    MUTANTS[patches.__name__.replace("_", "-")] = patches
    return patches


@contextmanager
def mutated(name: str) -> Iterator[None]:
    """Gives every member in this process the bug of the mutant `name` until the block ends.

    Raises KeyError for an unknown name.
    """
    with ExitStack() as undo:
        for owner, method, replacement in MUTANTS[name]():
            undo.callback(setattr, owner, method, vars(owner)[method])
            setattr(owner, method, replacement)
        yield


@mutant
def stale_reads() -> Patches:
    """Reads without ReadIndex: every member answers linearizable reads from its own state at once."""

    def read(self: Node, done: Done) -> None:
        done(None)

    yield Node, "read", read


@mutant
def early_acknowledgement() -> Patches:
    """Writes are acknowledged half a second before the log is written, so that killing members loses them."""
    write_now = StableStorage.write

    def write_later(self: StableStorage, write: Write, then: Callable[[], None]) -> None:
        if write.snapshot is not None:
            write_now(self, write, then)
            return
        loop = asyncio.get_running_loop()
        loop.call_soon(then)
        loop.call_later(0.5, write_now, self, write, lambda: None)

    yield StableStorage, "write", write_later


@mutant
def short_log_vote() -> Patches:
    """Votes are granted to candidates whose log is shorter, which then overwrite committed entries.

    The assertion that stops a member whose committed entries are replaced is gone as well: it would end the
    run before anybody could be told a wrong answer.
    """
    maybe_append = Log.maybe_append

    def is_up_to_date(self: Log, term: int, index: int) -> bool:
        return True

    def append_over_committed(
        self: Log, prev_term: int, prev_index: int, entries: list[Entry], committed: int
    ) -> int | None:
        if self.term(prev_index) == prev_term:
            replaced = [entry.index for entry in entries if self.term(entry.index) not in (None, entry.term)]
            self.committed = min([self.committed, *(index - 1 for index in replaced)])
        return maybe_append(self, prev_term, prev_index, entries, committed)

    yield Log, "is_up_to_date", is_up_to_date
    yield Log, "maybe_append", append_over_committed


@mutant
def lost_apply() -> Patches:
    """The member m2 answers every 25th put without applying it."""
    make_machine, apply_put = Member._make_machine, StateMachine._put
    counter = itertools.count(1)
    losing: list[StateMachine] = []

    def make_losing_machine(self: Member, boot: Bootstrap) -> StateMachine:
        machine = make_machine(self, boot)
        if self.config.name == "m2":
            losing.append(machine)
        return machine

    def put(self: StateMachine, request: pb.PutRequest, now: float) -> Applied:
        if request.key and any(self is machine for machine in losing) and next(counter) % 25 == 0:
            response = pb.PutResponse()
            response.header.revision = self.store.current_revision + 1
            return Applied(response)
        return apply_put(self, request, now)

    yield Member, "_make_machine", make_losing_machine
    yield StateMachine, "_put", put


@mutant
def reused_revisions() -> Patches:
    """A member that restarts sets its revision back by five, and so uses those revisions again."""
    start = Member.start

    async def start_behind(self: Member) -> None:
        if self.restarted:
            # What the log says is committed is applied in the first turn.
            self.driver.turn()
            store = self.node.machine.store
            store.current_revision = max(1, store.current_revision - 5)
        await start(self)

    yield Member, "start", start_behind


# ---- races of a millisecond, which only a sharp phase shows ----


@mutant
def joined_read_index() -> Patches:
    """A read joins the ReadIndex request that is under way, whose index may precede a finished write."""

    def join(self: ReadIndexes, done: Done) -> None:
        (self._asked or self._waiting).append(done)

    yield ReadIndexes, "add", join


@mutant
def reused_read_index() -> Patches:
    """A confirmed read index serves further reads for one millisecond."""
    add, finish = ReadIndexes.add, ReadIndexes._finish
    reusable_until: WeakKeyDictionary[ReadIndexes, float] = WeakKeyDictionary()

    def finish_and_keep(self: ReadIndexes, error: RpcError | None) -> None:
        if error is None:
            reusable_until[self] = asyncio.get_running_loop().time() + 0.001
        finish(self, error)

    def reuse(self: ReadIndexes, done: Done) -> None:
        if asyncio.get_running_loop().time() < reusable_until.get(self, 0.0):
            done(None)
        else:
            add(self, done)

    yield ReadIndexes, "_finish", finish_and_keep
    yield ReadIndexes, "add", reuse


# ---- what only a loss of power shows ----


@mutant
def missing_sync() -> Patches:
    """The log is written and not synced."""
    append = FileDisk._append

    def append_without_sync(self: FileDisk, sync: bool) -> None:
        append(self, sync=False)

    yield FileDisk, "_append", append_without_sync


@mutant
def unsynced_database() -> Patches:
    """The database is written and not synced."""
    write = File.write

    def write_without_sync(self: File, writes: Iterable[PageWrite], sync: bool) -> None:
        write(self, writes, sync=False)

    yield File, "write", write_without_sync


@mutant
def unsynced_directory() -> Patches:
    """Directories are not synced, so the names of new files may be lost."""
    init = FileDisk.__init__

    def init_without_sync(self: FileDisk, files: Files, *args: Any, **options: Any) -> None:
        init(self, cast(Files, _UnsyncedDirectories(files)), *args, **options)

    yield FileDisk, "__init__", init_without_sync


class _UnsyncedDirectories:
    """A wrapper of the file system interface `Files` that skips every fsync of a directory."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._directories: set[int] = set()

    def open_directory(self, path: PurePath) -> int:
        fd = self._files.open_directory(path)
        self._directories.add(fd)
        return fd

    def fsync(self, fd: int) -> None:
        if fd not in self._directories:
            self._files.fsync(fd)

    def close(self, fd: int) -> None:
        self._directories.discard(fd)
        self._files.close(fd)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)


@mutant
def rename_before_sync() -> Patches:
    """New snapshots, log segments and databases get their final names before their content is synced."""

    def without_sync(init: Callable[..., None]) -> Callable[..., None]:
        return lambda self, files, *args, **options: init(self, _UnsyncedNewFiles(files), *args, **options)

    yield FileDisk, "__init__", without_sync(FileDisk.__init__)
    yield MemberDatabase, "__init__", without_sync(MemberDatabase.__init__)


class _UnsyncedNewFiles:
    """A wrapper of `Files` that skips the fsync of a file between its creation and the next rename."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._new: set[int] = set()

    def open(self, path: PurePath, *, create: bool = False) -> int:
        fd = self._files.open(path, create=create)
        if create:
            self._new.add(fd)
        return fd

    def fsync(self, fd: int) -> None:
        if fd not in self._new:
            self._files.fsync(fd)

    def rename(self, path: PurePath, target: PurePath) -> None:
        self._files.rename(path, target)
        self._new.clear()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)


@mutant
def state_before_entries() -> Patches:
    """The hard state is written before the entries it commits; a torn write can keep it without them."""
    record = FileDisk._record

    def record_state_first(self: FileDisk, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        record(self, hard_state, ())
        record(self, None, entries)

    yield FileDisk, "_record", record_state_first


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1] not in MUTANTS:
        sys.exit(f"the first argument names a mutant: {', '.join(MUTANTS)}")
    with mutated(sys.argv.pop(1)):
        sys.exit(main())
