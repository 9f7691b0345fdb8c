"""Physical compaction: deletes, in small steps, what a compaction has made unreachable.

Rules:
- The compaction itself is immediate (`Store.compact`): from then on older revisions are refused. This job
  only frees the space, so it can be spread over any number of steps.
- The `key` bucket is walked in revision order up to the compaction revision. For each key found, the index
  drops its old revisions, which are then deleted from the bucket. All changes are hashed along the way.
- A job starts only when all reads that began before the compaction have finished, so they lose no data.
- Jobs run in the order in which they were requested; a step of a later job works on the earlier one first.
- `finishedCompactRev` is written when the walk is over. A member that stops before that begins the job again.
- The hash is stored only if the previous compaction had finished when this one was requested: only then does
  it cover every change since.
- Nor is it stored if the previous compaction left keys and this one leaves none: etcd's two ways to hash that
  revision disagree, so either value could raise a false alarm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gauntlet.reference.backend import KEY, META
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.hashing import Hasher
from gauntlet.reference.mvcc.keyindex import key_in

if TYPE_CHECKING:
    from gauntlet.reference.mvcc.store import Store

SCHEDULED = b"scheduledCompactRev"
FINISHED = b"finishedCompactRev"


class CompactionJob:
    """A physical compaction in progress. `done` is true once the space is freed or the store is replaced."""

    def __init__(self, store: Store, compact_revision: int, previous: int, keep_hash: bool) -> None:
        self.revision = compact_revision
        self.done = False
        self.deleted = 0
        self.store = store
        self._start = b""
        self._end = revision.bound_after(compact_revision)
        self._hasher = Hasher(previous, compact_revision)
        self._keep_hash = keep_hash
        self._previous_end = revision.bound_after(previous)
        self._had_keys = self._leaves_keys = False

    def step(self, limit: int = 1000) -> bool:
        """Advances the oldest unfinished compaction by at most `limit` changes; returns whether this job is
        done.
        """
        if not self.done:
            first = self.store.compactions[0]
            first._advance(limit)
            if first.done:
                self.store.compactions.popleft()
        return self.done

    def _advance(self, limit: int) -> None:
        store = self.store
        if not self._start and any(past.compact_revision < self.revision for past in store.held):
            return
        pairs = store.backend.range(KEY, self._start, self._end, limit)
        dropped = set()
        for rev, pair in pairs:
            oldest = store.index.compact(key_in(pair), self.revision)
            if oldest is None or rev < oldest:
                store.backend.delete(KEY, rev)
                dropped.add(rev)
            if not revision.is_tombstone(rev):
                self._had_keys |= rev < self._previous_end
                self._leaves_keys |= rev not in dropped
        self.deleted += len(dropped)
        self._hasher.add(pairs, lambda rev, _: rev not in dropped)
        if pairs:
            self._start = revision.successor(pairs[-1][0])
            store.index.trim_logs(self._start)
        if len(pairs) == limit:
            return
        store.backend.put(META, FINISHED, revision.key_of(self.revision))
        if self._keep_hash and (self._leaves_keys or not self._had_keys):
            store.hashes.store(self._hasher.result())
        self.done = True
