"""What a member's driver asks of the world: a disk, a network, timers. A shell, real or simulated, has
them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from gauntlet.reference.backend import Changes, Sizes
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.raft.types import Entry, HardState, Message, Snapshot


@dataclass(slots=True)
class Write:
    """What is to be durable as a whole: a snapshot from the leader, which replaces the log; behind it
    entries, which take the place of those at and behind their index; and the state, which may commit them.

    The data of the snapshot is the Store that `Disk.receive` gave.
    """

    hard_state: HardState | None
    entries: Sequence[Entry]
    snapshot: Snapshot | None


class SnapshotSink(Protocol):
    """Takes the state that belongs to a snapshot from the leader, as it arrives."""

    def write(self, piece: bytes, taken: Callable[[], None]) -> None:
        """Calls `taken` when the piece needs no more room: whoever brings them waits for that."""

    def finish(self, answer: Callable[[str | None], None]) -> None:
        """That was all of it. `answer` hears None once the member has it, or what is wrong with it."""

    def abort(self) -> None:
        """The sender broke off. Nothing has happened."""


class DatabaseCopy(Protocol):
    """The database as it was at one moment, while others write it."""

    size: int
    """Bytes of all pieces together."""

    def read(self, then: Callable[[bytes | OSError], None], /) -> None:
        """Gives `then` the next piece of the file, an empty one at its end, or why there is none. One at a
        time; the caller does not wait for the disk."""

    def release(self) -> None:
        """It is not read any more. Whoever gets a copy calls this at last, once or more often."""


class Disk(Protocol):
    """A log, and a database that holds the state at one of its entries.

    Does what it is asked for in that order, and calls `then` when it is on stable storage. `changes` are what
    has changed in the state since they were last taken; the database gets them when the log before them is
    durable, and the log doesn't wait for it.

    When anything fails, `then` is never called, nothing more is written, and the member ends: nobody knows
    what reached the disk, so nothing may be sent or acknowledged after.
    """

    @property
    def sizes(self) -> Sizes:
        """Of the database, as it is now."""

    def write(self, write: Write, then: Callable[[], None]) -> None: ...

    def commit(self, changes: Changes, then: Callable[[], None]) -> None: ...

    def save_snapshot(self, snapshot: Snapshot, changes: Changes, then: Callable[[], None]) -> None:
        """Commits, and notes in the log that it is needed only from `snapshot` on, which is the state with
        these changes."""

    def copy(self, changes: Changes, then: Callable[[DatabaseCopy], None]) -> None:
        """Commits, and gives the database as it is then."""

    def defragment(self, then: Callable[[str | None], None]) -> None:
        """Gives the free pages of the database back. `then` hears None, or why it stays as it is."""

    def receive(self, snapshot: Snapshot, then: Callable[[Store], None]) -> SnapshotSink:
        """Reads the state of `snapshot` while it arrives. `then` gets it if all of it is there and right;
        nothing is kept of any other, and nothing of this one before it is written."""


class Network(Protocol):
    """The other members, by member id. Sending never blocks and may lose anything."""

    def send(self, messages: list[Message]) -> None: ...

    def send_snapshot(self, message: Message, database: DatabaseCopy, /) -> None:
        """Sends MsgSnap and the database that belongs to it."""

    def add_peer(self, member_id: int, urls: list[str]) -> None: ...

    def remove_peer(self, member_id: int) -> None: ...

    def update_peer(self, member_id: int, urls: list[str]) -> None: ...

    def replace(self, urls_by_id: dict[int, list[str]]) -> None:
        """Makes these the peers, whoever they were before."""

    def connected_since(self, member_id: int) -> float:
        """Since when (seconds, monotonic) there is a connection; infinite when there is none."""


class Timer(Protocol):
    def cancel(self) -> None: ...


class Timers(Protocol):
    """An event loop, as far as the driver needs one. Nothing is called before these return."""

    def call_soon(self, callback: Callable[[], None], /) -> object: ...

    def call_later(self, delay: float, callback: Callable[[], None], /) -> Timer:
        """`delay` in seconds."""


@dataclass(slots=True)
class Recovered:
    """What the log remembers: the newest usable snapshot, which is a place in the log, and what is behind
    it."""

    node_id: int
    cluster_id: int
    hard_state: HardState = field(default_factory=HardState)
    snapshot: Snapshot | None = None
    entries: list[Entry] = field(default_factory=list)


class DiskFailedError(Exception):
    """The disk refused to read, write or sync. Fatal for the member, and indefinite: it may have happened."""
