"""Shared code of the one-pass checkers for sets, counters and queues: reading operations and reporting
results.

Operations have the form that porcupine's models use, such as
``("add", 3)``. In a run's history, the tag `object` gives the kind of object and the tag `key` says which
one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from typing import Any

from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import KEPT, Finding, Tally
from gauntlet.checkers.object_words import WORDS as WORDS
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import watched_store
from gauntlet.checkers.verdict import CheckResult, UnknownCause, expectations_of
from porcupine import evidence
from porcupine.checking import Result
from porcupine.checking import check as search
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation, Outcome, failure_of
from porcupine.labels import describe_fully
from porcupine.model import Model
from porcupine.search import Budget, Verdict

SEARCHED = 5_000  # operations of one object, for `Run.locate`
LOCATE_SECONDS, LOCATE_BYTES = 2.0, 64 << 20
CONFIGURATIONS = 50_000  # of a search, beside `PER_OPERATION` for each operation
PER_OPERATION = 4
STANDALONE = 20  # times as many for a history of objects alone
NEVER = float("inf")
_OK, _UNKNOWN, _FAILED = Outcome.OK, Outcome.UNKNOWN, Outcome.FAILED


class Op:
    """An operation on one set, counter or queue.

    `argument` and `answer` are None if the operation has none. `end` is the time by which it is certainly
    over, which is infinite if its outcome is unknown. A check that infers the real outcome of such an
    operation updates the outcome and `end` here.
    """

    __slots__ = ("answer", "argument", "call", "end", "failed", "name", "ok", "operation", "unknown")

    def __init__(self, name: str, argument: Any, answer: Any, operation: Operation) -> None:
        self.name = name
        self.argument = argument
        self.answer = answer
        self.operation = operation
        self.call = operation.call_time_ns
        outcome, returned = operation.outcome, operation.return_time_ns
        self.ok, self.unknown, self.failed = outcome is _OK, outcome is _UNKNOWN, outcome is _FAILED
        self.end: float = returned if returned is not None and outcome is _OK else NEVER


by_call = attrgetter("call")
by_end = attrgetter("end")


@dataclass(slots=True)
class Report:
    """The result of checking one set, counter or queue.

    `unsuitable` gives the reason if the object cannot be judged. If `exact` is true, having no violations
    means that the history is linearizable.
    """

    violations: list[Finding] = field(default_factory=list)
    labels: Counter[str] = field(default_factory=Counter)
    details: dict[str, Any] = field(default_factory=dict)
    unsuitable: str = ""
    exact: bool = False
    searched: Result | None = None

    def add(self, label: str, text: Callable[[], str], *operations: Operation) -> None:
        """Counts a violation. Only the first `KEPT` violations of each label are stored, and `text` is called
        only for those.
        """
        self.labels[str(label)] += 1
        if self.labels[label] <= KEPT:
            self.violations.append(Finding.of("", label, text(), *dict.fromkeys(operations)))


def say(operation: Operation) -> str:
    return describe_fully(operation, WORDS)


def failed_writes(ops: Sequence[Op], name: str) -> dict[Hashable, Op]:
    """Returns, for each element, the first failed operation called `name`, including those that were
    converted to reads because of their error.
    """
    failed: dict[Hashable, Op] = {}
    for op in ops:
        if op.failed and op.name == name:
            failed.setdefault(op.argument, op)
        elif (failure := failure_of(op.operation)) and failure.call[0] == name:
            failed.setdefault(failure.call[1], op)
    return failed


def objects(operations: Iterable[Operation], kind: str, names: Collection[str]) -> dict[Hashable, list[Op]]:
    """Groups the operations on objects of the given kind by key, each group sorted by call time. Raises
    ValueError for an operation whose name is not in `names`.
    """
    found: dict[Hashable, list[Op]] = {}
    for operation in operations:
        call: Any = operation.call
        if operation.tags.get("object", kind) != kind:
            continue
        if not isinstance(call, tuple) or not call or call[0] not in names:
            raise ValueError(f"operation {operation.id}: {call!r} is no operation of a {kind}")
        key: Any = operation.tags.get("key")
        ops = found.get(key)
        if ops is None:
            ops = found[key] = []
        ops.append(Op(call[0], call[1] if len(call) > 1 else None, operation.response, operation))
    for ops in found.values():
        ops.sort(key=by_call)
    return found


def judge_objects(
    name: str,
    run: Run,
    tally: Tally,
    names: Collection[str],
    check: Callable[[Sequence[Op]], Report],
    model_of: Callable[[Sequence[Op]], Model[Any] | None],
) -> CheckResult:
    """Runs `check` on each of the run's objects of kind `name` separately, and returns the combined result.

    If the one-pass rules are not exact and found no violation, a linearizability search follows, provided
    that `model_of` returns a model. A search that gives up makes the verdict unknown, unless the store was
    watched. In that case the revisions order the underlying etcd calls, and the `etcd` check decides.
    """
    with gc_paused():
        found = objects(run.objects, name, names)
        reports = {key: check(ops) for key, ops in found.items()}
        for key, report in reports.items():
            _look_for_order(report, found[key], model_of, run)
    details: dict[str, Any] = {
        "operations": sum(map(len, found.values())),
        "parts": len(found),
        **_search_details([each.searched for each in reports.values() if each.searched is not None]),
        "keys": {
            str(key): report.details | {"violations": dict(report.labels)} for key, report in reports.items()
        },
    }
    violations = [
        each for report in reports.values() for each in report.violations if not tally.excuses(each)
    ]
    if violations:
        labels: Counter[str] = sum((report.labels for report in reports.values()), Counter())
        first = min(violations, key=lambda violation: (len(violation.operations) < 2, violation.at_ns))
        details["labels"] = dict(labels)
        details["first_violations"] = [
            {"label": each.label, "text": each.text, "operations": each.operations}
            for each in sorted(violations, key=lambda violation: violation.at_ns)[:KEPT]
        ]
        summary = ", ".join(f"{label}: {count}" for label, count in labels.most_common())
        part = next(key for key, each in reports.items() if first in each.violations)
        if (searched := reports[part].searched) is None and (searched := _locate(found[part], model_of, run)):
            details |= _search_details([searched]) | {"reason": details["reason"]}
        explanation = replace(first, part=None if part is None else str(part)).to_json()
        explanation["explained_operations"] = (
            evidence.summary(searched).get("explained") if searched is not None else None
        )
        if searched is not None and searched.explanation is not None and not explanation["expectations"]:
            explanation["expectations"] = expectations_of(searched.explanation)
        return CheckResult(name, Verdict.INVALID, summary, details, explanation)
    unsuitable = next((report.unsuitable for report in reports.values() if report.unsuitable), "")
    if unsuitable:
        return CheckResult(name, Verdict.UNKNOWN, unsuitable, details)
    if not any(op.ok for ops in found.values() for op in ops):
        why = f"no operation of a {name} succeeded"
        return CheckResult(name, Verdict.UNKNOWN, why, details, exercised=False)
    if details["reason"] and not (run.history and watched_store(run)):
        details |= UnknownCause.TOO_MANY_ORDERS.details
        return CheckResult(name, Verdict.UNKNOWN, f"not decided: {details['reason']}", details)
    summary = f"{details['operations']} operations on {len(found)} keys are consistent"
    if tally.known_bugs:
        summary += " but by known bugs"
    open_keys = sum(1 for report in reports.values() if not (report.exact or report.violations))
    if open_keys and run.history and watched_store(run):
        summary += f"; for {open_keys} of them the order is decided by the check etcd"
    elif open_keys:
        summary += (
            f" by the rules; whether an order explains all of it was not decided for {open_keys} of them"
        )
    return CheckResult(name, Verdict.VALID, summary, details)


def _search_details(results: Sequence[Result]) -> dict[str, Any]:
    undecided = [part.found for each in results for part in each.parts if part.verdict is Verdict.UNKNOWN]
    details: dict[str, Any] = {
        "configurations": sum(each.stats.configurations for each in results),
        "steps": sum(each.stats.steps for each in results),
        "reason": undecided[0].reason if undecided else "",
    }
    if undecided:
        details["crowded"] = [operation.id for operation in undecided[0].crowded]
    if len(results) == 1:
        numbers = evidence.summary(results[0])
        details["certificate"] = {name: numbers[name] for name in numbers if name not in ("kind", "text")}
    return details


def _look_for_order(
    report: Report, ops: Sequence[Op], model_of: Callable[[Sequence[Op]], Model[Any] | None], run: Run
) -> None:
    """Runs a linearizability search with a limited budget if the one-pass rules were inconclusive, and
    records the result in `report`.
    """
    if report.exact or report.violations or report.unsuitable:
        return
    model = model_of(ops)
    if model is None:
        report.details["order"] = "not looked for: no model has all these operations"
        return
    plain = [_for_model(op, model) for op in ops]
    most = CONFIGURATIONS * (1 if run.history else STANDALONE) + PER_OPERATION * len(ops)
    budget = Budget(configurations=most, seconds=run.seconds if run.clock else None)
    result = report.searched = search(plain, model, budget=budget, clock=run.clock)
    report.exact = result.verdict is not Verdict.UNKNOWN
    report.details["order"] = "found" if report.exact else f"not decided: {result.reason}"
    explanation = result.explanation
    if result.verdict is Verdict.INVALID and explanation is not None:
        report.details["order"] = "there is none"
        own = {op.operation.id: op.operation for op in ops}
        small = [own[each.id] for each in explanation.shrunk or explanation.operations]
        report.add(Code.NO_ORDER, lambda: f"No order explains these together. {explanation.text}", *small)


def _locate(
    ops: Sequence[Op], model_of: Callable[[Sequence[Op]], Model[Any] | None], run: Run
) -> Result | None:
    """Runs a linearizability search on a history that broke a rule, to show how far a valid order gets.

    Returns None if the search is skipped or aborted. That is harmless, as the verdict is already certain.
    """
    if not run.locate or len(ops) > SEARCHED or (model := model_of(ops)) is None:
        return None
    seconds = min(LOCATE_SECONDS, run.seconds or LOCATE_SECONDS)
    budget = Budget(CONFIGURATIONS + PER_OPERATION * len(ops), seconds if run.clock else None, LOCATE_BYTES)
    locate = partial(search, [_for_model(op, model) for op in ops], model, budget=budget, clock=run.clock)
    with suppress(MemoryError):
        return run.within(seconds, locate) if run.within else locate()
    return None


def _for_model(op: Op, model: Model[Any]) -> Operation:
    """Converts `op` to the operation that a porcupine model expects, with any outcome that the check
    inferred.
    """
    name = "get" if op.name == "read" and model.name == "counter" else op.name
    call = (name,) if op.argument is None else (name, op.argument)
    plain = replace(op.operation, call=call, response=op.answer)
    if plain.is_unknown and not op.unknown:
        plain.outcome = _OK if op.ok else _FAILED
        plain.return_time_ns = int(op.end) if op.ok else None
        plain.client = ("gave up", plain.id)  # whose client went on meanwhile
    return plain
