"""Helpers for long computations that are split into steps.

Such a computation is a generator that yields wherever other work may run, and returns its result.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable
from heapq import merge
from typing import Any

type Steps[T] = Generator[None, None, T]

SORTED_AT_ONCE = 4000


def finished[T](steps: Steps[T]) -> T:
    """Runs the generator `steps` to its end without pausing, and returns its return value."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            value: T = end.value
            return value


def in_order[T](
    items: Collection[T], key: Callable[[T], Any] = lambda item: item, *, reverse: bool = False
) -> Steps[Iterable[T]]:
    """Sorts `items` like `sorted`, but in steps. With many items, the result is a lazy merge of sorted
    runs.
    """
    if len(items) <= SORTED_AT_ONCE:
        return sorted(items, key=key, reverse=reverse)
    unsorted = list(items)
    runs = []
    for start in range(0, len(unsorted), SORTED_AT_ONCE):
        runs.append(sorted(unsorted[start : start + SORTED_AT_ONCE], key=key, reverse=reverse))
        yield
    return merge(*runs, key=key, reverse=reverse)
