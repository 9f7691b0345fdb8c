"""An order of transactions that proves a consistency model: what stands behind the verdict "valid".

1. Where revisions are recorded, theirs.
2. Else that of the graph by values: each transaction after those that it depends on, else by their calls.
   Lists tell all dependencies, so this is mostly enough.
3. Registers leave the order of versions open. Then porcupine searches, with one operation for each
   transaction that happened. It keeps real time: what it finds proves every model, what it refutes only the
   strict one.

`proof.refusal`, which carries the transactions out one after the other, has the last word. An order that it
refuses proves nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from heapq import heapify, heappop, heappush
from typing import Any, Final

from gauntlet.checkers.txn.anomalies import STRICT_SERIALIZABLE
from gauntlet.checkers.txn.graph import Graph, components
from gauntlet.checkers.txn.proof import BY_PROCESS, BY_TIME, MASKS, NOTHING, Order, needed, refusal
from gauntlet.checkers.txn.readings import BY_REVISION, BY_VALUE, Reading
from gauntlet.checkers.txn.records import APPEND, READ, Key, List, Txn, Txns, Value
from gauntlet.checkers.txn.revisions import RevisionOrder
from porcupine.checking import check
from porcupine.history import Operation, Outcome
from porcupine.model import Model, Rejected
from porcupine.search import Budget, Clock, Verdict
from porcupine.tree import Tree

CONFIGURATIONS: Final = 20  # of a search, for each transaction; orders are mostly found with less than two
LEAST: Final = 50_000


@dataclass(slots=True)
class NoOrder:
    """`refuted`: there is none, and these operations show it."""

    why: str
    refuted: Sequence[Operation] = ()


def find_order(
    found: Mapping[str, Reading],
    txns: Txns,
    model: str,
    clock: Clock | None = None,
    seconds: float | None = None,
) -> Order | NoOrder | None:
    """An order that proves the model; None where the graph has cycles, which weaker models allow."""
    graph = found[BY_VALUE].graph
    revisions = found[BY_REVISION].sources[0] if BY_REVISION in found else None
    searched: NoOrder | None = None
    for bound in (BY_TIME, BY_PROCESS, NOTHING):
        if isinstance(revisions, RevisionOrder):
            told = _by_revision(txns.real, revisions)
            if told is not None and refusal(txns, told, bound) is None:
                return Order(bound, told)
        plan = _dependent(graph, txns, MASKS[bound])
        if plan is not None and refusal(txns, plan, bound) is None:
            return Order(bound, plan)
        if plan is not None and searched is None:
            result = _search(txns, plan, clock, seconds)
            if isinstance(result, Order):
                return result
            searched = result
        if bound == needed(model):
            break
    if searched is not None and searched.refuted and model != STRICT_SERIALIZABLE:
        return NoOrder("no order that keeps real time, and none was found that does not")
    return searched


def _by_revision(txns: Sequence[Txn], revisions: RevisionOrder) -> list[Txn] | None:
    """As etcd's revisions tell it; None where they do not tell it of an answered transaction."""
    keyed = []
    for txn in txns:
        revision = revisions.revision.get(txn.index, txn.revision)
        if revision is not None:
            keyed.append((revision, txn.index not in revisions.revision, txn.operation.call_time_ns, txn))
        elif txn.ok:
            return None
    return [txn for *_, txn in sorted(keyed, key=lambda each: each[:3])]


def _dependent(graph: Graph, txns: Txns, mask: int) -> list[Txn] | None:
    """Those that happened, each after those that it depends on, else by their calls. None where there is a
    cycle."""
    successors, size = graph.successors, graph.size
    parts = components(graph, mask, single=True)
    part_of = [0] * len(successors)
    nodes: list[int | None] = []  # the transaction of each part; the others are auxiliary
    for number, part in enumerate(parts):
        inside = [node for node in part if node < size]
        if len(inside) > 1:
            return None
        nodes.append(inside[0] if inside else None)
        for node in part:
            part_of[node] = number
    before, after = [0] * len(parts), [list[int]() for _ in parts]
    for node, edges in enumerate(successors):
        own = part_of[node]
        for target, kinds in edges.items():
            if part_of[target] != own and (node >= size or kinds & mask):
                before[part_of[target]] += 1
                after[own].append(part_of[target])
    called = [-1 if node is None else txns.real[node].operation.call_time_ns for node in nodes]
    ready = [(called[part], part) for part, count in enumerate(before) if not count]
    heapify(ready)
    order = []
    while ready:
        _, earliest = heappop(ready)
        index = nodes[earliest]
        if index is not None and index in txns.happened:
            order.append(txns.real[index])
        for each in after[earliest]:
            before[each] -= 1
            if not before[each]:
                heappush(ready, (called[each], each))
    return order


