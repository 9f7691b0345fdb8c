"""Shrinks a non-linearizable part of a history to the few actions that show the violation."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from gauntlet.checkers.values.actions import Action, Condition, Part
from gauntlet.checkers.values.orders import Searcher
from porcupine import Verdict

MOST_ACTIONS: Final = 60_000  # in all searches for one explanation; then what is left stays as it is
SOURCES_SHOWN: Final = 3


class Core(NamedTuple):
    """A small counterexample: the reads of the `observers` cannot all be right, given the `writers`.

    Both touch only `keys`. The last observer is the first whose response cannot be linearized together with
    the earlier ones.
    """

    keys: Sequence[bytes]
    observers: Sequence[Action]
    writers: Sequence[Action]


def shrink(part: Part, searcher: Searcher) -> Core:
    """Shrinks a non-linearizable part of a history to a small counterexample.

    Keys and observations are dropped first, which is sound: what is left is wrong among all writes of the
    part. Then the writes are dropped that neither explain an observation nor are needed to contradict it.
    """
    left = MOST_ACTIONS

    def fails(keys: Sequence[bytes], actions: Sequence[Action]) -> bool:
        nonlocal left
        left -= len(actions)
        return left > 0 and bool(keys) and searcher.verdict(keys, actions) is Verdict.INVALID

    def on(keys: Sequence[bytes]) -> list[Action]:
        return [own for action in part.actions if (own := action.on(keys)).touched()]

    keys = _needed(part.keys, lambda kept: left > 0 and fails(kept, on(kept)))
    actions = on(keys)

    def trusting(observers: Sequence[Action]) -> list[Action]:
        """Returns the writes against which the reads of `observers` are tested while a counterexample is
        shrunk.

        These are all other operations that write. Acknowledged ones are stripped of their reads and
        comparisons, so that only their writes count.
        """
        trusted = set(observers)
        return [
            action if action.returned is None else replace(action, reads={}, clauses=())
            for action in actions
            if action.writes and action not in trusted
        ]

    candidates = [action for action in actions if action.returned is not None and action.observes]
    candidates.sort(key=lambda action: action.returned or 0)

    def contradict(observers: Sequence[Action]) -> bool:
        return left > 0 and fails(keys, [*observers, *trusting(observers)])

    last = bisect_left(range(len(candidates) - 1), True, key=lambda end: contradict(candidates[: end + 1]))
    wrong = candidates[last : last + 1]
    observers = _needed(candidates[:last], lambda kept: contradict([*kept, *wrong])) + wrong
    writers = trusting(observers)
    shown = dict.fromkeys(
        source
        for observer in observers
        for condition in observer.conditions()
        for source in sources(condition, observer, writers)
    )
    others = sorted((writer for writer in writers if writer not in shown), key=lambda action: action.called)
    needed = _needed(others, lambda kept: fails(keys, [*observers, *shown, *kept]))
    return Core(keys, observers, [*shown, *needed])


def sources(condition: Condition, observer: Action, writers: Sequence[Action]) -> list[Action]:
    """Returns the writes that could explain what the operation `observer` saw of a key, for a counterexample.

    These are the last few `writers` whose value satisfies `condition`, and that were called before `observer`
    returned.
    """
    meeting = [
        writer
        for writer in writers
        if condition.key in writer.writes
        and condition.accepts(writer.writes[condition.key])
        and writer.called <= (observer.returned or writer.called)
    ]
    over = [writer.called for writer in meeting if writer.returned and writer.returned < observer.called]
    latest = max(over, default=0)
    meeting = [writer for writer in meeting if writer.returned is None or writer.returned >= latest]
    return sorted(meeting, key=lambda writer: (writer.returned is not None, writer.called))[-SOURCES_SHOWN:]


def _needed[T](items: Sequence[T], suffice: Callable[[Sequence[T]], bool]) -> list[T]:
    """Returns a small subset of `items` for which `suffice` still returns True.

    It tries to remove ever smaller chunks, starting from the front.
    """
    kept, size = list(items), len(items)
    while size:
        position = 0
        while position < len(kept):
            fewer = kept[:position] + kept[position + size :]
            if suffice(fewer):
                kept = fewer
            else:
                position += size
        size = 0 if size == 1 else (min(size, len(kept)) + 1) // 2
    return kept
