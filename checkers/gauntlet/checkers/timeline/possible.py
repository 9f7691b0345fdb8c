"""All that one key may have been, whichever writes of unknown outcome happened and when.

An answer that shows none of it is wrong for certain. Each write may serve any number of times here, and other
keys are left out of account, so that what is possible here need not be possible at all.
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
"""A revision, and the answered write that took it or what watchers were told of it."""


@dataclass(eq=False, slots=True)
class Write:
    """It may have taken a revision from `first` to `last`, and touches these keys. `logged`: it happened, by
    the log of a server. `overlooked`: it changes a key twice, and is served because of a known bug."""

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
    """`begin`: what the key may have been first; `gaps`: the revisions that such writes can have taken;
    `leases`: may one have ended?"""

    key: bytes
    begin: set[State]
    observations: Sequence[Observation]
    done: Sequence[Done]
    gaps: Sequence[int]
    writes: Sequence[Write]
    leases: bool

    def contradictions(self) -> Iterator[Operation]:
        """Whose answers show what the key cannot have been after all that was shown before."""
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
        """unseen: does nobody show a pair written, or made, here? Then only its version counts."""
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
    """What the key is after that revision."""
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
    """With what either tells."""
    if state is None or seen is None:
        return None
    fields: list[Any] = [b if a is None else a for a, b in zip(state, seen, strict=True)]
    return c.KV(*fields)