# ---- the search ----


def _search(txns: Txns, plan: Sequence[Txn], clock: Clock | None, seconds: float | None) -> Order | NoOrder:
    """One that keeps real time."""
    operations = _certain(txns)
    place = {txn.operation.id: number for number, txn in enumerate(plan)}
    budget = Budget(max(LEAST, CONFIGURATIONS * len(operations)), seconds if clock is not None else None)
    result = check(operations, _Store(txns, place), budget=budget, clock=clock, kernel="python")
    if result.verdict is Verdict.UNKNOWN:
        return NoOrder(f"no order of the transactions was found: {result.reason}")
    if result.verdict is Verdict.INVALID:
        assert result.explanation is not None, "the first part that fails is explained"
        explanation = result.explanation
        return NoOrder("no order explains these together", explanation.shrunk or explanation.operations)
    by_id = {txn.operation.id: txn for txn in txns.real}
    order = [by_id[operation.id] for part in result.parts for operation in part.order]
    why = refusal(txns, order, BY_TIME)
    return Order(BY_TIME, order) if why is None else NoOrder(f"the order that was found is none: {why}")


def _certain(txns: Txns) -> list[Operation]:
    """The operations that happened. One without an answer was over when the first who read it returned."""
    seen: dict[tuple[Key, Value], int] = {}
    for txn in txns.real:
        returned = txn.operation.return_time_ns
        for f, key, value in txn.micro:
            if f == READ and txn.ok and returned is not None:
                for each in value if isinstance(value, tuple) else (value,):
                    seen[key, each] = min(returned, seen.get((key, each), returned))
    operations = []
    for txn in txns.real:
        if txn.ok:
            operations.append(txn.operation)
        elif txn.index in txns.happened:
            read = [seen[key, value] for f, key, value in txn.micro if f != READ and (key, value) in seen]
            end = max(txn.operation.call_time_ns, min(read))
            lost = ("lost", txn.operation.id)
            operations.append(replace(txn.operation, client=lost, outcome=Outcome.OK, return_time_ns=end))
    return operations


class _Store(Model[Tree[Any]]):
    """The keys with the values of registers, and of lists how many elements they have: which these are is
    known from the longest list that was read."""

    name = "transactions"

    def __init__(self, txns: Txns, place: Mapping[int, int]) -> None:
        self._place = place
        self._micro = {txn.operation.id: txn.micro for txn in txns.real}
        self._ok = {txn.operation.id for txn in txns.real if txn.ok}
        self._lists: dict[Key, List] = {}
        self._names: dict[Key, bytes] = {}
        for txn in txns.real:
            for f, key, value in txn.micro:
                self._names.setdefault(key, repr(key).encode())
                if f == APPEND:
                    self._lists.setdefault(key, ())
                elif isinstance(value, tuple) and len(value) >= len(self._lists.get(key, ())):
                    self._lists[key] = value

    def init(self) -> Tree[Any]:
        return Tree()

    def step(self, state: Tree[Any], operation: Operation) -> Tree[Any] | Rejected:
        for f, key, value in self._micro[operation.id]:
            name, whole = self._names[key], self._lists.get(key)
            held = state.get(name)
            if f == READ:
                if operation.id in self._ok and not self._shows(value, held, whole):
                    return Rejected(f"{key} was something else", held, value)
            elif whole is None:
                state = state.put(name, value)
            else:
                count = held or 0
                if count < len(whole) and whole[count] != value:
                    return Rejected(f"another element came next in {key}", whole[count], value)
                state = state.put(name, min(count, len(whole)) + 1)
        return state

    def _shows(self, value: Value, held: Any, whole: List | None) -> bool:
        if whole is None:
            return bool(value == held)
        shown: Any = value or ()
        return len(shown) == (held or 0) and shown == whole[: len(shown)]

    def is_read(self, operation: Operation) -> bool:
        return all(f == READ for f, _, _ in self._micro[operation.id])

    def identity(self, operation: Operation) -> int:
        return operation.id

    def hint(self, operation: Operation) -> int | None:
        return self._place.get(operation.id)
