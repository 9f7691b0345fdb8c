"""The verdict on a history of etcd operations: guess, certify, go back where it must, search what stays open.

1. `witness.arrange` orders by revisions, `replay.certify` checks that order: valid histories mostly end here.
2. Two answered writes with one revision, or two revisions against real time, are proofs that it is invalid.
3. `resolve.Resolver` tries who took which gap and where answers without a revision stand. What it finds is
   certified again; what it exhausts is invalid.
4. `porcupine.search` with the whole-store model decides the rest, within bounds; its order is verified.

Keep-alives, TTL reads and lists of leases are left out: etcd does not promise that they are linearizable.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import attrgetter

from gauntlet.checkers.compat.store_model.gaps import Evidence
from gauntlet.checkers.compat.store_model.model import Etcd, relaxed, unordered, with_expiries
from gauntlet.checkers.compat.store_model.replay import Flaw, Start, certify, in_time
from gauntlet.checkers.compat.store_model.resolve import Resolved, Resolver, further
from gauntlet.checkers.compat.store_model.start import beginning
from gauntlet.checkers.compat.store_model.store import Lease, State, lease_key
from gauntlet.checkers.compat.store_model.witness import Witness, arrange
from gauntlet.checkers.etcd.calls import (
    KV,
    Grant,
    KeepAlive,
    Leases,
    Revoke,
    TimeToLive,
    answer_of,
    call_of,
    effective,
    shown_revision,
    writes,
)
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation
from porcupine.search import Budget, Clock, Verdict, search
from porcupine.tree import Tree
from porcupine.verify import verify


@dataclass(slots=True)
class Judgement:
    """`order` explains everything (valid) or is the longest prefix that was found."""

    verdict: Verdict
    how: str  # witness, replay with going back, search
    order: list[Operation]
    witness: Witness
    start: Start
    operations: list[Operation] = field(default_factory=list)
    flaw: Flaw | None = None
    """A contradiction of revisions with each other or with real time."""
    resolved: Resolved | None = None
    reason: str = ""
    kernel: str = "python"


def decide(
    operations: Sequence[Operation],
    *,
    start: Start | None = None,
    clock: Clock | None = None,
    seconds: float | None = None,
) -> Judgement:
    """Is there an order in which one etcd would have answered all this, in real time?"""
    with gc_paused():
        full = considered(operations)
        start = beginning(full) if start is None else start
        witness = arrange(full, start.revision)
        flaw = certify(full, witness.order, start, unordered)
    if flaw is None:
        return Judgement(Verdict.VALID, "witness", witness.order, witness, start, full)
    judgement = Judgement(Verdict.INVALID, "witness", [], witness, start, full)
    if witness.reused is not None:
        first, second = witness.reused
        judgement.flaw = Flaw(-1, second, "two writes have one revision", other=first)
        return judgement
    sure = [operation for operation in witness.order if id(operation) not in witness.guessed]
    judgement.flaw = in_time(sure, unordered)
    if judgement.flaw is not None:
        return judgement
    judgement = _resolve(judgement, sure, clock, seconds)
    if judgement.verdict is Verdict.INVALID and start != Start():
        judgement.verdict = Verdict.UNKNOWN
        judgement.reason = "the store held something before the history began, and nobody knows all of it"
    return judgement


_LEFT_OUT = frozenset({KeepAlive, TimeToLive, Leases})


def considered(operations: Sequence[Operation]) -> list[Operation]:
    """Those to order, by call, and the expiries of their leases."""
    kinds = set(map(type, map(_CALL, operations)))
    considered = list(operations)
    if kinds & _LEFT_OUT:
        considered = [each for each in operations if type(each.call) not in _LEFT_OUT]
    considered.sort(key=_CALLED)  # no cost where it is sorted
    return with_expiries(considered) if Grant in kinds else considered


_CALL, _CALLED = attrgetter("call"), attrgetter("call_time_ns")


def _resolve(
    judgement: Judgement, sure: Sequence[Operation], clock: Clock | None, seconds: float | None
) -> Judgement:
    """Steps 3 and 4."""
    full, witness = judgement.operations, judgement.witness
    placed = {id(operation) for operation in sure}
    floating = [each for each in full if each.is_ok and id(each) not in placed]
    unknown = [each for each in full if each.is_unknown]
    pool = [each for each in unknown if writes(call_of(each))]
    # A revocation may own a revision or not: what nobody else owns counts as a gap.
    revoked = [at for at, owner in witness.writes.items() if isinstance(owner.call, Revoke)]
    gaps = sorted([*witness.gaps, *revoked])
    evidence = Evidence(sure, gaps, pool) if gaps else None
    model = Etcd(first_state(judgement.start), evidence).for_part(full)
    revisions = list(map(_place, sure))
    judgement.how = "replay with going back"
    resolved = Resolver(sure, revisions, floating, unknown, model, evidence, witness.filled).run()
    judgement.resolved, judgement.order = resolved, resolved.order
    if resolved.complete and certify(full, resolved.order, judgement.start, unordered) is None:
        judgement.verdict = Verdict.VALID
        return judgement
    if resolved.exhausted:
        return judgement
    judgement.how = "search"
    loosened = relaxed(full)
    budget = Budget(20_000 + 4 * len(full), seconds if clock is not None else None)
    found = search(loosened, model, budget=budget, clock=clock)
    judgement.verdict, judgement.reason = found.verdict, found.reason
    if found.verdict is Verdict.VALID:
        verify(loosened, found.order, model)
        judgement.order = found.order
    else:
        judgement.resolved = further(resolved, found, model)
        judgement.order = judgement.resolved.order
    return judgement


def _place(operation: Operation) -> tuple[int, bool]:
    """(revision, does it surely take it). A revocation does if its lease has keys."""
    revision = shown_revision(call_of(operation), answer_of(operation))
    assert revision is not None, "only operations that show a revision are sure"
    return revision, effective(answer_of(operation))


def first_state(start: Start) -> State:
    """The model's state for a beginning."""
    keys: Tree[KV] = Tree()
    for kv in start.kvs:
        keys = keys.put(kv.key, kv)
    leases: Tree[Lease] = Tree()
    for number in start.leases:
        leases = leases.put(lease_key(number), Lease(None))
    return State(start.revision, -1, keys, leases, None, start.revision)
