"""A fast linearizability search for short histories. It skips preprocessing, which mostly costs more than
their search.

It keeps the rules of `porcupine.search` that need no preparation: place read-only operations without
branching, stop when all are placed, never revisit a configuration, and use an operation of unknown outcome
only where that makes a difference.

Operations that must be placed are numbered by their calls; a configuration is (what is placed, state, unknown
operations used). What may come next is found in one pass over the operations that are not placed, in the
order of their calls: it ends at the first that was called after another of them had returned. On the way
every operation that changes nothing is placed.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, repeat
from operator import attrgetter
from typing import Any

from porcupine.history import Operation, Outcome
from porcupine.interned import REJECTED, Interned
from porcupine.intervals import NEVER
from porcupine.model import Model
from porcupine.models import CasRegister, Register
from porcupine.pool import Pool
from porcupine.search_result import BYTES_PER_CONFIGURATION, STUCK_KEPT, DeadEnd, SearchResult, Stats, Verdict

OPERATIONS = 400
CONFIGURATIONS = 256
QUIET = REJECTED - 1  # a step that leaves every state as it is

_BITS = [1 << position for position in range(OPERATIONS + 1)]
_BY_CALL, _BY_RETURN = attrgetter("call_time_ns"), attrgetter("return_time_ns")
_OK, _UNKNOWN = Outcome.OK, Outcome.UNKNOWN
_FEW_KINDS = (Register, CasRegister)  # their tests repeat a few values, so equal operations share their steps

Order = tuple[int, "Order"] | None
"""The operations linearized so far, as a linked list: (the last one, the order before it), or None.

A required operation appears as its number, and the indeterminate `pool.operations[j]` as -1 - j.
"""
Branch = tuple[float, int, int]
"""A step that the search can try: (rank, operation or group of indeterminate operations, next state).

The lowest rank is tried first. Branches are popped from the end of their list.
"""
Frame = tuple[int, int, int, Order, int, list[int], float, list[Branch], bool]
"""An entry of the search's backtracking stack.

