"""Finds an order of the transactions that proves a consistency model, as the evidence for a valid verdict.

1. If revisions are recorded, their order is tried first.
2. Next comes a topological order of the dependency graph by values, with ties broken by call time. Lists
   reveal all dependencies, so this is mostly enough.
3. Otherwise the order of versions is open, or the model allows cycles, and `versions` searches.

`proof.refusal` verifies each serial order by executing the transactions one after the other.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from heapq import heapify, heappop, heappush
from typing import Final

from gauntlet.checkers.txn.analysis import Analysis
from gauntlet.checkers.txn.anomalies import G2_ITEM, MODELS, forbidden
from gauntlet.checkers.txn.graph import Graph, components
from gauntlet.checkers.txn.proof import BY_PROCESS, BY_TIME, LARGEST, MASKS, NOTHING, Order, needed, refusal
from gauntlet.checkers.txn.readings import BY_REVISION, BY_VALUE, Reading
from gauntlet.checkers.txn.records import Txn, Txns
from gauntlet.checkers.txn.revisions import RevisionOrder
from gauntlet.checkers.txn.versions import decide
from porcupine.search import Clock

STEPS: Final = 300  # of a search, for each micro-operation
LEAST_STEPS: Final = 20_000_000
FEW_STEPS: Final = 50_000  # for a part of a refutation


@dataclass(slots=True)
class NoOrder:
    """The result when no valid order of the transactions was found, with the reason in `why`.

    If none exists, `refuted` has the transactions that prove this and `models` all consistency models that
    they violate. Both are empty if the search was inconclusive.
    """

    why: str
    refuted: Sequence[Txn] = ()
    models: Sequence[str] = ()


def find_order(
    found: Mapping[str, Reading],
    txns: Txns,
    model: str,
    clock: Clock | None = None,
    seconds: float | None = None,
) -> Order | NoOrder | None:
    """Searches for an order of the transactions that proves that they satisfy the consistency model `model`.

    `found` has their dependency graphs, which have shown no forbidden anomaly. Returns an `Order` if there is
    a serial order, None if a weaker model holds without one, and a `NoOrder` if the model is refuted or the
    search gave up.
    """
    graph = found[BY_VALUE].graph
    revisions = found[BY_REVISION].sources[0] if BY_REVISION in found else None
    for bound in (BY_TIME, BY_PROCESS, NOTHING):
        if isinstance(revisions, RevisionOrder):
            told = _by_revision(txns.real, revisions)
            if told is not None and refusal(txns, told, bound) is None:
                return Order(bound, told)
        plan = _dependent(graph, txns, MASKS[bound])
        if plan is not None and refusal(txns, plan, bound) is None:
            return Order(bound, plan)
        if bound == needed(model):
            break
    return _search(_analyses(found), txns, model, clock, seconds)


def _by_revision(txns: Sequence[Txn], revisions: RevisionOrder) -> list[Txn] | None:
    """Returns the transactions sorted by their etcd revisions, or None if a committed transaction has no
    revision.
    """
    keyed = []
    for txn in txns:
        revision = revisions.revision.get(txn.index, txn.revision)
        if revision is not None:
            keyed.append((revision, txn.index not in revisions.revision, txn.operation.call_time_ns, txn))
        elif txn.ok:
            return None
    return [txn for *_, txn in sorted(keyed, key=lambda each: each[:3])]


def _dependent(graph: Graph, txns: Txns, mask: int) -> list[Txn] | None:
    """Sorts the transactions that took effect so that each follows those it depends on, with ties broken by
    call time.

    The bits of `mask` select the kinds of edges in the dependency graph that count. Returns None if they form
    a cycle.
    """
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


def _happened(txns: Txns) -> list[Txn]:
    return [txn for txn in txns.real if txn.index in txns.happened]


def _search(
    analyses: Sequence[Analysis], txns: Txns, model: str, clock: Clock | None, seconds: float | None
) -> Order | NoOrder | None:
    most = LEAST_STEPS + STEPS * sum(len(txn.micro) for txn in txns.real)
    deadline = clock() + seconds if clock is not None and seconds is not None else None

    def gives_up(steps: int) -> bool:
        return steps > most or (clock is not None and deadline is not None and clock() > deadline)

    order, refuting = decide(_happened(txns), analyses, model, gives_up)
    if refuting:
        few = _shrunk(refuting, analyses, model)
        models = [each for each in MODELS if txns.timed or needed(each) != BY_TIME]
        tried = models if len(few) <= LARGEST else ()
        broken = {model, *(each for each in tried if _refuting(few, analyses, each))}
        return NoOrder("no order explains these together", few, [each for each in MODELS if each in broken])
    if order is None:
        return NoOrder("the search for an order of the versions gave up")
    why = refusal(txns, order, needed(model))
    if why is None:
        return Order(needed(model), order)
    return NoOrder(f"the order that was found is none: {why}") if G2_ITEM in forbidden(model) else None


def _refuting(txns: Sequence[Txn], analyses: Sequence[Analysis], model: str) -> Sequence[Txn]:
    return decide(txns, analyses, model, lambda steps: steps > FEW_STEPS).refuting


def _shrunk(txns: Sequence[Txn], analyses: Sequence[Analysis], model: str) -> Sequence[Txn]:
    for txn in reversed(txns) if len(txns) <= LARGEST else ():
        if txn in txns:
            txns = _refuting([each for each in txns if each is not txn], analyses, model) or txns
    return txns


def refutes(found: Mapping[str, Reading], txns: Txns, operations: Collection[int], model: str) -> bool:
    """Returns whether the transactions with the IDs in `operations` violate the consistency model by
    themselves. `found` has the dependency analyses of the whole history.
    """
    named = [txn for txn in _happened(txns) if txn.operation.id in operations]
    return bool(decide(named, _analyses(found), model, lambda steps: steps > LEAST_STEPS).refuting)


def _analyses(found: Mapping[str, Reading]) -> list[Analysis]:
    return [each for each in found[BY_VALUE].sources if isinstance(each, Analysis)]
