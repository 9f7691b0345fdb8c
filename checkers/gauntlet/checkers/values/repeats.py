"""Shrinks a history for the linearizability search, by dropping reads that only repeat an earlier one.

It also turns each list (a range read) into reads of the single keys that the list shows to be absent.

A key is *settled* by a read that began after every write of it so far, and every read of another value, had
returned. It stays settled until the next write of it is called. A read that returns the same meanwhile can be
placed right behind the one that settled it, so the search does not need it. Without this, each list would
cost as much as all keys that its range ever held, and would link them all.

To drop a read is always sound. It never hides a contradiction within one key.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Final

from gauntlet.checkers.values.actions import ABSENT, INHERITED, PRESENT, Action, Value, condition_of
from gauntlet.checkers.values.scope import Scope, between

_LONG_AGO: Final = float("-inf")


@dataclass(slots=True)
class _Key:
    """The state of one key during the sweep that drops redundant reads.

    `value` is what the last retained read observed, and `read_at` is when that read returned. A read that is
    called after `busy_until` settles the key, so that further reads of the same value can be dropped.
    """

    value: Value
    is_settled: bool
    read_at: float = _LONG_AGO
    busy_until: float = _LONG_AGO


def drop_repeats(actions: Sequence[Action], scope: Scope) -> None:
    """Removes redundant reads from `actions` in place, so that the linearizability search has less to order.

    A read is redundant if an earlier one saw the same value, and nothing can have changed the key since. A
    key range that a read found empty is first turned into reads of single absent keys. `scope` lists the
    keys, and says whether the store began empty.
    """
    sweep = _Sweep(actions, scope)
    changes = sorted((action for action in actions if action.writes or action.clauses), key=_CALLED)
    begun = 0
    for returned, _, action in sorted(
        (action.returned, number, action)
        for number, action in enumerate(actions)
        if action.returned is not None and action.observes
    ):
        while begun < len(changes) and changes[begun].called <= returned:
            sweep.begin(changes[begun])
            begun += 1
        sweep.finish(action, returned)


_CALLED: Final = attrgetter("called")


class _Sweep:
    """A pass over a history that drops reads which only repeat an earlier one, to speed up the
    linearizability search. It is fed the start of each write and the end of each read, in time order.
    """

    def __init__(self, actions: Sequence[Action], scope: Scope) -> None:
        first = ABSENT if scope.began_empty else INHERITED
        self._keys = {key: _Key(first, scope.began_empty) for key in scope.keys}
        self._may_exist = [] if scope.began_empty else list(scope.keys)  # all but those settled as absent
        # A read of what an optional action wrote shows that its other keys have changed too.
        self._written_with: dict[tuple[bytes, Value], list[Action]] = defaultdict(list)
        self._suspected_at: dict[Action, int] = {}
        for action in actions:
            if action.returned is None and len(action.touched()) > 1:
                for write in action.writes.items():
                    self._written_with[write].append(action)

    def begin(self, action: Action) -> None:
        until = action.called if action.returned is None else action.returned
        for key in (*action.writes, *(condition.key for clause in action.clauses for condition in clause)):
            self._unsettle(key, until)

    def finish(self, action: Action, returned: int) -> None:
        reads = action.reads
        for start, end, exceptions in action.gaps:
            for key in between(self._may_exist, start, end):
                if key not in exceptions and reads.setdefault(key, ABSENT) is not ABSENT:
                    action.clauses += ((condition_of(key, ABSENT),),)
        for key, observed in reads.items() if self._written_with else ():
            if observed is not ABSENT or self._keys[key].value is not ABSENT:
                for writer in self._written_with.pop((key, observed), ()):
                    self._suspect(writer, returned)
        action.gaps = ()
        action.reads = {
            key: value for key, value in reads.items() if self._is_new(key, value, action, returned)
        }

    def _suspect(self, writer: Action, moment: int) -> None:
        """Records that the indeterminate action `writer` may have changed its keys by the time `moment`."""
        if self._suspected_at.get(writer) != moment:
            self._suspected_at[writer] = moment
            for key in writer.touched():
                self._unsettle(key, moment)

    def _is_new(self, key: bytes, observed: Value, action: Action, returned: int) -> bool:
        state = self._keys[key]
        is_same = observed == state.value or (observed is PRESENT and isinstance(state.value, bytes))
        if state.is_settled and is_same:
            return False
        self._unsettle(key, _LONG_AGO if is_same else state.read_at)
        state.value, state.read_at = observed, returned
        state.is_settled = action.called > state.busy_until
        if state.is_settled and observed is ABSENT:
            del self._may_exist[bisect_left(self._may_exist, key)]
        return True

    def _unsettle(self, key: bytes, until: float) -> None:
        state = self._keys[key]
        if state.is_settled and state.value is ABSENT:
            insort(self._may_exist, key)
        state.is_settled, state.busy_until = False, max(state.busy_until, until)
