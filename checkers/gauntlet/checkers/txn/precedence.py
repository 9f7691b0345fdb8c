"""A graph without cycles whose nodes keep a topological order while edges are added and withdrawn."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from heapq import heapify, heappop, heappush
from typing import Final, Protocol

_GAP: Final = 1 << 120  # between two places, which leaves room to move nodes in between
_NEAR: Final = _GAP >> 20


class Label(Protocol):
    holds: bool
    """Whether the edges with this label are still in the graph. Setting it to False removes them."""


type Path[L: Label] = list[tuple[int, L]]
"""A path through the graph, as a list of (node, label of the edge that leaves the node)."""


class Precedence[L: Label]:
    """A directed acyclic graph that maintains a topological order of its nodes as labelled edges are added.

    `before[node]` lists the node's predecessors, and the caller fills it before `sort`. `place[node]` is the
    node's position, greater than its predecessors'. `moved` has the nodes whose position has changed, and
    `steps` counts the work so far.
    """

    def __init__(self, size: int) -> None:
        self.before: list[list[tuple[int, L]]] = [[] for _ in range(size)]
        self.place = [0] * size
        self.moved: set[int] = set()
        self.steps = 0

    def sort(self, preferred: Sequence[float]) -> Path[L] | None:
        """Computes a topological order that is as close to `preferred` as the edges allow. Returns a cycle if
        there is one, and otherwise None.
        """
        after: list[list[int]] = [[] for _ in self.before]
        for node, edges in enumerate(self.before):
            for source, _ in edges:
                after[source].append(node)
        waiting = list(map(len, self.before))
        ready = [(preferred[node], node) for node, count in enumerate(waiting) if not count]
        heapify(ready)
        last = 0
        while ready:
            _, node = heappop(ready)
            self.place[node] = last = last + _GAP
            for target in after[node]:
                waiting[target] -= 1
                if not waiting[target]:
                    heappush(ready, (preferred[target], target))
        if not any(waiting):
            return None
        node, met = next(node for node, count in enumerate(waiting) if count), set()
        while node not in met:
            met.add(node)
            node = next(source for source, _ in self.before[node] if waiting[source])
        return _trace(self._back(node, node, self.before.__getitem__, 0, 0), node, node)

    def add(self, source: int, target: int, label: L) -> Path[L] | None:
        """Adds an edge, updates the topological order and returns None. If the edge would close a cycle,
        returns that cycle instead of adding it.
        """
        place = self.place
        if place[source] >= place[target]:
            met = self._back(source, target, self.before.__getitem__, place[target])
            if target in met:
                return [(source, label), *_trace(met, target, source)]
            self._move(sorted((source, *met), key=place.__getitem__), target)
        self.before[target].append((source, label))
        return None

    def path(
        self, source: int, target: int, edges: Callable[[int], Iterable[tuple[int, L]]]
    ) -> Path[L] | None:
        """Returns a shortest path from `source` to `target`, or None if there is none.

        `edges` returns a node's predecessors, which must come earlier in the topological order.
        """
        met = self._back(target, source, edges, self.place[source])
        return _trace(met, source, target) if source in met else None

    def _back(
        self,
        start: int,
        goal: int,
        edges: Callable[[int], Iterable[tuple[int, L]]],
        least: int,
        most: float = float("inf"),
    ) -> dict[int, tuple[int, L]]:
        """Searches backwards from `start`, breadth first, through the nodes with positions from `least` to
        `most`, until it reaches `goal`. Returns each visited node with its next edge towards `start`.
        """
        met: dict[int, tuple[int, L]] = {}
        queue, place = deque([start]), self.place
        while queue and goal not in met:
            node = queue.popleft()
            for source, label in edges(node):
                self.steps += 1
                if least <= place[source] <= most and label.holds and source not in met:
                    met[source] = node, label
                    queue.append(source)
        return met

    def _move(self, nodes: Sequence[int], target: int) -> None:
        """Moves `nodes` to just before `target` in the topological order. Their other predecessors must
        already be before `target`.
        """
        place, end = self.place, self.place[target]
        earlier = (place[source] for node in nodes for source, _ in self.before[node] if place[source] < end)
        step = min(_NEAR, (end - max(earlier, default=end - _GAP)) // (len(nodes) + 1))
        if not step:
            self.steps += len(place)
            ranks = {old: rank * _GAP for rank, old in enumerate(sorted(set(place)))}
            place[:] = map(ranks.__getitem__, place)
            end, step = place[target], _NEAR // len(nodes)
        for distance, node in enumerate(reversed(nodes), 1):
            place[node] = end - distance * step
        self.moved.update(nodes)


def _trace[L: Label](met: dict[int, tuple[int, L]], node: int, end: int) -> Path[L]:
    path: Path[L] = []
    while not path or node != end:
        following, label = met[node]
        path.append((node, label))
        node = following
    return path
