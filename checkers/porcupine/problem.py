"""Prepares one partition of a history for the search, with small integers for operations and states.

Required operations are numbered by the end of their interval. The search keeps a *frontier*: the first number
not yet placed. Everything before it is placed; an operation after it can come next when its interval began no
later than the frontier's ends, because otherwise the frontier returned before it was called. Those operations
form the frontier's *layer*; each has a bit that no other operation of any shared layer has, so what is placed
beyond the frontier is a mask as wide as the greatest concurrency, however long the history is.
"""

from __future__ import annotations

import itertools
from bisect import insort
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from porcupine.history import Operation, Outcome
from porcupine.interned import Interned
from porcupine.model import Model
from porcupine.pool import Pool
from porcupine.tighten import tighten


@dataclass(frozen=True, slots=True)
class Reductions:
    """Switches for the optimizations that prune the search without changing a verdict.

    All are on by default. Tests turn them off one by one.
    """

    no_effect: bool = True
    """Whether a read-only operation that may come next is placed at once, without branching the search."""
    interchangeable: bool = True
    """Whether, among operations with equal call and response, only the one that ends first is tried."""
    pool: bool = True
    """Whether indeterminate operations are counted in groups, and tried last and only where they matter."""
    tighten: bool = True
    """Whether the operations' time intervals are narrowed before the search (`porcupine.tighten`)."""
    tokens: bool = True
    """Whether the search skips orders that no read can tell apart, or that a read rules out.

    The rules are in `porcupine.tokens`.
    """
    cut_after: int | None = 1 << 16
    """How many visited configurations the search remembers before it frees memory; None for no limit.

    Beyond that, it finishes and forgets those before the next moment at which no operation is pending.
    """

    window: int = 32
    """How far the linearizability search backtracks for another order, before it assumes that an
    indeterminate operation took effect.

    It is counted in operations that certainly happened, back from the furthest point reached, and is at least
    1.
    """

    @property
    def as_recorded(self) -> bool:
        """Whether a short history may be checked by the fast path, `porcupine.quick`. That requires the
        search optimizations that the fast path assumes to be switched on.
        """
        return self.no_effect and self.pool and self.tighten


ALL = Reductions()

Entry = tuple[int, int, int, bool]
"""An operation that the linearizability search may put next in its order.

The fields are its index, its bit in the mask of operations already ordered, a number that it shares with
equivalent operations, and whether it is read-only.
"""

_BY_CALL = attrgetter("call_time_ns")
_BY_RETURN = attrgetter("return_time_ns")


