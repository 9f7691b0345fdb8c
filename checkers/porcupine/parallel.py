"""Searches the partitions of one history in parallel, on an executor that the caller provides.

porcupine starts no process by itself: the caller passes, for example,
``concurrent.futures.ProcessPoolExecutor(2)``. Only plain values are sent and returned. Operations come back
as indices, so that verdicts, orders and explanations refer to the caller's own operations.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Protocol

from porcupine.history import Operation
from porcupine.model import Model
from porcupine.problem import Reductions
from porcupine.search import Budget, Clock, DeadEnd, SearchResult, search

Task = tuple[Sequence[Operation], Model[Any], Reductions | None, Budget, Clock | None]
Positions = list[int]


class Executor(Protocol):
    """The interface needed of an executor, which those of `concurrent.futures` have."""

    def map(self, fn: Callable[..., Any], *iterables: Iterable[Any]) -> Iterator[Any]: ...


def search_apart(
    executor: Executor,
    parts: Mapping[Hashable, Sequence[Operation]],
    model: Model[Any],
    reductions: Reductions | None,
    budget: Budget,
    clock: Clock | None,
) -> dict[Hashable, SearchResult]:
    """Searches all partitions on `executor`, and returns the results by key. The clock must be picklable."""
    tasks = [
        # Tags decide nothing, and may be anything.
        ([replace(operation, tags={}) for operation in operations], model, reductions, budget, clock)
        for operations in parts.values()
    ]
    answers = executor.map(search_one, tasks)
    return {
        key: _unpack(operations, *answer)
        for (key, operations), answer in zip(parts.items(), answers, strict=True)
    }


def search_one(task: Task) -> tuple[SearchResult, list[Positions]]:
    """Searches one partition in a worker process.

    Returns the result stripped of its operations, and the indices from which the caller restores them.
    """
    operations, model, reductions, budget, clock = task
    found = search(operations, model.for_part(operations), reductions, budget, clock)
    number = {id(operation): position for position, operation in enumerate(operations)}
    groups: list[Sequence[Operation]] = [found.order, found.contradiction, found.crowded]
    groups.append([] if found.frontier is None else [found.frontier])
    groups.extend(end.pending for end in found.dead_ends)
    positions = [[number[id(operation)] for operation in group] for group in groups]
    ends = [DeadEnd(end.state, ()) for end in found.dead_ends]
    return SearchResult(found.verdict, [], found.stats, ends, None, found.reason), positions


def _unpack(operations: Sequence[Operation], found: SearchResult, positions: list[Positions]) -> SearchResult:
    order, contradiction, crowded, frontier, *pending = (
        [operations[position] for position in group] for group in positions
    )
    found.order, found.contradiction, found.crowded = order, tuple(contradiction), tuple(crowded)
    found.frontier = frontier[0] if frontier else None
    for end, operations_left in zip(found.dead_ends, pending, strict=True):
        end.pending = tuple(operations_left)
    return found
