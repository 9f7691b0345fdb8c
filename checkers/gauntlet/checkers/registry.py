"""The checks by name: those that come with Gauntlet, those that are installed, and those in anybody's module;
and the judgement of a whole run."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from importlib.metadata import entry_points
from typing import Any, Final, NamedTuple

from gauntlet.checkers.auth import check_auth
from gauntlet.checkers.check import Check, judged
from gauntlet.checkers.cluster import check_cluster
from gauntlet.checkers.counter import check_counters
from gauntlet.checkers.election.check import check_elections
from gauntlet.checkers.history import Run
from gauntlet.checkers.lease.check import check_leases
from gauntlet.checkers.lock.check import check_locks
from gauntlet.checkers.queue import check_queues
from gauntlet.checkers.sets import check_sets
from gauntlet.checkers.stats import check_stats
from gauntlet.checkers.story import tell
from gauntlet.checkers.txn import check_transactions
from gauntlet.checkers.v1.names import REGISTER_CHECKS, check_registers, check_store
from gauntlet.checkers.verdict import CheckResult, overall
from gauntlet.checkers.watch.check import check_watch
from porcupine.names import imported, unknown
from porcupine.search import Verdict

PYTHON = "python"  # the kernel of checks that search nothing

GROUP: Final = "gauntlet.checks"  # of entry points


class Checker(NamedTuple):
    judge: Callable[[Run], CheckResult]
    about: str  # what a valid verdict means, in a sentence


CHECKERS: dict[str, Checker] = {
    "stats": Checker(
        check_stats, "Enough operations succeeded outside faults for the run to prove anything."
    ),
    "txn": Checker(
        check_transactions, "Transactions took effect one after the other, as strict serializability demands."
    ),
    "set": Checker(check_sets, "No element that was added is lost, and none shows that nobody added."),
    "counter": Checker(check_counters, "Every number read is a sum of adds that were possible by then."),
    "queue": Checker(
        check_queues, "Elements leave in the order in which they came, each once, and none is lost."
    ),
    "watch": Checker(check_watch, "Watchers are told every event once, in order, and resume without a gap."),
    "lease": Checker(
        check_leases,
        "A lease lives as long as it is kept alive, ends when it is not, and its keys go with it.",
    ),
    "lock": Checker(
        check_locks, "A lock is granted in the order of the requests, to one living lease at a time."
    ),
    "election": Checker(
        check_elections, "There is one leader at a time, and observers never see an older one."
    ),
    "etcd": Checker(
        check_store,
        "Every answer is what the store held at its revision, none is stale, and each write happened once.",
    ),
    "cluster": Checker(
        check_cluster, "What members say of themselves agrees: terms, hashes, members and alarms."
    ),
    "auth": Checker(
        check_auth, "Nobody is answered without the right to ask, and nobody refused who has it."
    ),
}


class UnknownCheck(ValueError):
    """A name that no check has; the message says which was meant, or which there are."""


def find(name: str) -> Checker:
    """The check of that name; `module:Class` names any."""
    if name in CHECKERS:
        return CHECKERS[name]
    points = entry_points(group=GROUP)
    if name in REGISTER_CHECKS and name not in points.names:
        return Checker(partial(check_registers, name), CHECKERS["etcd"].about)
    if ":" not in name and name not in points.names:
        raise UnknownCheck(unknown("check", name, sorted({*CHECKERS, *points.names})))
    try:
        kind: type[Check] = imported("check", name if ":" in name else points[name].value, Check)
    except ValueError as error:
        raise UnknownCheck(str(error)) from error
    return Checker(partial(judged, name, kind), kind.about())


def installed() -> dict[str, Checker]:
    """The checks of other packages."""
    return {point.name: find(point.name) for point in entry_points(group=GROUP)}


def by_name(name: str) -> Callable[[Run], CheckResult]:
    """What judges a run by that name."""
    return find(name).judge


def judge(
    run: Run, names: Iterable[str], tell: Callable[[str], object] | None = None
) -> tuple[Verdict, list[CheckResult]]:
    """Run the named checks, and always `stats`: it knows whether the run proves anything. `tell` gets the
    name of each check before it begins."""
    results = []
    for name in dict.fromkeys((*names, "stats")):
        if tell is not None:
            tell(name)
        results.append(judge_one(name, run))
    return overall(results), results


def judge_one(name: str, run: Run) -> CheckResult:
    """One check, with its cost, what stands behind its verdict, and an explanation that explains itself."""
    begun = run.clock() if run.clock is not None else 0.0
    result = by_name(name)(run)
    seconds = run.clock() - begun if run.clock is not None else None
    if result.explanation is not None:
        tell(result.explanation, run)
    if name != "stats":
        result.details["certificate"] = _without_order(result) | result.details.get("certificate", {})
    result.details["cost"] = cost(result, run, seconds)
    return result


def cost(result: CheckResult, run: Run, seconds: float | None) -> dict[str, Any]:
    """What a check took: the same fields for each. None: not measured, or (steps, search_bytes) no search.

    steps: of the model. search_bytes: an estimate of what the search held at once. peak_memory_bytes: of the
    whole process, up to the end of this check.
    """
    found = result.details.get("certificate") or {}
    return {
        "kernel": found.get("kernel", PYTHON),
        "operations": result.details.get("operations", len(run.history)),
        "steps": found.get("steps"),
        "search_bytes": found.get("peak_bytes"),
        "peak_memory_bytes": run.memory() if run.memory is not None else None,
        "seconds": None if seconds is None else round(seconds, 3),
    }


def _without_order(result: CheckResult) -> dict[str, str]:
    """Of checks that hold a history against rules: they know of no order, and need none to refute."""
    if result.verdict is Verdict.VALID:
        return {"kind": "rules", "text": "every rule of this check held; it gives no order"}
    if result.verdict is Verdict.UNKNOWN or result.explanation is None:
        return {"kind": "none", "text": "none"}
    count = len(result.explanation.get("operations") or result.explanation.get("records") or ())
    return {"kind": "rule", "text": f"a broken rule, shown by the {count} records that are named"}
