"""Finds a linearization for a part of a history with many keys, without searching all keys at once.

Concurrent writes of n keys have 2^n interleavings, and few of them matter. So each key gets an order of its
own, and those are merged. Where they conflict, only the keys in the conflict are searched together, and the
orders are merged again. That ends with an order of the whole part, which porcupine-py verifies, or with some
keys that have none.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from gauntlet.checkers.values.actions import ABSENT, PRESENT, Action, Part, Value, by_key, condition_of
from gauntlet.checkers.values.orders import Searcher
from porcupine import Verdict

FEW_ACTIONS: Final = 10  # a part of no more is searched at once
MOST_ROUNDS: Final = 8

Keys = tuple[bytes, ...]
Predecessors = Mapping[Action, Sequence[tuple[Action, bytes]]]
"""Maps each action to the actions that precede it in the linearization of some key, each paired with that
key.
"""


def judge_linked(part: Part, searcher: Searcher) -> tuple[Verdict, Part]:
    """Checks a multi-key part of the history for linearizability.

    Returns the verdict, and the subset of the part on which the verdict is based.
    """
    if len(part.actions) <= FEW_ACTIONS:
        return searcher.verdict(*part), part
    if searcher.accepts(part.actions, _merge(part.actions, defaultdict(list))[0]):
        return Verdict.VALID, part
    delayed_by = _narrowed(part.actions, searcher.first)
    actions = list(delayed_by)
    recorded = dict(zip(actions, part.actions, strict=True))
    of_key = by_key(actions)
    group_of: dict[bytes, Keys] = {key: (key,) for key in part.keys}
    for action in actions:
        for clause in action.clauses:
            _unite(group_of, [condition.key for condition in clause])
    pairs_of: dict[Keys, list[tuple[Action, Action, bytes]]] = {}
    for _ in range(MOST_ROUNDS):
        before: dict[Action, list[tuple[Action, bytes]]] = defaultdict(list)
        for keys in (keys for key, keys in group_of.items() if key == keys[0]):
            if keys not in pairs_of:
                whole = _projected(keys, of_key)
                verdict, order = searcher.order(keys, list(whole))
                if verdict is not Verdict.VALID:
                    causes = (delayed_by[action] for action in whole.values())
                    blamed = tuple(sorted({*keys, *(key for key in causes if key is not None)}))
                    return verdict, Part(blamed, list(_projected(blamed, by_key(part.actions))))
                pairs_of[keys] = [
                    (whole[earlier], whole[later], key)
                    for key, own in by_key(order).items()
                    for earlier, later in _precedences(key, own, searcher.first)
                ]
            for earlier, later, key in pairs_of[keys]:
                before[later].append((earlier, key))
        merged, conflicts = _merge(actions, before)
        if not conflicts and searcher.accepts(part.actions, [recorded[action] for action in merged]):
            return Verdict.VALID, part
        for conflict in conflicts:
            _unite(group_of, conflict)
    return searcher.verdict(part.keys, actions), part


def _narrowed(actions: Sequence[Action], first: Value) -> dict[Action, bytes | None]:
    """Narrows the time intervals of multi-key reads: a read cannot happen before its values were written.

    Each read's call time is delayed to the first call that writes each value that it read, except `first`,
    the keys' initial value. Returns the actions in the same order, each mapped to the key that delayed it, or
    to None.
    """
    written_at: dict[tuple[bytes, Value], int] = {}
    for action in sorted(actions, key=lambda action: -action.called):
        for key, value in action.writes.items():
            written_at[key, value] = action.called
            if value is not ABSENT:
                written_at[key, PRESENT] = action.called

    def narrowed(action: Action) -> tuple[Action, bytes | None]:
        if action.returned is not None and len(action.reads) > 1:
            reads = (read for read in action.reads.items() if read[1] != first and read in written_at)
            called, key = max(((written_at[read], read[0]) for read in reads), default=(action.called, None))
            if action.called < called <= action.returned:
                return replace(action, called=called), key
        return action, None

    return dict(map(narrowed, actions))


def _projected(keys: Keys, of_key: Mapping[bytes, Sequence[Action]]) -> dict[Action, Action]:
    """Cuts a history's steps (actions) down to what they do with `keys`, to check those keys by themselves.

    Returns a map from each reduced action to the original. `of_key` lists the actions that touch each key.
    """
    touched: dict[Action, list[bytes]] = defaultdict(list)
    for key in keys:
        for action in of_key.get(key, ()):
            touched[action].append(key)
    return {action.on(own): action for action, own in touched.items()}


def _unite(group_of: dict[bytes, Keys], keys: Iterable[bytes]) -> None:
    groups = {group_of[key] for key in keys}
    if len(groups) > 1:
        united = tuple(sorted(key for group in groups for key in group))
        group_of.update(dict.fromkeys(united, united))


def _precedences(key: bytes, order: Sequence[Action], first: Value) -> Iterator[tuple[Action, Action]]:
    """Yields the (earlier, later) pairs of one key's linearization `order` that must be preserved when it is
    merged with those of other keys.

    The writes keep their order. A read may move across writes whose values it also accepts. `first` is the
    key's initial value.
    """
    writes = [action for action in order if key in action.writes]
    values = [first, *(write.writes[key] for write in writes)]
    yield from pairwise(writes)
    done = 0
    for action in order:
        if key in action.writes:
            done += 1
            continue
        earliest = latest = done
        if not action.clauses:
            accepts = condition_of(key, action.reads[key]).accepts
            while earliest and accepts(values[earliest - 1]) and _overlap(writes[earliest - 1], action):
                earliest -= 1
            while latest < len(writes) and accepts(values[latest + 1]) and _overlap(writes[latest], action):
                latest += 1
        if earliest:
            yield writes[earliest - 1], action
        if latest < len(writes):
            yield action, writes[latest]


def _overlap(one: Action, other: Action) -> bool:
    return not (one.precedes(other) or other.precedes(one))


def _merge(actions: Sequence[Action], before: Predecessors) -> tuple[list[Action], list[list[bytes]]]:
    """Builds one order by placing each action at its return time, after all its predecessors in `before`.

    Returns the order, and the keys of each chain of predecessors that is circular or contradicts real time.
    """
    placed: dict[Action, None] = {}
    conflicts = []
    due = sorted(
        (action.returned, number) for number, action in enumerate(actions) if action.returned is not None
    )
    for now, number in due:
        chain = [] if actions[number] in placed else [(actions[number], iter(before[actions[number]]))]
        depth_of = {actions[number]: 0}
        keys: list[bytes] = []  # of the links of the chain
        while chain:
            action, predecessors = chain[-1]
            for earlier, key in predecessors:
                if earlier in placed:
                    continue
                if earlier in depth_of or earlier.called > now:
                    conflicts.append([*keys[depth_of.get(earlier, 0) :], key])
                    continue
                depth_of[earlier] = len(chain)
                chain.append((earlier, iter(before[earlier])))
                keys.append(key)
                break
            else:
                placed[action] = None
                chain.pop()
                del keys[-1:]
    return list(placed), conflicts
