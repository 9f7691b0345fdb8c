"""The replicated log: what storage holds, the entries that it may not hold yet, and the positions in it.

Rules (Raft paper, sections 5.3 and 5.4; etcd's raft log):
1. applied <= applying <= committed <= last index. `applying` was handed to the application, `applied` came
   back. A conflict at or below `committed` means that safety is lost: the member stops.
2. An append is taken only if the log holds the entry before it. Entries that are already here are skipped,
   the first that differs replaces the rest.
3. Of two logs the one whose last entry has the later term is newer; with equal terms, the longer one.
4. `unstable[k]` has index `offset + k`. Storage may reach beyond `offset`: then the next write replaces what
   it holds from there on. Entries below `offset_in_progress` are being written, and are not handed out again.
5. A write makes an entry stable only if index and term are those of an entry that is still here: it may have
   been replaced meanwhile.
6. A received snapshot replaces the log. Until it is applied no entry is handed to the application.
7. At most `max_applying_size` encoded bytes are with the application at a time; one entry always may be.
   Without storage threads it gets the next ones when it has applied all that it has.
"""

from __future__ import annotations

from collections import deque

from .errors import Compacted, Unavailable
from .logger import Logger
from .sizes import entries_size, limit_size
from .storage import Storage
from .types import NO_LIMIT, Entry, EntryType, Snapshot


