"""The `txn` check, which looks for isolation anomalies in a history of transactions.

Where revisions are recorded, it makes two passes: by the values alone, and by the revisions. The values say
which orders are possible; the revisions say which one etcd claims. Each pass has its own graph and its own
verdict. Where one finds a contradiction and the other does not, the result says which of the two is at fault.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from gauntlet.checkers.check import STRICT, checker
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.txn.anomalies import (
    FRACTURED_READ,
    MODELS,
    NO_ORDER,
    STRICT_SERIALIZABLE,
    WRONG_REVISION,
    Anomaly,
    forbidden,
    refuted,
    title,
    weakest,
)
from gauntlet.checkers.txn.cycles import Cycles, find_cycles
from gauntlet.checkers.txn.graph import NAMES, RW
from gauntlet.checkers.txn.order import NoOrder, find_order
from gauntlet.checkers.txn.proof import BY_TIME, Order, needed, part_of
from gauntlet.checkers.txn.readings import Reading, read
from gauntlet.checkers.txn.records import Txn, Txns, Unsuitable, is_txn, read_txns
from gauntlet.checkers.txn.stories import tell
from gauntlet.checkers.txn.words import full
from gauntlet.checkers.verdict import CheckResult, Explanation, UnknownCause
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

NAME = "txn"

BY_ITEM = (
    "all reads are of single keys: G2 can be seen only as G2-item, phantoms by predicate are not looked for"
)


@dataclass(slots=True)
class Pass:
    """The anomalies and dependency cycles found in one pass over the transactions, either by their values or
    by etcd's revisions.
    """

    anomalies: dict[str, list[Anomaly]]
    counts: dict[str, int]
    cycles: Cycles
    edges: int


def check_transactions(run: Run, model: str | None = None) -> CheckResult:
    """Checks the run's transactions against a consistency model, by default the one that the run specifies or
    else strict-serializable.

    The verdict is unknown if no anomaly is found and the search for an order gives up. Raises ValueError for
    malformed transactions, and for a model that is not in `anomalies.MODELS`.
    """
    return check_txn(run, model)


@checker(NAME, "Transactions took effect one after the other, as strict serializability demands.", STRICT)
def check_txn(run: Run, tally: Tally, model: str | None = None) -> CheckResult:
    asked = model or model_of(run)
    against = forbidden(asked)
    with gc_paused():
        txns = read_txns(filter(is_txn, run.objects))
    if not txns.timed and needed(asked) == BY_TIME:
        raise ValueError(
            f"it has no invocations, and {asked} needs their times: give --isolation serializable,"
            " strong-session-serializable, or another level without real time"
        )
    if not any(txn.ok for txn in txns.real):
        why = "no transaction succeeded: there is nothing to check"
        return CheckResult(NAME, Verdict.UNKNOWN, why, exercised=False)
    clock, half = run.clock, (run.seconds or math.inf) / 2
    begun = clock() if clock else 0.0

    def is_late() -> bool:
        """Returns whether half of the time limit has passed. The search for more kinds of cycles then stops,
        because the verdict needs the other half.
        """
        return clock is not None and clock() > begun + half

    try:
        with gc_paused():
            found = read(txns)
            passes = {name: _finish(each, txns.real, tally, is_late) for name, each in found.items()}
    except Unsuitable as error:
        return CheckResult(NAME, Verdict.UNKNOWN, str(error))
    result, worst = _result(asked, against, txns, passes)
    with gc_paused():
        if worst is not None:
            _prove_anomaly(result, worst, passes, txns)
        elif not tally.known_bugs:  # after one of those there is no order
            _prove_order(result, find_order(found, txns, asked, run.clock, run.seconds), asked, tally)
    return result


def model_of(run: Run) -> str:
    """Returns the name of the consistency model that the run is to be checked against, by default
    strict-serializable.
    """
    return run.isolation or str(run.notes.get("consistency_model", STRICT_SERIALIZABLE))


def _prove_order(result: CheckResult, order: Order | NoOrder | None, asked: str, tally: Tally) -> None:
    """Settles the verdict of a transaction check that found no anomaly, from the search for an order of the
    transactions or versions that fits the consistency model `asked`.

    `result` stays valid, with a certificate, only if an order was found. It becomes invalid if none exists,
    and unknown if the search gave up.
    """
    if isinstance(order, Order):
        count = len(order.txns)
        text = f"an order of {count} transactions, executed serially by the verifier"
        result.details["certificate"] = {"kind": "order", "operations": count, "text": text}
    elif order is None:
        text = f"an order of each key's versions that has nothing that {asked} forbids"
        result.details["certificate"] = {"kind": "rules", "text": text}
    elif order.refuted:
        _refute(result, order, tally)
    else:
        result.verdict = Verdict.UNKNOWN
        result.summary = f"no anomaly was found, but not proven: {order.why}"
        result.details |= UnknownCause.TOO_MANY_ORDERS.details


def _refute(result: CheckResult, order: NoOrder, tally: Tally) -> None:
    named, least = list(order.refuted), ", ".join(weakest(order.models))
    told = " ".join(f"{full(txn)}." for txn in named)
    if "read-atomic" in order.models:
        text = "In any order of the versions, one of these sees a write of another and misses a second"
        anomaly = Anomaly(FRACTURED_READ, f"{text}: {told}", named)
    else:
        text = f"No order of the versions that these transactions wrote explains their reads at {least}"
        anomaly = Anomaly(NO_ORDER, f"{text}: {told}", named)
    if tally.excuses(_finding(anomaly)):
        return
    broken = [each for each in MODELS if each in (*order.models, *result.details["refuted_models"])]
    result.details |= {"refuted_models": broken, "weakest_refuted_models": weakest(broken)}
    result.verdict, result.summary = Verdict.INVALID, f"{anomaly.name}: not {least}"
    result.details["certificate"] = {"kind": "contradiction", "operations": len(named), "text": order.why}
    result.explanation = _explanation(anomaly, "")


def _prove_anomaly(result: CheckResult, worst: Anomaly, passes: dict[str, Pass], txns: Txns) -> None:
    which = next(name for name, each in passes.items() if worst in each.anomalies.get(worst.name, ()))
    part = part_of(worst, which, txns)
    text = f"{worst.name} of {len(worst.txns)} transactions"
    if part:
        text += f"; a history of {len(part)} transactions still shows it (checked again by itself)"
    if part and result.explanation is not None:
        result.explanation["shrunk"] = [txn.operation.id for txn in part]
    result.details["certificate"] = {"kind": "contradiction", "operations": len(part) or None, "text": text}


def _finish(reading: Reading, txns: Sequence[Txn], tally: Tally, is_late: Callable[[], bool]) -> Pass:
    cycles = find_cycles(reading.graph, is_late)
    anomalies: dict[str, list[Anomaly]] = {}
    counts: dict[str, int] = {}
    for each in reading.findings:
        for name, kept in each.kept.items():
            anomalies.setdefault(name, []).extend(kept)
        for name, count in each.counts.items():
            counts[name] = counts.get(name, 0) + count
    for name, found in cycles.kept.items():
        anomalies[name] = [tell(name, cycle, txns, reading.sources) for cycle in found]
        counts[name] = cycles.counts[name]
    left = {
        name: [each for each in kept if not tally.excuses(_finding(each))] for name, kept in anomalies.items()
    }
    return Pass({name: kept for name, kept in left.items() if kept}, counts, cycles, reading.graph.edges())


def _result(
    asked: str, against: set[str], txns: Txns, passes: dict[str, Pass]
) -> tuple[CheckResult, Anomaly | None]:
    """Returns the transaction check's result, and the anomaly chosen to explain it (None if the history is
    valid).

    `asked` is the consistency model, and `against` the anomalies that it forbids. `passes` has the anomalies
    that were found from the values, and those found from etcd's revisions.
    """
    every = [found for each in passes.values() for kept in each.anomalies.values() for found in kept]
    names = {found.counts_as for found in every}
    wrong = [found for found in every if found.counts_as in against or found.name == WRONG_REVISION]
    bad, broken = {found.name for found in wrong}, refuted(names)
    details: dict[str, Any] = {
        "model": asked,
        "transactions": sum(1 for txn in txns.real if txn.ok),
        "unknown": sum(1 for txn in txns.real if not txn.ok),
        "failed": len(txns.failed),
        "micro_operations": sum(len(txn.micro) for txn in txns.real),
        "refuted_models": broken,
        "weakest_refuted_models": weakest(broken),
        "note": BY_ITEM,
    } | {name: _details(each) for name, each in passes.items()}
    disagreement = _disagreement(passes, against)
    if disagreement:
        details["disagreement"] = disagreement
    count = details["transactions"]
    if not bad:
        also = f"; {asked} allows {', '.join(sorted(names))}" if names else ""
        summary = f"{count} transactions do not contradict {asked}{also}"
        return CheckResult(NAME, Verdict.VALID, summary, details), None
    first = min(wrong, key=lambda anomaly: (_rank(anomaly), len(anomaly.txns), _finding(anomaly).at_ns))
    not_kept = ", ".join(weakest(broken)) or "etcd's guarantee of revisions"
    summary = f"{', '.join(sorted(bad))}: not {not_kept}" + (f"; {disagreement}" if disagreement else "")
    return CheckResult(NAME, Verdict.INVALID, summary, details, _explanation(first, disagreement)), first


def _details(each: Pass) -> dict[str, Any]:
    return {
        "anomalies": dict(sorted(each.counts.items())),
        "edges": each.edges,
        "components": each.cycles.components,
        "largest_component": each.cycles.largest,
        "searched_to_the_end": each.cycles.complete,
        "first": [
            anomaly.to_json() for name in sorted(each.anomalies) for anomaly in each.anomalies[name][:3]
        ],
    }


def _disagreement(passes: dict[str, Pass], against: set[str]) -> str:
    if "by_revision" not in passes:
        return ""
    by_value = against & passes["by_value"].anomalies.keys()
    by_revision = passes["by_revision"].anomalies.keys() & (against | {WRONG_REVISION})
    if by_revision and not by_value:
        return "the values alone could be explained, the revisions cannot"
    if by_value and not by_revision:
        return "the revisions agree with each other, the values that were read do not"
    return ""


def _rank(anomaly: Anomaly) -> int:
    """Returns a sort key that puts the most convincing anomalies first.

    Transactions that contradict each other directly come first, then cycles (those without process and
    real-time edges before the others), then anomalies of a single transaction.
    """
    alone, cycle = len(anomaly.txns) < 2, bool(anomaly.steps)
    has_order_edges = anomaly.name.endswith(("-process", "-realtime"))
    return (4 if alone else 0) + (2 if cycle else 0) + (1 if has_order_edges else 0)


def _finding(anomaly: Anomaly) -> Finding:
    label, operations = f"{anomaly.name} ({title(anomaly.name)})", (txn.operation for txn in anomaly.txns)
    return Finding.of("", label, anomaly.text, *operations, code=anomaly.name)


def _expectations(anomaly: Anomaly) -> list[dict[str, Any]]:
    """Returns an expected/actual entry for each read-write edge of the anomaly's cycle: the other edges order
    the reader after the writer, so it should have seen the write.
    """
    return [
        {
            "operation": step["from"],
            "description": f"T{step['from']}",
            "reason": f"by the other steps it comes after T{step['to']}",
            "expected": f"it sees what T{step['to']} wrote",
            "got": step["text"],
        }
        for step in anomaly.steps
        if step["type"] == NAMES[RW]
    ]


def _explanation(anomaly: Anomaly, disagreement: str) -> Explanation:
    found = _finding(anomaly).to_json()
    return found | {
        "expectations": _expectations(anomaly),
        "steps": anomaly.steps,
        "disagreement": disagreement,
    }
