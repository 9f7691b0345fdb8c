"""Prunes the linearizability search for models whose state is the last value written (`LastWriter`).

A token identifies a written value. There are two rules:

1. *A token that is still needed is not overwritten.* If a required operation reads the token of the current
   state and no remaining operation can write that token again, only its readers may come next. A reader that
   also overwrites the token must be the last of them.
2. *Writes that nobody reads are placed together.* An unconditional write, of a token that no operation still
   has to read, can be placed just before any other unconditional write, where nobody sees it. So all such
   writes that may come next are placed together, and only one of them is tried as the last. An operation
   whose response depends on the state in a way that no token names (a failed compare-and-swap) could observe
   the difference. The rule is skipped if such an operation can come before the write has certainly been
   overwritten.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any

from porcupine.intervals import NEVER
from porcupine.model import ANYTHING, NOTHING, LastWriter

if TYPE_CHECKING:
    from porcupine.problem import Problem

Branch = tuple[int, int]


class Tokens:
    __slots__ = (
        "_bit",
        "_first_vague",
        "_high",
        "_low",
        "_model",
        "_needed",
        "_overwritten",
        "_pooled",
        "_readers",
        "_states",
        "_token_of",
        "_vague",
        "_writers",
        "reads",
        "writes",
    )

    @staticmethod
    def of(problem: Problem) -> Tokens | None:
        """Returns a helper that prunes the linearizability search by tracking which written values must still
        be read, or None if that does not apply.

        It needs a model whose state is the last value written (`LastWriter`), and the search optimizations
        `tokens` and `tighten` must both be on.
        """
        if (
            not problem.reductions.tokens
            or not problem.reductions.tighten
            or not isinstance(problem.model, LastWriter)
        ):
            return None
        return Tokens(problem, problem.model)

    def __init__(self, problem: Problem, model: LastWriter[Any]) -> None:
        self._model = model
        self._bit = problem.bit
        self._states = problem.interned.states
        self._token_of: dict[int, Hashable] = {}
        self.reads = [model.reads(operation) for operation in problem.required]
        self.writes = [model.writes(operation) for operation in problem.required]
        self._readers: dict[Hashable, list[int]] = {}
        self._writers: dict[Hashable, list[int]] = {}
        for index, token in enumerate(self.reads):
            if token is not NOTHING:
                self._readers.setdefault(token, []).append(index)
        for index, token in enumerate(self.writes):
            if token is not NOTHING:
                self._writers.setdefault(token, []).append(index)
        self._pooled = {model.writes(operation) for operation in problem.pool.operations}
        self._needed = {model.reads(operation) for operation in problem.pool.operations}
        # Rule 2: when each write has certainly been overwritten, and which vague operations are left by then.
        self._vague = self._readers.get(ANYTHING, [])
        low, high = self._low, self._high = problem.low, problem.high
        self._first_vague = [NEVER] * (len(self._vague) + 1)
        for position in range(len(self._vague) - 1, -1, -1):
            first = low[self._vague[position]]
            self._first_vague[position] = min(first, self._first_vague[position + 1])
        self._overwritten: list[float] = []
        if self._vague and ANYTHING not in self._needed:
            self._overwritten = self._when_overwritten(low, high)

    def _when_overwritten(self, low: list[float], high: list[float]) -> list[float]:
        certain = sorted(
            (low[index], high[index]) for index, token in enumerate(self.writes) if token is not NOTHING
        )
        calls = [start for start, _ in certain]
        ends = [end for _, end in certain] + [NEVER]
        for position in range(len(certain) - 1, -1, -1):
            ends[position] = min(ends[position], ends[position + 1])
        return [ends[bisect_right(calls, end)] for end in high]

    def prune(
        self, frontier: int, mask: int, state: int, branches: list[Branch]
    ) -> tuple[list[Branch], tuple[int, ...]]:
        """Narrows down the possible next steps (`branches`) of the linearizability search.

        Returns those worth trying, and the indices of the writes that nobody reads, which are placed together
        with the next unconditional write. All operations before index `frontier` are already placed in the
        order, `mask` has a bit for each later one that is, and `state` is the model's state after them.
        """
        token = self._token(state)
        left = self.still_needed(state, frontier, mask)
        if left >= 0:
            # With several readers left none of them may overwrite what the others need.
            return [each for each in branches if each[0] == left or self._token(each[1]) == token], ()
        if len(branches) == 1 or ANYTHING in self._needed:
            return branches, ()
        along = [index for index, _ in branches if self._unseen(index, frontier, mask)]
        if not along:
            return branches, ()
        first = along[0]
        others = set(along[1:])
        return [branch for branch in branches if branch[0] == first or branch[0] not in others], tuple(along)

    def _token(self, state: int) -> Hashable:
        if state not in self._token_of:
            self._token_of[state] = self._model.token(self._states[state])
        return self._token_of[state]

    def is_plain(self, index: int) -> bool:
        """Returns whether the operation at `index` is an unconditional write: valid in every state."""
        return self.reads[index] is NOTHING and self.writes[index] is not NOTHING

    def still_needed(self, state: int, frontier: int, mask: int) -> int:
        """Returns the index of the operation that must still read the current value before it is overwritten.

        The linearizability search uses this to avoid overwriting a value that no remaining write can restore.
        Returns -1 if the value may be overwritten, and the number of required operations (an index of none)
        if several readers remain.

        `state` is the model's state. All operations before index `frontier` are already placed in the order,
        and `mask` has a bit for each later one that is.
        """
        token = self._token(state)
        readers = self._readers.get(token)
        if readers is None or readers[-1] < frontier or token in self._pooled:
            return -1
        writers = self._writers.get(token)
        if writers is not None and self._open(writers, frontier, mask, 1):
            return -1
        found = self._open(readers, frontier, mask, 2)
        if not found:
            return -1
        return found[0] if len(found) == 1 else len(self.reads)

    def _open(self, indices: list[int], frontier: int, mask: int, most: int) -> list[int]:
        """Returns up to `most` of `indices` whose operations are not placed in the linearization yet.

        All operations before index `frontier` are placed, and `mask` has a bit for each later one that is.
        """
        found: list[int] = []
        bit, low, end = self._bit, self._low, self._high[frontier]
        for position in range(len(indices) - 1, -1, -1):
            index = indices[position]
            if index < frontier or len(found) == most:
                break
            if low[index] > end or not mask & bit[index]:  # outside the layer its bit may be another's
                found.append(index)
        return found

    def _unseen(self, index: int, frontier: int, mask: int) -> bool:
        token = self.writes[index]
        if not self.is_plain(index) or token in self._needed:
            return False
        readers = self._readers.get(token)
        if readers is not None and self._open(readers, frontier, mask, 1):
            return False
        if not self._vague:
            return True
        position = bisect_left(self._vague, frontier)
        return self._first_vague[position] > self._overwritten[index]
