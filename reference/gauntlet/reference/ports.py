"""The interfaces that a member's driver needs from its environment: a disk, a network and timers.

There are real and simulated implementations.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from gauntlet.reference.backend import Changes, Sizes
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.raft.types import Entry, HardState, Message, Snapshot


@dataclass(slots=True)
class Write:
    """One atomic write to the Raft log: an optional snapshot, then entries, then the hard state.

    A snapshot comes from the leader and replaces the log; its data is the Store that `Disk.receive` produced.
    The entries replace those at and after their index. The hard state may commit them.
    """

    hard_state: HardState | None
    entries: Sequence[Entry]
    snapshot: Snapshot | None


class SnapshotSink(Protocol):
    """Receives the database of a snapshot from the leader, piece by piece as it arrives."""

    def write(self, piece: bytes, taken: Callable[[], None]) -> None:
        """Accepts the next piece of the snapshot, and calls `taken` once the piece is no longer buffered.

        The caller waits for that before it passes another piece.
        """

    def finish(self, answer: Callable[[str | None], None]) -> None:
        """Ends the transfer. Calls `answer` with None once the member has the snapshot, or with an error
        message.
        """

    def abort(self) -> None:
        """Discards the partly received snapshot after the sender broke off. The member's state is
        unchanged.
        """


class DatabaseCopy(Protocol):
    """A point-in-time copy of the database file, which can be read while writes to the database continue."""

    size: int
    """The total size of the copy, in bytes."""

    def read(self, then: Callable[[bytes | OSError], None], /) -> None:
        """Calls `then` with the next piece of the file, empty bytes at its end, or an OSError.

        Only one read may be pending at a time. The caller is not blocked by the disk.
        """

    def release(self) -> None:
        """Frees the copy. Its user must call this after the last read; further calls do no harm."""


class Disk(Protocol):
    """A member's stable storage: the Raft log, and a database with the state at one of the log's entries.

    Operations run in the order of the calls, and each calls `then` when it is durable. `changes` are the
    changes to the state since they were last taken; they are written to the database once the log before them
    is durable, and log writes do not wait for that.

    When anything fails, `then` is never called, nothing more is written, and the member stops: what reached
    the disk is unknown, so nothing may be sent or acknowledged afterwards.
    """

    @property
    def sizes(self) -> Sizes:
        """The current sizes of the database file: in total, and in use."""

    def write(self, write: Write, then: Callable[[], None]) -> None: ...

    def commit(self, changes: Changes, then: Callable[[], None]) -> None: ...

    def save_snapshot(self, snapshot: Snapshot, changes: Changes, then: Callable[[], None]) -> None:
        """Commits `changes` to the database, and records `snapshot` in the log, which is then needed only
        from there.

        `snapshot` describes the state with these changes.
        """

    def copy(self, changes: Changes, then: Callable[[DatabaseCopy], None]) -> None:
        """Commits `changes` to the database, and calls `then` with a copy of it at that point."""

    def defragment(self, then: Callable[[str | None], None]) -> None:
        """Shrinks the database file by its free pages. Calls `then` with None, or with why it stays
        unchanged.
        """

    def receive(self, snapshot: Snapshot, then: Callable[[Store], None]) -> SnapshotSink:
        """Returns a sink that loads the database of `snapshot` as it arrives from the leader.

        Calls `then` with the store if the database is complete and valid; otherwise it is discarded. Even a
        valid one is kept only once it has been passed to `write`.
        """


class Network(Protocol):
    """The transport to the other members, addressed by member id. Sending never blocks and may lose
    messages.
    """

    def send(self, messages: list[Message]) -> None: ...

    def send_snapshot(self, message: Message, database: DatabaseCopy, /) -> None:
        """Sends MsgSnap and the database that belongs to it."""

    def add_peer(self, member_id: int, urls: list[str]) -> None: ...

    def remove_peer(self, member_id: int) -> None: ...

    def update_peer(self, member_id: int, urls: list[str]) -> None: ...

    def replace(self, urls_by_id: dict[int, list[str]]) -> None:
        """Replaces the whole set of peers with the given members and their URLs."""

    def connected_since(self, member_id: int) -> float:
        """Returns the monotonic time in seconds since which the peer is connected, or infinity if it is
        not.
        """


class Timer(Protocol):
    def cancel(self) -> None: ...


class Timers(Protocol):
    """The part of an event loop that the driver needs. A callback never runs before the scheduling call
    returns.
    """

    def call_soon(self, callback: Callable[[], None], /) -> object: ...

    def call_later(self, delay: float, callback: Callable[[], None], /) -> Timer:
        """Schedules `callback` to run after `delay` seconds, and returns a timer that can be cancelled."""


@dataclass(slots=True)
class Recovered:
    """The Raft state read from the log at start: ids, hard state, newest usable snapshot, and later entries.

    The snapshot only marks a position in the log.
    """

    node_id: int
    cluster_id: int
    hard_state: HardState = field(default_factory=HardState)
    snapshot: Snapshot | None = None
    entries: list[Entry] = field(default_factory=list)


class DiskFailedError(Exception):
    """Raised when a disk read, write or sync fails. It is fatal for the member; the write may have
    happened.
    """