class Log:
    __slots__ = (
        "_asynchronous",
        "_logger",
        "_sizes_applying",
        "applied",
        "applying",
        "applying_size",
        "committed",
        "last_index",
        "last_term",
        "max_applying_size",
        "offset",
        "offset_in_progress",
        "snapshot",
        "snapshot_in_progress",
        "storage",
        "unstable",
    )

    def __init__(self, storage: Storage, logger: Logger, max_applying_size: int, asynchronous: bool) -> None:
        self.storage = storage
        self.last_index = storage.last_index()
        self.last_term = storage.term(self.last_index)
        self.offset = self.offset_in_progress = self.last_index + 1
        self.unstable: list[Entry] = []
        self.snapshot: Snapshot | None = None  # received, and not yet applied
        self.snapshot_in_progress = False
        self.committed = self.applying = self.applied = storage.first_index() - 1
        self.max_applying_size = max_applying_size
        self.applying_size = 0
        self._asynchronous = asynchronous
        self._sizes_applying: deque[tuple[int, int]] = deque()  # (last index, bytes) of each batch
        self._logger = logger

    def __str__(self) -> str:
        return (
            f"committed={self.committed}, applied={self.applied}, applying={self.applying}, "
            f"unstable.offset={self.offset}, unstable.offsetInProgress={self.offset_in_progress}, "
            f"len(unstable.Entries)={len(self.unstable)}"
        )

    # --- what is in the log ---

    def first_index(self) -> int:
        return self.storage.first_index() if self.snapshot is None else self.snapshot.index + 1

    def term(self, index: int) -> int | None:
        """The term at `index`, or None if it is compacted or beyond the end."""
        if index == self.last_index:
            return self.last_term
        if index >= self.offset:
            return self.unstable[index - self.offset].term if index < self.last_index else None
        if self.snapshot is not None:
            return self.snapshot.term if index == self.snapshot.index else None
        try:
            return self.storage.term(index)
        except Compacted, Unavailable:
            return None

    def is_up_to_date(self, term: int, index: int) -> bool:
        """Returns whether a Raft log that ends in (term, index) is at least as up to date as this one.

        The log with the later last term is newer; with equal terms, the longer one is.
        """
        return (term, index) >= (self.last_term, self.last_index)

    def entries(self, lo: int, hi: int, max_size: int = NO_LIMIT) -> list[Entry]:
        """Returns the entries [lo, hi), limited to `max_size` encoded bytes but at least one. Raises
        Compacted.
        """
        offset = self.offset
        if lo >= offset:
            return limit_size(self.unstable[lo - offset : hi - offset], max_size)
        entries = self.storage.entries(lo, min(hi, offset), max_size)
        if hi <= offset or len(entries) < offset - lo:
            return entries
        return limit_size(entries + self.unstable[: hi - offset], max_size)

    # --- how it grows ---

    def maybe_append(
        self, prev_term: int, prev_index: int, entries: list[Entry], committed: int
    ) -> int | None:
        """Appends a leader's entries if the log matches at (prev_term, prev_index), and updates the commit
        index.

        Returns the last index that the append covers, or None if it is rejected.
        """
        if self.term(prev_index) != prev_term:
            return None
        conflict = self._find_conflict(entries)
        if conflict:
            if conflict <= self.committed:
                self._logger.fatal(
                    f"entry {conflict} conflict with committed entry [committed({self.committed})]"
                )
            skip = conflict - prev_index - 1
            self.append(entries[skip:] if skip else entries)
        last = prev_index + len(entries)
        self.commit_to(min(committed, last))
        return last

    def _find_conflict(self, entries: list[Entry]) -> int:
        """The index of the first entry that is not in this log as it is, or 0 if all are."""
        for entry in entries:
            index = entry.index
            if index > self.last_index:
                return index
            found = self.term(index)
            if found != entry.term:
                self._logger.info(
                    f"found conflict at index {index} "
                    f"[existing term: {found or 0}, conflicting term: {entry.term}]"
                )
                return index
        return 0

    def append(self, entries: list[Entry]) -> None:
        """Puts `entries` at their indexes, discarding any existing entries from the first of those indexes
        on.
        """
        first = entries[0].index
        if first == self.last_index + 1:
            self.unstable.extend(entries)
        elif first <= self.offset:
            self._logger.info(f"replace the unstable entries from index {first}")
            self.unstable = list(entries)
            self.offset = self.offset_in_progress = first
        else:
            self._logger.info(f"truncate the unstable entries before index {first}")
            del self.unstable[first - self.offset :]
            self.unstable.extend(entries)
            self.offset_in_progress = min(self.offset_in_progress, first)
        self.last_index, self.last_term = entries[-1].index, entries[-1].term

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """The highest (index', term') with index' <= `index` where a log that ends in `term` could match.

        Terms only grow along a log, so an entry here with a later term cannot be in the other log. An index
        whose term is unknown may match; its term is then 0.
        """
        while index > 0:
            ours = self.term(index)
            if ours is None:
                return index, 0
            if ours <= term:
                return index, ours
            index -= 1
        return 0, 0

    def restore(self, snapshot: Snapshot) -> None:
        self._logger.info(
            f"log [{self}] starts to restore snapshot [index: {snapshot.index}, term: {snapshot.term}]"
        )
        self.committed = self.last_index = snapshot.index
        self.last_term = snapshot.term
        self.offset = self.offset_in_progress = snapshot.index + 1
        self.unstable = []
        self.snapshot = snapshot
        self.snapshot_in_progress = False

    # --- what is to be written ---

    def has_unwritten(self) -> bool:
        return self.offset_in_progress <= self.last_index or (
            self.snapshot is not None and not self.snapshot_in_progress
        )

    def take_unwritten(self) -> tuple[Snapshot | None, list[Entry]]:
        """Returns the snapshot and entries not yet handed to storage, and marks them as being written."""
        snapshot = None if self.snapshot_in_progress else self.snapshot
        self.snapshot_in_progress = self.snapshot is not None
        start = self.offset_in_progress
        if start > self.last_index:
            return snapshot, []
        self.offset_in_progress = self.last_index + 1
        return snapshot, self.unstable[start - self.offset :]

    def stable_to(self, term: int, index: int) -> None:
        """Marks the log up to the entry (term, index) as durable, unless that entry has been replaced
        since.
        """
        if not self.offset <= index <= self.last_index:
            self._logger.info(f"entry at index {index} missing from unstable log; ignoring")
            return
        found = self.unstable[index - self.offset].term
        if found != term:
            self._logger.info(
                f"entry at (index,term)=({index},{term}) mismatched with "
                f"entry at ({index},{found}) in unstable log; ignoring"
            )
            return
        del self.unstable[: index + 1 - self.offset]
        self.offset = index + 1
        self.offset_in_progress = max(self.offset_in_progress, self.offset)

    def stable_snapshot_to(self, index: int) -> None:
        if self.snapshot is not None and self.snapshot.index == index:
            self.snapshot = None
            self.snapshot_in_progress = False

    # --- commit and apply ---

    def commit_to(self, index: int) -> None:
        """Raise the commit index; it never falls."""
        if self.committed < index:
            if self.last_index < index:
                self._logger.fatal(
                    f"tocommit({index}) is out of range [lastIndex({self.last_index})]. "
                    "Was the raft log corrupted, truncated, or lost?"
                )
            self.committed = index

    def appliable_index(self) -> int:
        """Returns the highest log index that may be handed to the state machine now.

        If nothing new may, that is the last index already handed over. This is so while a received snapshot
        is not yet applied, while `max_applying_size` bytes are being applied, and, with synchronous storage,
        until all earlier entries are applied. With asynchronous storage, the apply thread does not wait for
        the write thread, so it gets only entries that are on disk.
        """
        if self.snapshot is not None or self.applying_size >= self.max_applying_size:
            return self.applying
        if self._asynchronous:
            return min(self.committed, self.offset - 1)
        return self.committed if self.applied == self.applying else self.applying

    def take_appliable(self) -> list[Entry]:
        """Returns the next committed entries to apply.

        They count as being applied until the caller reports them done by calling `applied_to`.
        """
        last = self.appliable_index()
        if last <= self.applying:
            return []
        room = self.max_applying_size - self.applying_size
        entries = self.entries(self.applying + 1, last + 1, room)
        self.applying = entries[-1].index
        if self._asynchronous:
            # More may be asked for before these are applied; not if the next one would exceed the quota.
            size = entries_size(entries)
            size = size if self.applying == last else max(size, room)
            self.applying_size += size
            self._sizes_applying.append((self.applying, size))
        return entries

    def applied_to(self, index: int) -> None:
        """Records that the application has applied all entries up to `index`."""
        if self.committed < index or index < self.applied:
            self._logger.fatal(
                f"applied({index}) is out of range [prevApplied({self.applied}), committed({self.committed})]"
            )
        self.applied = index
        self.applying = max(self.applying, index)
        batches = self._sizes_applying
        while batches and batches[0][0] <= index:
            self.applying_size -= batches.popleft()[1]

    def has_unapplied_conf_changes(self) -> bool:
        """Returns whether a committed membership change is not applied yet.

        Reads the log in pages of `max_applying_size` bytes.
        """
        lo, hi = self.applied + 1, self.committed + 1
        while lo < hi:
            page = self.entries(lo, hi, self.max_applying_size)
            if any(entry.type != EntryType.NORMAL for entry in page):
                return True
            lo += len(page)
        return False
