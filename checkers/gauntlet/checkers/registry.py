"""Finds checks by name (built in, installed as plugins, or given as `module:Class`) and runs them all in the
same way.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from importlib.metadata import entry_points
from itertools import pairwise
from traceback import walk_tb
from typing import Final

import msgspec
from gauntlet.checkers import known_bugs
from gauntlet.checkers.application.check import check_application
from gauntlet.checkers.auth.check import check_auth
from gauntlet.checkers.by_values import check_by_values
from gauntlet.checkers.check import GROUP as GROUP
from gauntlet.checkers.check import Check, Checker, of_class
from gauntlet.checkers.cluster.check import check_cluster
from gauntlet.checkers.compat.format1.names import REGISTER_CHECKS, check_registers, check_store
from gauntlet.checkers.cost import PYTHON as PYTHON
from gauntlet.checkers.cost import cost as cost
from gauntlet.checkers.election.check import check_elections
from gauntlet.checkers.etcd.calls import Range
from gauntlet.checkers.etcd.watches import Delivery
from gauntlet.checkers.explain.story import tell
from gauntlet.checkers.lease.check import check_leases
from gauntlet.checkers.lock.check import check_locks
from gauntlet.checkers.objects.counter import check_counters
from gauntlet.checkers.objects.queue import check_queues
from gauntlet.checkers.objects.sets import check_sets
from gauntlet.checkers.responses.check import check_responses
from gauntlet.checkers.run import CARRIED, Load, Run
from gauntlet.checkers.service.stats import check_stats
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.txn.checking import check_txn
from gauntlet.checkers.verdict import CheckResult, UnknownCause, overall
from gauntlet.checkers.watch.check import check_watch
from porcupine.history import HistoryError, Operation
from porcupine.names import imported, unknown, where
from porcupine.search import Verdict

FAILED: Final = "failed"  # in the details of a check that raised an exception: which

CHECKERS: dict[str, Checker] = {
    each.name: each
    for each in (
        *(check_stats, check_txn, check_sets, check_counters, check_queues, check_watch, check_leases),
        *(check_locks, check_elections, check_store, check_cluster, check_responses, check_auth),
        check_application,
        check_by_values,
    )
}
BESIDE: Final = ("cluster", "responses", "watch")
"""The names of the checks that are applied to every run, whatever its workload.

