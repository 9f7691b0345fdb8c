"""Computes every state that one key may have had, whichever writes of unknown outcome happened and when.

A response that shows none of those states is certainly wrong. The computation overestimates: each write may
apply any number of times, and other keys are ignored.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import as_answered, deletes, each_of, puts, within
from gauntlet.checkers.model.compare import agrees
from gauntlet.checkers.model.specification import written
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.timeline.observations import UNTOLD, Observation
from porcupine.history import Operation

MOST: Final = 300  # pairs that a key may be, until it may be anything

State = c.KV | None  # None: absent
Done = tuple[int, Operation | Sequence[Change]]
"""A known write: its revision, and either the acknowledged operation that created the revision or the changes
that watchers received for it.
"""


@dataclass(eq=False, slots=True)
class Write:
    """A write whose revision is not known. It may have created any revision from `first` to `last`, and
    touches `keys`.

    `logged` is its operation if a server's log shows that it happened. `overlooked` means that it changes a
    key twice and is accepted only because of a known bug.
    """

    call: Any
    first: int
    last: int
    keys: frozenset[bytes]
    logged: Operation | None = None
    overlooked: bool = False

    def may_take(self, revision: int) -> bool:
        return self.first <= revision <= self.last


@dataclass(slots=True)
class Possible:
    """Tracks the states that one key may have had under indeterminate writes, to find responses that fit none
    of them.

    `begin` has the key's possible initial states. `gaps` are the revisions that the indeterminate `writes`
    may have created. `leases` is whether a lease may have ended.
    """

    key: bytes
    begin: set[State]
    observations: Sequence[Observation]
    done: Sequence[Done]
    gaps: Sequence[int]
    writes: Sequence[Write]
    leases: bool

    def contradictions(self) -> Iterator[Operation]:
        """Yields the operations whose responses show the key in a state that is impossible given all earlier
        observations.
        """
        told = [observation.kv for observation in self.observations if observation.kv is not None]
        mods, creates = {kv.mod_revision for kv in told}, {kv.create_revision for kv in told}
        events: list[tuple[int, int, Any]] = [(revision, 0, what) for revision, what in self.done]
        if self.leases or self.writes:
            events += [(gap, 0, None) for gap in self.gaps]
        events += [(observation.revision, 1, observation) for observation in self.observations]
        states = self.begin
        for revision, looks, what in sorted(events, key=lambda event: event[:2]):
            if looks:
                found = {merged(state, what.kv) for state in states if _agree(state, what.kv)}
                if not found:
                    yield what.operation
                states = found or {what.kv}
            elif what is not None:
                states = {after(self.key, state, revision, what) for state in states}
            else:
                unseen = revision not in mods, revision not in creates
                states = states | {
                    new for state in states for new in self._after_gap(state, revision, unseen)
                }
                if len(states) > MOST:
                    states = anything(self.key)

    def _after_gap(self, state: State, gap: int, unseen: tuple[bool, bool]) -> Iterator[State]:
        """Yields the states that the key may have after the revision `gap`, whose cause is not known.

        An indeterminate write or the end of a lease may have created that revision, and so changed the key
        from `state`. Tracking every such outcome keeps a correct response from being reported as impossible.

        `unseen` is (no response showed the key with `gap` as its mod_revision, none showed it with `gap` as
        its create_revision). Details that no response showed are blanked, because only the version matters
        then.
        """
        if self.leases and state is not None and state.lease != 0:
            yield None
        for write in self.writes:
            if not write.may_take(gap):
                continue
            if deleted := any(within(self.key, *span) for span in deletes(write.call)):
                yield None
            befores = (state, None) if deleted and write.overlooked else (state,)
            for put, before in product(puts(write.call), befores):
                if put.key == self.key:
                    new = written(before, put, gap)
                    create = 0 if before is None and unseen[1] else new.create_revision
                    new = new._replace(create_revision=create, lease=None)
                    yield new._replace(value=None, mod_revision=0) if unseen[0] else new


def anything(key: bytes) -> set[State]:
    return {None, c.KV(key, *UNTOLD)}


def after(key: bytes, state: State, revision: int, what: Operation | Sequence[Change]) -> State:
    """Returns the key's pair (None if deleted) after `what`, an acknowledged write or a list of changes, is
    applied to `state` at `revision`.
    """
    if not isinstance(what, Operation):
        return next(change.kv for change in reversed(what) if change.key == key)
    for each in each_of(as_answered(what.call, what.response)):
        if isinstance(each, c.Delete) and within(key, each.key, each.end):
            state = None
        elif isinstance(each, c.Put) and each.key == key:
            state = written(state, each, revision)
    return state


def _agree(state: State, seen: State) -> bool:
    return state is seen is None or (state is not None and seen is not None and agrees(state, seen))


def merged(state: State, seen: State) -> State:
    """Combines two partial views of a key-value pair, taking each field from whichever has it. Returns None
    if either is None (absent).
    """
    if state is None or seen is None:
        return None
    fields: list[Any] = [b if a is None else a for a, b in zip(state, seen, strict=True)]
    return c.KV(*fields)
