"""The current checks, with the arguments that they took in release 00ec67c."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import wraps
from inspect import signature
from typing import Any

from gauntlet.checkers import known_bugs, registry
from gauntlet.checkers.compat import run as records
from gauntlet.checkers.election import check as election
from gauntlet.checkers.etcd.watches import ALL_FROM, Delivery, Request, Watcher
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lease import check as lease
from gauntlet.checkers.lease import evidence
from gauntlet.checkers.lock import check as lock
from gauntlet.checkers.lock import records as lock_records
from gauntlet.checkers.lock.holds import Context
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import NEVER, Known
from gauntlet.checkers.verdict import CheckResult
from gauntlet.checkers.watch import check as watch
from gauntlet.checkers.watch.event_log import Effects, EventLog
from porcupine.history import Operation
from porcupine.search import Verdict

_BOUNDS = evidence.Bounds()


def _current(run: Run | records.Run) -> Run:
    return run.converted() if isinstance(run, records.Run) else run


def by_name(name: str) -> Callable[[Run | records.Run], CheckResult]:
    """Returns the named check, which accepts a run in the current or the old form. Raises ValueError for an
    unknown name.
    """
    check = registry.by_name(name)
    return lambda run: check(_current(run))


def judge(run: Run | records.Run, names: Iterable[str]) -> tuple[Verdict, list[CheckResult]]:
    """Runs the named checks and the statistics check `stats` on a run, in the current or the old form.
    Returns the overall verdict and each check's result.
    """
    return registry.judge(_current(run), names)


check_etcd = by_name("etcd")
check_watch = by_name("watch")
check_leases = by_name("lease")
check_locks = by_name("lock")
check_elections = by_name("election")


def _refining(judge_all: Callable[..., CheckResult], names: Sequence[str]) -> Callable[..., CheckResult]:
    """Wraps a check function so that a direct call recognizes etcd's known bugs, as a check run by name does.

    If the caller passes no `tally` (the collector of violations), the wrapper supplies one for the guarantees
    `names`, which gives a violation a more specific code if it looks like a known bug.
    """

    @wraps(judge_all)
    def refining(*arguments: Any, **options: Any) -> CheckResult:
        bound = signature(judge_all).bind(*arguments, **options).arguments
        return judge_all(**bound | {"tally": bound.get("tally") or Tally(names, refine=known_bugs.refine)})

    return refining


judge_leases = _refining(lease.judge_leases, lease.GUARANTEES)
judge_watchers = _refining(watch.judge_watchers, watch.GUARANTEES)


class Bounds(evidence.Bounds):
    """The lease check's timing tolerances, for callers written for Gauntlet's earlier release 00ec67c.

    It keeps that release's argument order, in which `drift` (the allowed clock drift) is fourth.
    """

    def __init__(
        self,
        late: int = _BOUNDS.late,
        linger: int = _BOUNDS.linger,
        settle: int = _BOUNDS.settle,
        drift: float = _BOUNDS.drift,
        **others: Any,
    ) -> None:
        super().__init__(late, linger, settle, drift=drift, **others)


@dataclass(frozen=True, slots=True)
class World:
    """The old form of `Context`, the input of the lock and election checks. It holds the changes made by
    every revision in place of the reconstructed store.
    """

    operations: Sequence[Operation]
    effects: Effects | None = None
    faults: Sequence[Mapping[str, Any]] = ()
    leader_changes: Sequence[int] | None = None
    bounds: Bounds = field(default_factory=Bounds)


def _context(world: World) -> Context:
    known = None
    if world.effects is not None:  # they are what a watch of all keys would have received in the end
        received = Delivery("events", NEVER, 0, events=EventLog(world.effects, ()).events)
        known = Known(
            Run(watches=[Watcher("", "", "", Request("\0", ALL_FROM, 1), 0, deliveries=[received])])
        )
    return Context(world.operations, known, world.faults, world.leader_changes, world.bounds)


def judge_locks(calls: Sequence[Operation], world: World) -> CheckResult:
    return lock.judge_locks(calls, _context(world))


def judge_elections(calls: Sequence[Operation], world: World) -> CheckResult:
    return election.judge_elections(calls, _context(world))


def recipes(history: Iterable[Operation]) -> list[Operation]:
    """Returns the history's operations on locks and elections. Raises ValueError if one is malformed."""
    return lock_records.recipes(records.Run(list(history)).converted())
