"""Certificates of the check `txn`: writes an order of the transactions, and verifies an order or an anomaly.

A valid verdict has one of:
- "serial": ``{"order": [ids]}``, the transactions one after the other. The verifier executes them in that
  order on an empty store, and each must read what it read in the history. Unknown transactions that nobody
  saw are left out. `bound` says what else the order respects: "time" (no transaction comes after one that was
  called after it had returned), "process" (each client's own order), or "nothing". Strict serializability
  needs the first.
- "acyclic": the same lines, with unknown transactions. The versions of registers are not always known, and
  then an order that respects every dependency may not be executable. The verifier infers the dependencies
  again and checks that each goes forward.

For an invalid verdict, the first line names the anomaly and the reading (by_value, by_revision) that shows
it. Then follow ``{"transactions": [ids]}``, for a cycle ``{"from": id, "to": id, "type": ..., "by_time":
...}`` for each step, and ``{"history": [ids]}`` if a part of the history shows the anomaly by itself. The
verifier infers dependencies and findings again, without searching the whole for cycles. It checks that each
step exists, that the steps form a cycle of that name, and that the part shows it too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from gauntlet.checkers.run import Run
from gauntlet.checkers.txn.analysis import Findings
from gauntlet.checkers.txn.anomalies import NO_ORDER, WRONG_REVISION, forbidden
from gauntlet.checkers.txn.checking import check_transactions, model_of
from gauntlet.checkers.txn.cycles import Step, classify
from gauntlet.checkers.txn.graph import (
    NAMES,
    PROCESS,
    RW_TIME,
    TIME,
    WW_TIME,
    Graph,
)
from gauntlet.checkers.txn.order import find_order, refutes
from gauntlet.checkers.txn.proof import BY_PROCESS, BY_TIME, MASKS, NOTHING, Order, needed, refusal, shows
from gauntlet.checkers.txn.readings import BY_VALUE
from gauntlet.checkers.txn.readings import read as readings
from gauntlet.checkers.txn.records import (
    Txn,
    Txns,
    read_txns,
)
from porcupine.history import Operation, Outcome
from porcupine.search import Verdict
from porcupine.verify import CertificateError

Line = Mapping[str, Any]

SERIAL: Final = "serial"
_KINDS: Final = {(name, kind in (WW_TIME, RW_TIME)): kind for kind, name in NAMES.items()}


def order_lines(run: Run) -> list[dict[str, Any]]:
    """Returns the certificate lines with a serial order of a valid run's transactions.

    The list is empty if the run's consistency model promises no order.
    """
    txns = read_txns(run.objects)
    order = find_order(readings(txns), txns, model_of(run))
    if not isinstance(order, Order):
        return []
    head = {"certificate": "order", "kind": SERIAL, "bound": order.bound, "operations": len(order.txns)}
    return [head, {"order": [txn.operation.id for txn in order.txns]}]


def recheck(head: Line, lines: Sequence[Line], run: Run) -> str:
    """Verifies a certificate of the check `txn` against `run`, and returns a sentence on how it is proven.

    Raises CertificateError if the lines do not prove their verdict.
    """
    txns = read_txns(run.objects)
    if head["certificate"] != "order":
        return _check_anomaly(head, lines, run.objects, txns, model_of(run))
    how = _check_order(head, lines, txns, model_of(run))
    again = check_transactions(run)  # an order says nothing of revisions
    if again.verdict is Verdict.INVALID or not again.exercised:
        raise CertificateError(f"checked again, it is {again.verdict.value}")
    return how


def still_shows(head: Line, run: Run) -> bool:
    """Returns whether the transactions that a saved proof of a violation names really violate the run's
    consistency model. `head` is the first line of that proof (certificate).

    It does not matter which anomaly the check itself would report first.
    """
    txns, model, name = read_txns(run.objects), model_of(run), str(head.get("code"))
    found, named = readings(txns), head.get("operations") or ()
    if name in forbidden(model) and _finds(found[BY_VALUE].findings, name, named):
        return True
    return name in (NO_ORDER, *forbidden(model)) and refutes(found, txns, named, model)


def _check_order(head: Line, lines: Iterable[Line], txns: Txns, model: str) -> str:
    kind, bound = head.get("kind"), str(head.get("bound"))
    strength = [NOTHING, BY_PROCESS, BY_TIME]
    if bound not in strength or strength.index(bound) < strength.index(needed(model)):
        raise CertificateError(f"an order bound by {bound} does not prove {model}")
    numbers = [number for line in lines for number in line.get("order") or ()]
    if kind == SERIAL:
        why = refusal(txns, _named(numbers, txns), bound)
        if why is not None:
            raise CertificateError(why)
        return f"executed serially, {len(numbers)} transactions read what they had read"
    reading = readings(txns)[BY_VALUE]
    _check_dependencies(_named(numbers, txns), reading.graph, MASKS[bound])
    wrong = {name for each in reading.findings for name in each.kept} & forbidden(model)
    if wrong:
        raise CertificateError(f"the history shows {', '.join(sorted(wrong))}")
    return f"all dependencies of {len(txns.real)} transactions go forward"


def _check_dependencies(order: Sequence[Txn], graph: Graph, mask: int) -> None:
    """Raises CertificateError unless `order` places each transaction once, and after all that it depends on.

    Only the kinds of dependency in `mask` count.
    """
    place = {txn.index: position for position, txn in enumerate(order)}
    if len(place) != len(order) or len(place) != graph.size:
        raise CertificateError("not every transaction is placed once")
    nearest: dict[int, list[int]] = {}
    for node, edges in enumerate(graph.successors[: graph.size]):
        for target, kinds in edges.items():
            if not kinds & mask:
                continue
            ends = [place[target]] if target < graph.size else _nearest(graph, target, place, nearest)
            # It may reach itself over an auxiliary node; that is no dependency.
            if any(end < place[node] for end in ends):
                raise CertificateError("a transaction is placed before one that it depends on")


def _nearest(graph: Graph, start: int, place: Mapping[int, int], known: dict[int, list[int]]) -> list[int]:
    """Returns the earliest position in `place` of a transaction that the graph node `start` leads to.

    `start` is an auxiliary node of the dependency graph, not a transaction, and the path may pass through
    other such nodes. The result is a list with that position, or empty if there is none. `known` caches
    results.
    """
    ahead = [start]
    while ahead:
        node = ahead[-1]
        if node in known:
            ahead.pop()
            continue
        beyond = graph.successors[node]
        unknown = [each for each in beyond if each >= graph.size and each not in known]
        if unknown:  # auxiliary nodes point only forward, so this ends
            ahead.extend(unknown)
            continue
        places = [place[each] for each in beyond if each < graph.size]
        places += [least for each in beyond if each >= graph.size for least in known[each]]
        known[node] = [min(places)] if places else []
        ahead.pop()
    return known[start]


def _named(numbers: Iterable[object], txns: Txns) -> list[Txn]:
    known: dict[object, Txn] = {txn.operation.id: txn for txn in (*txns.failed, *txns.real)}
    try:
        return [known[number] for number in numbers]
    except (KeyError, TypeError) as error:
        raise CertificateError(f"the history has no transaction {error.args[0]!r}") from error


def _check_anomaly(
    head: Line, lines: Sequence[Line], operations: Sequence[Operation], txns: Txns, model: str
) -> str:
    name, which = str(head.get("name")), str(head.get("reading"))
    if name not in forbidden(model) and name != WRONG_REVISION:
        raise CertificateError(f"{model} does not forbid {name!r}")
    reading = readings(txns).get(which)
    if reading is None:
        raise CertificateError(f"the history has no reading {which!r}")
    named = _named([number for line in lines for number in line.get("transactions") or ()], txns)
    steps = [line for line in lines if "type" in line]
    if steps:
        _check_cycle(name, steps, named, reading.graph, txns)
    elif not _finds(reading.findings, name, [txn.operation.id for txn in named]):
        raise CertificateError(f"{name} is not found in the transactions that it names")
    part = {number for line in lines for number in line.get("history") or ()}
    if not part:
        return f"{name} of {len(named)} transactions is found in the whole history"
    kept = [operation for operation in operations if operation.id in part]
    if len(kept) != len(part) or not shows(kept, name, which):
        raise CertificateError(f"the part of the history that it names does not show {name} by itself")
    return f"{name} of {len(named)} transactions; the {len(kept)} that it names still show it by themselves"


def _check_cycle(name: str, steps: Sequence[Line], named: Sequence[Txn], graph: Graph, txns: Txns) -> None:
    cycle: list[Step] = []
    for line in steps:
        source, target = _named((line.get("from"), line.get("to")), txns)
        kind = _KINDS.get((line.get("type"), bool(line.get("by_time"))))  # type: ignore[arg-type]  # as it stands in the file
        if kind is None or not _depends(graph, source, target, kind):
            raise CertificateError(
                f"there is no {line.get('type')} from {line.get('from')} to {line.get('to')}"
            )
        cycle.append(Step(source.index, target.index, kind))
    closed = all(cycle[place - 1].target == step.source for place, step in enumerate(cycle))
    if not closed or len({step.source for step in cycle}) != len(cycle):
        raise CertificateError("its steps are no cycle")
    if [txn.index for txn in named] != [step.source for step in cycle]:
        raise CertificateError("its steps are not those of the transactions that it names")
    if classify(cycle) != name:
        raise CertificateError(f"its steps are a {classify(cycle)}, not a {name}")


def _depends(graph: Graph, source: Txn, target: Txn, kind: int) -> bool:
    one, other = source.operation, target.operation
    if one.outcome is Outcome.FAILED or other.outcome is Outcome.FAILED:
        return False
    if kind == TIME:
        returned = one.return_time_ns
        return source.ok and returned is not None and returned < other.call_time_ns
    if kind == PROCESS:
        return source.ok and one.client == other.client and one.call_time_ns < other.call_time_ns
    ahead = [node for node, kinds in graph.successors[source.index].items() if kinds & kind]
    met = set(ahead)
    while ahead:
        node = ahead.pop()
        if node == target.index:
            return True
        beyond = [each for each in graph.successors[node] if each not in met] if node >= graph.size else []
        met.update(beyond)
        ahead.extend(beyond)
    return False


def _finds(findings: Sequence[Findings], name: str, ids: Sequence[int]) -> bool:
    return any(
        [txn.operation.id for txn in anomaly.txns] == list(ids)
        for each in findings
        for anomaly in each.kept.get(name, ())
    )
