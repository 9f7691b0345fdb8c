"""Keeps the function `decide` of Gauntlet's first release (commit 00ec67c), which returns whether a history
is linearizable, together with the order.

The `etcd` check first tries to refute the history. If it cannot, a search looks for an order, beginning with
the writers that the check has inferred. Keep-alives, TTL reads and lists of leases are left out: etcd does
not guarantee that they are linearizable.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from gauntlet.checkers import known_bugs
from gauntlet.checkers.compat.model import RELEASED, Etcd, relaxed, tolerated, with_expiries
from gauntlet.checkers.compat.start import Start, beginning
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.timeline.known import Known, known_store
from gauntlet.checkers.timeline.store import Store
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation
from porcupine.search import Budget, Clock, SearchResult, Verdict, search
from porcupine.verify import verify

CONFIGURATIONS: Final = 20_000  # of a search, and four more for each operation


class Witness(NamedTuple):
    """The write behind each revision. `writes` has the acknowledged writes, `gaps` the revisions without one,
    and `filled` the calls that are guessed to have created those revisions.
    """

    writes: Mapping[int, Operation]
    gaps: Sequence[int]
    filled: Mapping[int, c.Call]


class Flaw(NamedTuple):
    """A violated rule, and the one or two operations that show it."""

    place: int
    operation: Operation | None
    reason: str
    expected: object = None
    got: object = None
    other: Operation | None = None


@dataclass(slots=True)
class Judgement:
    """The result of `decide`. If the verdict is valid, `order` is a linearization of all operations.
    Otherwise it is the longest prefix of one that was found.
    """

    verdict: Verdict
    how: str  # witness, search
    order: list[Operation]
    witness: Witness
    start: Start
    operations: list[Operation] = field(default_factory=list)
    flaw: Flaw | None = None
    resolved: None = None
    reason: str = ""
    kernel: str = "python"


def decide(
    operations: Sequence[Operation],
    *,
    start: Start | None = None,
    clock: Clock | None = None,
    seconds: float | None = None,
) -> Judgement:
    """Decides whether the operations are linearizable: whether a single etcd would have given these responses
    in some order that respects real time.
    """
    with gc_paused():
        full = considered(operations)
        start = beginning(full) if start is None else start
        known, flaw = _by_the_rules(
            [op for op in full if not isinstance(op.call, c.Expire) or op.is_ok], start
        )
        witness = Witness(known.acknowledged, known.inference.gaps, known.inference.chosen)
        judgement = Judgement(Verdict.INVALID, "witness", [], witness, start, full, flaw)
        loosened = relaxed(full)
        recorded = dict(zip(map(id, loosened), full, strict=True))
        plain = Etcd(start.state()).for_part(full)
        configurations = (0 if flaw else CONFIGURATIONS) + 4 * len(full)
        budget = Budget(configurations, seconds if clock is not None else None)
        for attempt, found in enumerate(_searches(loosened, plain, witness, budget, clock)):
            judgement.how = "search" if attempt else "witness"
            if flaw or found.verdict is Verdict.VALID:
                break
        judgement.order = [recorded[id(operation)] for operation in found.order]
        if found.verdict is Verdict.VALID:
            verify(loosened, found.order, plain)
            judgement.verdict, judgement.flaw = Verdict.VALID, None
        elif found.verdict is Verdict.INVALID and start != Start() and not flaw:
            judgement.verdict = Verdict.UNKNOWN
            judgement.reason = "the store held something before the history began, and not all of it is known"
        elif not flaw:
            judgement.verdict, judgement.reason = found.verdict, found.reason
    return judgement


def _searches(
    operations: Sequence[Operation], model: Etcd, witness: Witness, budget: Budget, clock: Clock | None
) -> Iterator[SearchResult]:
    """Yields the results of successive searches for a linearization, each less constrained by the guesses in
    `witness` about which call created which revision.

    The guesses ignore leases and compactions, so they can be wrong. Each further search drops more of them
    near where the previous search got stuck, and the last drops all.
    """
    guess: dict[int, c.Call | None] = dict(witness.filled)
    furthest, reopened = 0, 1
    while True:
        begun = clock() if clock else 0.0
        guided = Etcd(model.start, dict.fromkeys(witness.writes) | guess)
        yield (found := search(operations, guided, budget=budget, clock=clock))
        if clock and budget.seconds is not None:
            budget = replace(budget, seconds=max(0.001, budget.seconds - (clock() - begun)))
        if not guess:
            return
        stuck = max((model.hint(operation) or 0 for operation in found.order), default=0)
        furthest, reopened = max(stuck, furthest), 2 if stuck > furthest else 4 * reopened
        for gap in [gap for gap in guess if gap <= furthest + 2][-reopened:] or list(guess):
            del guess[gap]


def considered(operations: Sequence[Operation]) -> list[Operation]:
    """Returns the operations that a linearization must order, sorted by call time, plus the expiries of their
    leases. Keep-alives, TTL reads and lists of leases are left out.
    """
    ordered = (op for op in operations if not isinstance(op.call, (c.KeepAlive, c.TimeToLive, c.Leases)))
    return with_expiries(sorted(ordered, key=lambda operation: operation.call_time_ns))


def _by_the_rules(operations: Sequence[Operation], start: Start) -> tuple[Known, Flaw | None]:
    flaws: list[Flaw] = []

    class Flaws(Tally):
        def fail(self, finding: Finding, *named: Operation) -> None:
            if not self.excuses(finding):
                last, other, *_ = *reversed(named), None, None
                expected, got = finding.due or (None, None)
                flaws.append(Flaw(-1, last, finding.label, expected, got, other))

    new = start == Start()
    run = Run(operations, direct=new, known=tolerated, model=RELEASED, flags=(), refine=known_bugs.refine)
    if new:
        run.derived[known_store] = Known(run, Store())
    check_etcd.body(run, Flaws(tuple(check_etcd.guarantees), tolerated))
    return known_store(run), next(iter(flaws), None)
