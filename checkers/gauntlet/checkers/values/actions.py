"""The input of the linearizability search: what each operation wrote, and which values it requires."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final, NamedTuple

from porcupine import Operation


class Special(Enum):
    """Placeholders for a key's value when it is not a known byte string, such as for an absent key."""

    ABSENT = "the key does not exist"
    PRESENT = "the key exists, and a read did not return its value"
    UNNAMED = "the key has a value that no read returns and no comparison names"
    INHERITED = "the key is as it was before the history, and the search has not yet chosen how"

    __hash__ = object.__hash__  # `Enum` hashes in Python, and states are hashed at every step


ABSENT: Final = Special.ABSENT
PRESENT: Final = Special.PRESENT
UNNAMED: Final = Special.UNNAMED
INHERITED: Final = Special.INHERITED

Value = bytes | Special


class Condition(NamedTuple):
    """A comparison of a key's value with `operand`, which must have the result `expected`.

    `relation` is one of etcd's comparison operators. As in etcd, "!=", "<" and ">" never hold for a key that
    is absent.
    """

    key: bytes
    relation: str
    operand: Value
    expected: bool = True

    def accepts(self, value: Value) -> bool:
        """Returns whether a key with this value can satisfy the condition."""
        if value is INHERITED:
            return self.operand is INHERITED
        if self.relation == "=":
            holds = value == self.operand
        elif value is ABSENT:
            holds = False
        elif self.relation == "!=":
            holds = value != self.operand
        elif isinstance(value, bytes) and isinstance(self.operand, bytes):
            holds = value < self.operand if self.relation == "<" else value > self.operand
        else:
            return True
        return holds == self.expected


Clause = tuple[Condition, ...]
"""A disjunction of conditions on keys' values: at least one of them must hold."""


def condition_of(key: bytes, observed: Value) -> Condition:
    """Returns the condition that `key` must satisfy for a read to return `observed`."""
    return Condition(key, "=", ABSENT, False) if observed is PRESENT else Condition(key, "=", observed)


class Gap(NamedTuple):
    """A range read's observation that the keys in [`start`, `end`) were absent, except the `exceptions`.

    An `end` of None means that there is no upper bound.
    """

    start: bytes
    end: bytes | None
    exceptions: frozenset[bytes]


@dataclass(slots=True, eq=False)
class Action:
    """One atomic step in the search for a linearization: what it requires of the store, and what it `writes`.

    Before it, the store has the values in `reads`, satisfies the comparisons in `clauses`, and lacks the keys
    in `gaps`.

    It happened between `called` and `returned`, in ns. Without `returned` it is *optional*: it happened at
    any time after `called`, or never. An action without an `operation` is one that no client asked for, such
    as a lease's expiry.
    """

    operation: Operation | None
    called: int
    returned: int | None
    reads: dict[bytes, Value] = field(default_factory=dict)
    writes: dict[bytes, Value] = field(default_factory=dict)
    clauses: tuple[Clause, ...] = ()
    gaps: tuple[Gap, ...] = ()

    @property
    def observes(self) -> bool:
        """Whether the action depends on the store's state: it reads or compares a key, or finds keys
        absent.
        """
        return bool(self.reads or self.clauses or self.gaps)

    def precedes(self, other: Action) -> bool:
        """Returns whether this action returned before `other` was called."""
        return self.returned is not None and self.returned < other.called

    def touched(self) -> list[bytes]:
        """Returns the keys that the action reads, compares or writes, each once."""
        if not (self.clauses or self.writes):
            return list(self.reads)
        compared = {condition.key: None for clause in self.clauses for condition in clause}
        return list({**self.reads, **compared, **self.writes})

    def conditions(self) -> Iterator[Condition]:
        """Yields every comparison of a key's value in this action: one for each read, then those of its
        clauses.

        A clause is a group of comparisons, as from a txn, of which at least one must hold.
        """
        for key, observed in self.reads.items():
            yield condition_of(key, observed)
        for clause in self.clauses:
            yield from clause

    def on(self, keys: Iterable[bytes]) -> Action:
        """Returns a copy of the action that is restricted to `keys`.

        The copy keeps the reads and writes of these keys, and the clauses that mention no other key.
        """
        kept = dict.fromkeys(keys)
        return Action(
            self.operation,
            self.called,
            self.returned,
            {key: self.reads[key] for key in kept if key in self.reads},
            {key: self.writes[key] for key in kept if key in self.writes},
            tuple(clause for clause in self.clauses if all(condition.key in kept for condition in clause)),
        )


class Part(NamedTuple):
    """A part of a history that is searched for a linearization by itself: its actions and the keys that they
    touch.
    """

    keys: Sequence[bytes]
    actions: Sequence[Action]


def by_key(actions: Iterable[Action]) -> dict[bytes, list[Action]]:
    """Indexes actions (steps of the linearizability search) by each key that they read, compare or write.

    Each list keeps the order of `actions`. An action with several keys appears, whole, under each.
    """
    found = defaultdict(list)
    for action in actions:
        for key in action.touched():
            found[key].append(action)
    return found