class Problem:
    """One independent part of a history, such as one key, prepared for the linearizability search.

    Its operations are numbered, each with its time interval. `required[i]` are those that every linearization
    must contain, and `pool.operations[j]` the indeterminate ones, which it may leave out.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        model: Model[Any],
        reductions: Reductions,
        memory: int | None = None,
    ) -> None:
        self.model = model
        self.reductions = reductions
        self.contradiction: tuple[Operation, ...] = ()
        if reductions.tighten:
            optional, calls = self._narrowed(operations)
        else:
            optional, calls = self._as_recorded(operations)
        self.blocked = self._blocked() if reductions.tighten else -1
        self.interned = Interned(model, memory=memory)
        self._reads: dict[int, bool] = {}  # by kind: it never changes any state
        self.hinted = type(model).hint is not Model.hint or type(model).sequence is not Model.sequence
        self.hint = [model.hint(operation) for operation in self.required] if self.hinted else []
        self.before = self._order_of_effects() if self.hinted and reductions.tighten else []
        self.bit = [0] * len(self.required)
        self.width = 0
        self.layers: list[tuple[Entry, ...]] = []
        self._free: list[int] = []
        self._pending: list[Entry] = []
        self._by_call = sorted(range(len(self.low)), key=self.low.__getitem__)
        self._arrived = 0
        self.pool = Pool(optional, calls, model, self.interned, reductions.pool)

    def _as_recorded(self, operations: Sequence[Operation]) -> tuple[list[Operation], list[float]]:
        ordered = sorted(operations, key=_BY_CALL)
        ok, unknown = Outcome.OK, Outcome.UNKNOWN
        self.required = [operation for operation in ordered if operation.outcome is ok]
        self.required.sort(key=_BY_RETURN)
        self.low: list[float] = [operation.call_time_ns for operation in self.required]
        self.high: list[float] = list(map(_BY_RETURN, self.required))
        optional = [operation for operation in ordered if operation.outcome is unknown]
        return optional, [operation.call_time_ns for operation in optional]

    def _narrowed(self, operations: Sequence[Operation]) -> tuple[list[Operation], list[float]]:
        candidates = [operation for operation in operations if operation.outcome is not Outcome.FAILED]
        intervals = tighten(candidates, self.model)
        low, high, needed, dropped = intervals.low, intervals.high, intervals.required, intervals.dropped
        order = [index for index, required in enumerate(needed) if required]
        order.sort(key=lambda index: (high[index], low[index]))
        self.required = [candidates[index] for index in order]
        self.low = [low[index] for index in order]
        self.high = [high[index] for index in order]
        self.contradiction = tuple(candidates[index] for index in intervals.contradiction)
        optional = [index for index, required in enumerate(needed) if not required and not dropped[index]]
        optional.sort(key=low.__getitem__)
        return [candidates[index] for index in optional], [low[index] for index in optional]

    def _blocked(self) -> int:
        """Returns the index of the first required operation that cannot be placed, or -1 if none is known.

        Such an operation has an empty interval, or is the last of a known contradiction.
        """
        culprits = [
            index for index, (low, high) in enumerate(zip(self.low, self.high, strict=True)) if low > high
        ]
        if self.contradiction:
            last = self.contradiction[-1]
            culprits += [index for index, operation in enumerate(self.required) if operation is last]
        return min(culprits, default=-1)

    def _order_of_effects(self) -> list[int]:
        """Returns the order in which the tested system says that operations took effect, to guide the search.

        Item i is the index of the operation whose sequence number precedes that of operation i in `required`,
        or -1. The list is empty if the system reports no sequence numbers.
        """
        places = [(self.model.sequence(operation), index) for index, operation in enumerate(self.required)]
        numbered = sorted((place, index) for place, index in places if place is not None)
        if not numbered:
            return []
        before = [-1] * len(self.required)
        for (place, index), (next_place, next_index) in itertools.pairwise(numbered):
            if place < next_place:
                before[next_index] = index
        return before

    def layer(self, frontier: int) -> tuple[Entry, ...]:
        """Returns the operations that the linearizability search may put next in its order, sorted by index.

        `frontier` is the index of the first operation not yet ordered. The candidates are that one and the
        later ones that began before it ended. Each such list (a layer) is built when the search first needs
        it. An operation gets a bit, for the mask of those already ordered, when it first enters a layer. Bits
        are reused, but differ within a layer.
        """
        layers, pending, free = self.layers, self._pending, self._free
        low, by_call, arrived, no_effect = self.low, self._by_call, self._arrived, self.reductions.no_effect
        count = len(by_call)
        for number in range(len(layers), frontier + 1):
            if pending and pending[0][0] < number:
                free.append(pending[0][1])
                del pending[0]
            end = self.high[number]
            while arrived < count and low[by_call[arrived]] <= end:
                index = by_call[arrived]
                arrived += 1
                if index < number:
                    continue  # an empty interval: it can never be placed
                if free:
                    bit = free.pop()
                else:
                    bit = 1 << self.width
                    self.width += 1
                self.bit[index] = bit
                kind = self.interned.kind_of(self.required[index])
                quiet = self._reads.get(kind)
                if quiet is None:
                    quiet = self._reads[kind] = no_effect and self.model.is_read(self.required[index])
                insort(pending, (index, bit, kind, quiet))
            layers.append(tuple(pending))
        self._arrived = arrived
        return layers[frontier]

    def optional_before(self, frontier: int) -> list[Operation]:
        """Returns the indeterminate operations that may have taken effect before a given completed operation.

        `frontier` is that operation's index in `required`. They are those that were called by the time it
        ends.
        """
        end = self.high[frontier]
        return [operation for operation in self.pool.operations if operation.call_time_ns <= end]