Each counts towards the verdict only if it found something to check.
"""


class UnknownCheck(ValueError):
    """Raised when no check has the given name. The message suggests a similar name or lists the available
    ones.
    """


def find(name: str) -> Checker:
    """Returns the check with the given name, or imports one named `module:Class`. Raises UnknownCheck if
    there is none.
    """
    if name in CHECKERS:
        return CHECKERS[name]
    class_name = name
    if ":" not in name:
        points = entry_points(group=GROUP)
        if name in points.names:
            class_name = points[name].value
        elif name in REGISTER_CHECKS:
            return replace(check_store, name=name, body=partial(check_registers, name))
        else:
            raise UnknownCheck(unknown("check", name, sorted({*CHECKERS, *points.names})))
    try:
        kind: type[Check] = imported("check", class_name, Check)
    except ValueError as error:
        raise UnknownCheck(str(error)) from error
    return of_class(name, kind)


def installed() -> dict[str, Checker]:
    """Returns the checks that other installed packages register as entry points, by name."""
    return {point.name: find(point.name) for point in entry_points(group=GROUP)}


def by_name(name: str) -> Callable[[Run], CheckResult]:
    """Returns a function that runs the named check on a run and returns its result."""
    return partial(_isolated, find(name), refusal=ValueError)


def judge(
    run: Run, names: Iterable[str], tell: Callable[[str], object] | None = None
) -> tuple[Verdict, list[CheckResult]]:
    """Runs the named checks and returns the overall verdict with each check's result.

    `stats` always runs too, because it decides whether the run proves anything. The callback `tell` receives
    the name of each check before that check begins.
    """
    results = []
    for name in dict.fromkeys((*names, "stats")):
        if tell is not None:
            tell(name)
        results.append(apply(find(name), run))
    return overall(results), results


def judge_one(name: str, run: Run) -> CheckResult:
    """Runs the named check and returns its result. Raises ValueError if a built-in check finds that the
    history is not of the kind it handles.
    """
    return apply(find(name), run, ValueError)


def apply(check: Checker, run: Run, refusal: type[Exception] = HistoryError) -> CheckResult:
    """Runs one check and returns its result, completed with its cost, its certificate and a self-contained
    explanation.

    `refusal` is the exception type with which a built-in check rejects its input. That exception propagates;
    any other error in the check makes the verdict unknown.
    """
    begun = run.clock() if run.clock is not None else 0.0
    result = _isolated(check, run, refusal)
    seconds = run.clock() - begun if run.clock is not None else None
    if check.name != "stats":
        result.details["certificate"] = _without_order(result) | result.details.get("certificate", {})
    result.details["cost"] = cost(result, run, seconds)
    return result


def applied(check: Checker, run: Run, refusal: type[Exception] = HistoryError) -> CheckResult:
    """Runs one check and returns its result, hiding the harness's own traffic if the check is a user's.

    A user's check may expect only the workload's writes. So it sees neither the requests that test liveness
    nor the harness's reads and deletes of data from earlier parts of a long run. `refusal` is the exception
    type with which a built-in check rejects its input; it propagates, as in `apply`.
    """
    if not check.module:
        return apply(check, run, refusal)
    load = run.load or Load("", (), False)
    triers = set(map(str, load.triers))

    def hidden(operation: Operation) -> bool:
        wide = isinstance(operation.call, Range) and operation.call.key == b"\0"
        inherited = run.continued and wide and operation.client not in load.clients
        return inherited or CARRIED in operation.tags or str(operation.client).partition("/")[0] in triers

    def is_earlier(delivery: Delivery) -> bool:
        return delivery.kind != "created" and delivery.at_ns < run.begin_ns

    history = [operation for operation in run.history if not hidden(operation)]
    watches = [
        replace(watcher, deliveries=[each for each in watcher.deliveries if not is_earlier(each)])
        for watcher in run.watches
        if str(watcher.client) not in triers
    ]
    shown = replace(run, history=history, watches=watches)
    if run.continued:
        known_store(run)
    shown.derived.update(run.derived)  # the store follows only from the whole history
    return apply(check, shown, refusal)


def _isolated(check: Checker, run: Run, refusal: type[Exception]) -> CheckResult:
    """Runs a check and turns an exception or a timeout into an unknown verdict, so that the results of other
    checks are not lost. A `refusal` raised by a built-in check propagates.
    """

    def work() -> CheckResult:
        run.refine = known_bugs.refine
        result = check(run)
        if run.undecoded and result.exercised and (check.name in CHECKERS or check.module):
            result = _incomplete(result, run)
        if result.explanation is not None:
            tell(result.explanation, run)
        msgspec.to_builtins(result.to_json())  # what cannot be stored is this check's failure
        return result

    try:
        result = work() if run.within is None or run.seconds is None else run.within(run.seconds, work)
    except MemoryError:
        return _too_large(check, "not decided: it needs more memory, or a shorter run")
    except BaseException as error:
        if isinstance(error, KeyboardInterrupt) or is_from_a_signal_handler(error):
            raise
        if isinstance(error, refusal) and not check.module:
            raise
        why = f"{type(error).__name__}: {error}{where(error, check.module or check.body.__module__)}"
        return CheckResult(check.name, Verdict.UNKNOWN, f"the check failed: {why}", {FAILED: why})
    return result or _too_large(check, f"not decided within {run.seconds:.3g} s")


def _too_large(check: Checker, summary: str) -> CheckResult:
    return CheckResult(check.name, Verdict.UNKNOWN, summary, UnknownCause.HISTORY_TOO_LARGE.details)


def is_from_a_signal_handler(error: BaseException) -> bool:
    """Returns whether a handler such as pytest-timeout's raised the error, and not the code it interrupted.
    A handler is recognised by its argument: Python passes it the frame that it is called from."""
    for (caller, _), (frame, _) in pairwise(walk_tb(error.__traceback__)):
        for value in frame.f_locals.values():
            if value is caller or (type(value) is tuple and value and value[-1] is caller):
                return True
    return False


def _incomplete(result: CheckResult, run: Run) -> CheckResult:
    """Replaces a check's result with an unknown verdict because some recorded traffic could not be decoded. A
    gap in a history can hide a violation or look like one.
    """
    first, more = run.undecoded[0], len(run.undecoded) - 1
    why = f"traffic of {first.process} to {first.member} at {first.at_ns / 1e9:.1f} s could not be decoded"
    summary = f"{why}: {first.reason}" + (f" (and {more} more)" if more else "")
    return CheckResult(
        result.name, Verdict.UNKNOWN, summary, result.details if result.name == "stats" else {}
    )


def _without_order(result: CheckResult) -> dict[str, str]:
    """Returns a summary of the evidence for a verdict (its certificate), for a check that only applies rules.

    Unlike a linearizability search, such a check produces no order of the operations, and needs none to show
    a violation.
    """
    if result.verdict is Verdict.VALID:
        but = ", apart from known bugs" if result.known_bugs else ""
        return {"kind": "rules", "text": f"every rule of this check held{but}; it gives no order"}
    if result.verdict is Verdict.UNKNOWN or result.explanation is None:
        return {"kind": "none", "text": "none"}
    count = len(result.explanation.get("operations") or result.explanation.get("records") or ())
    return {"kind": "rule", "text": f"a broken rule, shown by the {count} records that are named"}
