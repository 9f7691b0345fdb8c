"""Attributes each revision that no response accounts for to an indeterminate write, the end of a lease, or
the lock or election service.

An indeterminate write can have created a revision if it was called before that revision was observed, and the
model gives it exactly those changes there. Each write can have created only one revision.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, puts
from gauntlet.checkers.model.compare import same_changes
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Run, once
from gauntlet.checkers.timeline.known import Known, known_store
from gauntlet.checkers.timeline.recipes import RecipeWrites
from porcupine.history import Operation


@dataclass(eq=False, slots=True)
class _Alike:
    """A group of indeterminate writes with identical requests, sorted by call time.

    `earliest` has the first revision that each write can have created. `made` has the revisions assigned so
    far to the first writes of the group.
    """

    call: c.Call
    writes: list[Operation] = field(default_factory=list)
    earliest: list[int] = field(default_factory=list)
    made: list[int] = field(default_factory=list)


class Writers:
    """Attributes the revisions that no response accounts for to indeterminate writes and lease expiries.

    The results are maps by revision. `indeterminate` has the write that created the revision. `expiries` has
    the lease whose end is its only explanation. `unexplained` has the writes that could have created it but
    are all needed for other revisions.
    """

    def __init__(self, run: Run, known: Known, claimed: Container[int]) -> None:
        self._known, store = known, known.store
        self._by_key: dict[bytes, list[_Alike]] = defaultdict(list)
        self._wide: list[_Alike] = []
        self._index([operation for operation in run.history if is_indeterminate_write(operation)])
        recipes = RecipeWrites(run, known)
        # Reports of etcd's robustness tests do not record which lease a key has.
        granted = any(isinstance(operation.call, c.Grant) for operation in run.history)
        self.expiries: dict[int, int] = {}
        candidates: dict[int, list[_Alike]] = {}
        for revision, changes in store.changes.items():
            if revision in claimed or recipes.explain(revision, changes):
                continue
            able = self._able(revision, changes)
            previous = [None if kv else store.get(key, revision - 1) for key, kv in changes]
            leases = {kv.lease if kv else 0 for kv in previous}
            if len(leases) > 1 or 0 in leases or (None in leases and not granted):
                candidates[revision] = able
            elif (lease := leases.pop()) and not able:
                self.expiries[revision] = lease
        self.indeterminate = _matched(candidates)
        self.unexplained = {
            revision: [write for alike in able for write in alike.writes[: _available(alike, revision)]]
            for revision, able in candidates.items()
            if revision not in self.indeterminate
        }

    def _index(self, writes: Sequence[Operation]) -> None:
        by_call: dict[object, _Alike] = {}
        for write in sorted(writes, key=lambda write: write.call_time_ns):
            alike = by_call.setdefault(write.call, _Alike(c.call_of(write)))
            alike.writes.append(write)
            alike.earliest.append(self._known.shown.reached(write.call_time_ns) + 1)
        for alike in by_call.values():
            spans = {*deletes(alike.call), *((put.key, b"") for put in puts(alike.call))}
            if any(end for _, end in spans):
                self._wide.append(alike)
            else:
                for key, _ in spans:
                    self._by_key[key].append(alike)

    def _able(self, revision: int, changes: Sequence[Change]) -> list[_Alike]:
        store, model = self._known.store, self._known.model
        return [
            alike
            for alike in (*self._by_key.get(changes[0].key, ()), *self._wide)
            if alike.earliest[0] <= revision
            and same_changes(store.changes_of(model, alike.call, revision - 1), changes)
        ]


@once
def observed_writes(run: Run) -> frozenset[int]:
    """The IDs of the indeterminate writes that a watch of the whole store shows to have happened."""
    if not (run.watches and any(map(is_indeterminate_write, run.history)) and known_store(run).watched):
        return frozenset()
    known = known_store(run)
    return frozenset(write.id for write in Writers(run, known, known.acknowledged).indeterminate.values())


def is_indeterminate_write(operation: Operation) -> bool:
    """Returns whether the operation is a write that may have created a revision that no response reports.

    That is a write of unknown outcome, or one known only from a server's log, without a revision.
    """
    response = c.answer_of(operation)
    logged = operation.is_ok and getattr(response, "revision", 0) is None
    if not (operation.is_unknown or logged) or isinstance(response, c.Refused):
        return False
    return isinstance(operation.call, c.REQUESTS) and c.writes(operation.call)


def _available(alike: _Alike, revision: int) -> int:
    return bisect_right(alike.earliest, revision)


def _matched(candidates: Mapping[int, Sequence[_Alike]]) -> dict[int, Operation]:
    """Maps as many unexplained revisions as possible to an indeterminate write that may have created each.

    `candidates` has, for each revision, the groups of identical writes that fit it. No write is used twice.
    This is a maximum matching, found by a breadth-first search for augmenting paths.
    """
    visited: dict[_Alike, int] = defaultdict(int)  # what a failed search has visited stays a dead end

    def steps(revision: int) -> Iterator[tuple[_Alike, int]]:
        for alike in candidates[revision]:
            if len(alike.made) < _available(alike, revision):
                yield alike, len(alike.made)
        for alike in candidates[revision]:
            while visited[alike] < _available(alike, revision):
                visited[alike] += 1
                yield alike, visited[alike] - 1

    def augment(start: int) -> bool:
        wanted_by: dict[int, tuple[int, _Alike, int]] = {}  # who takes over the write of a revision
        queue = deque([start])
        while queue:
            revision = queue.popleft()
            for alike, place in steps(revision):
                if place < len(alike.made):
                    wanted_by[alike.made[place]] = revision, alike, place
                    queue.append(alike.made[place])
                    continue
                alike.made.append(revision)
                while revision != start:
                    revision, other, place = wanted_by[revision]
                    other.made[place] = revision
                return True
        return False

    for revision in candidates:
        if augment(revision):
            visited.clear()
    groups = {alike for able in candidates.values() for alike in able}
    return {revision: alike.writes[place] for alike in groups for place, revision in enumerate(alike.made)}
