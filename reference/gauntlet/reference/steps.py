"""Long work in steps: a generator that yields wherever others may come between, and returns the result."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable
from heapq import merge
from typing import Any, TypeVar

T = TypeVar("T")
Steps = Generator[None, None, T]

SORTED_AT_ONCE = 4000


def finished(steps: Steps[T]) -> T:
    """What they come to, in one go."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            value: T = end.value
            return value


def in_order(
    items: Collection[T], key: Callable[[T], Any] = lambda item: item, *, reverse: bool = False
) -> Steps[Iterable[T]]:
    """`sorted`. Of many items some of the work is left for those who take them."""
    if len(items) <= SORTED_AT_ONCE:
        return sorted(items, key=key, reverse=reverse)
    unsorted = list(items)
    runs = []
    for start in range(0, len(unsorted), SORTED_AT_ONCE):
        runs.append(sorted(unsorted[start : start + SORTED_AT_ONCE], key=key, reverse=reverse))
        yield
    return merge(*runs, key=key, reverse=reverse)