Its fields are: the first operation not yet examined, the mask of placed operations, the mask of indeterminate
operations used, the order so far, the state, the operations that may come next, their earliest return time,
the untried branches, and whether branches for indeterminate operations are still to be added.
"""


def quick(
    operations: Sequence[Operation], model: Model[Any], most: int = CONFIGURATIONS, memory: int | None = None
) -> SearchResult:
    """Searches for a linearization of a short history, of up to `OPERATIONS` operations, without
    preprocessing.

    The verdict is unknown if that takes more than `most` configurations (points of the search). `memory`
    limits the bytes that the model's states may take.
    """
    return _Quick(operations, model, memory).run(most)


class _Quick:
    def __init__(self, operations: Sequence[Operation], model: Model[Any], memory: int | None) -> None:
        ordered = sorted(operations, key=_BY_CALL)
        self.model = model
        self.required = [operation for operation in ordered if operation.outcome is _OK]
        self.interned = Interned(model, memory=memory)
        if type(model) in _FEW_KINDS:
            self.kinds = list(map(self.interned.kind_of, self.required))
        else:
            self.interned.kinds += self.required  # each its own kind: most are met only once
            self.kinds = list(range(len(self.required)))
        unknown = [operation for operation in ordered if operation.outcome is _UNKNOWN]
        self.pool = Pool(unknown, map(_BY_CALL, unknown), model, self.interned)
        self.remembered = self.width = 0
        self.best_ends: list[tuple[int, list[int]]] = []

    def run(self, most: int) -> SearchResult:
        required, interned, model, pool, bits = self.required, self.interned, self.model, self.pool, _BITS
        calls: list[float] = list(map(_BY_CALL, required))
        kinds, count = self.kinds, len(required)
        ends: list[float] = list(map(_BY_RETURN, required))
        rank = self._ranks(ends)
        rows, pooled = interned.rows, bool(pool.groups)
        stack: list[Frame] = []
        seen: dict[tuple[int, int], tuple[int, ...]] = {}
        arrived = placed = used = state = visited = 0
        pending: list[int] = []
        number = -1  # what was placed last
        order: Order = None
        best, best_order, best_ends = -NEVER, order, self.best_ends
        while True:
            visited += 1
            row = rows.get(state)
            if row is None:
                row = interned.row(state)
            first, waiting, pending = NEVER, pending, []
            branches: list[Branch] = []
            for position in chain(waiting, range(arrived, count)):
                if position == number:
                    continue
                if calls[position] > first:
                    arrived = position
                    break
                step = row.get(kinds[position])
                if step is None:
                    step = interned.ask(row, state, kinds[position])
                    if step != REJECTED and model.is_read(required[position]):
                        if step != state:
                            raise interned.no_read(kinds[position])
                        step = row[kinds[position]] = QUIET
                if step == QUIET:
                    placed |= bits[position]
                    order = (position, order)
                    continue
                pending.append(position)
                if ends[position] < first:
                    first = ends[position]
                if step != REJECTED:
                    if isinstance(step, int):
                        branches.append((rank[position], position, step))
                    else:
                        branches += zip(repeat(rank[position]), repeat(position), step)
            else:
                arrived = count
            if not pending:
                return self._finish(Verdict.VALID, visited, order)
            if first >= best:
                if first > best:
                    best, best_order = first, order
                    best_ends.clear()
                if len(best_ends) < STUCK_KEPT:
                    best_ends.append((state, pending))
            if visited >= most:
                return self._finish(Verdict.UNKNOWN, visited, best_order)
            if len(pending) == 1 == len(branches) and pool.ignored(kinds[pending[0]]):
                _, number, state = branches[0]  # there is nothing else to try
                placed |= bits[number]
                order = (number, order)
                continue
            # Given up when the same was met before, or what used less.
            key = placed, state
            known = seen.get(key, ())
            for entry in known:
                if entry & used == entry:
                    break
            else:
                seen[key] = (*known, used)
                self.remembered += 1
                if len(pending) > self.width:
                    self.width = len(pending)
                if len(branches) > 1:
                    branches.sort(reverse=True)
                if branches or pooled:
                    stack.append((arrived, placed, used, order, state, pending, first, branches, pooled))
            while True:
                if not stack:
                    return self._finish(Verdict.INVALID, visited, best_order)
                arrived, placed, used, order, state, pending, first, branches, unknown_left = stack[-1]
                if branches:
                    break
                stack.pop()
                if unknown_left:
                    worth = pool.branches(state, used, list(map(kinds.__getitem__, pending)), first)
                    if worth:
                        branches = [(0, branch, after) for branch, after in reversed(worth)]
                        stack.append((arrived, placed, used, order, state, pending, first, branches, False))
                        break
            _, number, state = branches.pop()
            if number < 0:
                number, used = pool.use(number, used)
                number = -1 - number
            else:
                placed |= bits[number]
            order = (number, order)

    def _ranks(self, ends: list[float]) -> list[float]:
        """Returns a priority for each operation that must be linearized: the search tries the lowest first.

        It is the model's hint at the operation's position, or its return time (`ends`) if the model gives no
        hints.
        """
        model = type(self.model)
        if model.hint is Model.hint and model.sequence is Model.sequence:
            return ends
        hints = [self.model.hint(operation) for operation in self.required]
        return [-1 if hint is None else hint for hint in hints]

    def _finish(self, verdict: Verdict, visited: int, order: Order) -> SearchResult:
        required, unknown, states = self.required, self.pool.operations, self.interned.states
        size = (self.remembered + len(states)) * BYTES_PER_CONFIGURATION + self.interned.footprint.bytes
        count = len(required) + len(unknown)
        stats = Stats(visited, self.interned.steps, self.remembered, self.width, count, size)
        placed = []
        while order is not None:
            number, order = order
            placed.append(required[number] if number >= 0 else unknown[-1 - number])
        placed.reverse()
        found = SearchResult(verdict, placed, stats)
        if verdict is Verdict.INVALID:
            by_return = _BY_RETURN
            for state, pending in self.best_ends:
                operations = sorted((required[position] for position in pending), key=by_return)
                found.dead_ends.append(DeadEnd(states[state], tuple(operations)))
            found.frontier = found.dead_ends[0].pending[0]
        return found
