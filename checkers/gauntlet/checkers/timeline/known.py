"""Reconstructs the store's contents at every revision, as far as the history shows them.

The sources, in order of preference, are watchers of the whole store, acknowledged writes, and inference from
all responses together (`inferred`). But a write's own response outweighs watchers that disagree with each
other, or that lack some of its deletes.

Under the trait `skipped-revisions`, a revision is empty if a watcher of the whole store went past it, and no
event and no answered write has it. If a key did change there, later responses contradict that. Such revisions
are never enumerated, because a store may use timestamps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from typing import Any, Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import is_recipe, puts
from gauntlet.checkers.etcd.watches import Event, Watcher, order
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.model.compare import Difference
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Run, once
from gauntlet.checkers.timeline.compactions import ANY, Compactions
from gauntlet.checkers.timeline.inferred import Inference, store_pairs
from gauntlet.checkers.timeline.misreported import written_at_first
from gauntlet.checkers.timeline.observations import named, observations
from gauntlet.checkers.timeline.passed import Passed
from gauntlet.checkers.timeline.possible import merged
from gauntlet.checkers.timeline.shown import Seen, Shown
from gauntlet.checkers.timeline.store import EVERYTHING, Store
from gauntlet.checkers.traits import Trait
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation

Scope = tuple[bytes, bytes]

NEVER: Final = 1 << 62
SLACK: Final = 200  # revisions in a row that are inferred although the history has no writer for them
BY_OTHERS: Final = 500_000  # the same where other clients write
_WRITTEN: Final = (c.PutAnswer, c.DeleteAnswer, c.TxnAnswer)


class Known:
    """The store's contents at every revision, reconstructed from a run's history, and how certain they are.

    - `store`: the changes of all revisions.
    - `shown`: the highest revision observed by any given time.
    - `disputed`: the revisions for which watchers received different events.
    - `outvoted`: what the minority received for the first disputed revision.
    - `watched`: whether any client watched the whole store.
    - `acknowledged`: the acknowledged writes, by the revision in their response.
    - `model`: the model of etcd with the most lenient limits that a member can have.
    - `complete`: whether only the history's calls and the leases that it shows can have created revisions.
    - `ceiling`: the highest revision that those can have created.
    """

    def __init__(self, run: Run, start: Store | None = None) -> None:
        """Reconstructs the store from the run. `start` is the store before the history began, for use when no
        client watched it and it is known to be new.
        """
        operations, watchers, own_prefix = run.history, run.watches, run.own_prefix
        self.model = run.models()[1]
        # An application's watches may start before the history does.
        begun = _beginning(run, [each for each in watchers if each.client not in run.processes])
        self.watched = begun is not None
        scope, self.store = begun or (EVERYTHING, start or _first_shown(operations))
        # Earlier clients may have compacted up to there. That takes no revision, so also in a store at 1.
        self.inherited = self.store.first if self.watched or _first_revision(operations) < NEVER else ANY
        new = start is not None or (run.alone and self.store.first == 1)
        self.compactions = Compactions(operations, -1 if new else self.inherited, run.others_compact)
        answered: dict[int, Operation] = {}
        for operation in operations:
            answer = c.answer_of(operation)
            if operation.is_ok and c.effective(answer):
                answered.setdefault(answer.revision or 0, operation)
        self.acknowledged = answered
        told: dict[int, Sequence[Change]] = {}
        agreeing: Counter[int] = Counter()  # with the first watcher
        others: dict[int, list[Sequence[Change]]] = {}
        seen: list[Seen] = []
        for watcher in watchers if self.watched else ():
            if _scope(watcher) != scope:
                continue
            who = f"a watch on {watcher.member}"
            for at_ns, revision, changes in _revisions(watcher):
                known = told.setdefault(revision, changes)
                if known is changes or known == changes:
                    agreeing[revision] += 1
                else:
                    others.setdefault(revision, []).append(changes)
                seen.append((at_ns, revision, who))
        self.disputed = []
        for revision, versions in sorted(others.items()):
            versions[:0] = [told[revision]] * agreeing[revision]
            told[revision], is_settled = _decide(versions, answered.get(revision))
            if not is_settled:
                self.disputed.append(revision)
        for revision, write in answered.items() if scope == EVERYTHING else ():
            if revision in told and _lacks_deletes(told[revision], write):
                del told[revision]
        self.outvoted = [
            (at, each) for at in self.disputed[:1] for each in others[at] if each != told.get(at)
        ]
        self.shown = Shown(operations, seen)
        last = max((self.store.last, *told, *answered))
        newest = self.shown.before(NEVER)
        if newest is not None and not self.watched:
            last = max(last, newest[1])
        self.shared = own_prefix is not None or scope != EVERYTHING
        leased = sum(kv.lease != 0 for kv in store_pairs(self.store))
        unacknowledged = _unacknowledged(operations) + leased
        whole = [watcher for watcher in watchers if _scope(watcher) == scope]
        self.may_skip = Trait.SKIPPED_REVISIONS in run.traits
        passed = Passed(whole)
        marks = {*told, *answered, last}  # the revisions that are known to have been reached
        is_sparse = self.may_skip and self.watched
        if is_sparse:
            events = (event for watcher in watchers for sent in watcher.deliveries for event in sent.events)
            marks.update(event.mod_revision for event in events)
            told = {end: () for _, end in passed.spans if end not in marks} | told
            last = max((last, *told))
            marks.update(told, (start - 1 for start, _ in passed.spans))
        reached = sorted(revision for revision in marks if self.store.last < revision <= last)
        unexplained = [
            (low, high)
            for low, high in pairwise([self.store.last, *reached])
            if high > low + 1 and not (is_sparse and passed.covers(low + 1, high - 1))
        ]
        self.jump = self._jump(operations, unexplained, SLACK + unacknowledged)
        self.complete = self.store.whole and not (self.shared or self.may_skip)
        self.ceiling = last + unacknowledged if self.complete else NEVER
        if self.jump is not None:
            last = self.jump[0]
        gaps = {at for at in reached if at <= last and at not in told and at not in answered}
        gaps.update(at for low, high in unexplained if high <= last for at in range(low + 1, high))
        if scope != EVERYTHING:  # who is told nothing of a revision knows that it changed other keys
            told = {at: () for at in gaps if passed.covers(at, at)} | told
            gaps.difference_update(told)
        glimpses = _glimpses(watchers, told)
        excused = partial(_excused, Tally((), run.known, refine=run.refine))
        elections: dict[int, Operation] = {}
        if gaps and self.watched and scope == EVERYTHING:
            elections = _campaigns(operations, gaps, self.shown) | _proclamations(operations, gaps)
        self.inference = Inference(
            [*operations, *elections.values()] if elections else operations,
            self.store,
            told,
            answered | elections if elections else answered,
            self.shown,
            last,
            glimpses,
            self.model,
            excused,
            sorted(gaps.difference(elections)),
            self.may_skip,
        )
        if own_prefix is not None and self.inference.gaps:
            unwatched = {gap for gap in self.inference.gaps if not passed.covers(gap, gap)}
            self.inference.allow_others(unwatched, own_prefix)
        self.inference.run()
        unsure = [*self.inference.gaps[:1], *self.disputed[:1]]
        self._until = min(unsure, default=NEVER)

    def began_by(self, revision: int, moment: int) -> bool | None:
        """Returns whether the write that created `revision` had been called by the time `moment`, or None if
        the history does not show that.
        """
        if write := self.acknowledged.get(revision):
            return write.call_time_ns <= moment
        seen = self.shown.first(revision)
        return True if seen is not None and seen[0] <= moment else None

    def _jump(
        self, operations: Sequence[Operation], unexplained: Iterable[tuple[int, int]], most: int
    ) -> tuple[int, int] | None:
        """Finds an impossible leap in the store's revision. Returns the first two known revisions with more
        revisions between them than clients can have written, or None.

        `unexplained` are the candidate (low, high) pairs, and `most` is the largest distance that the
        history's own calls can explain. Reconstructing the store stops at such a leap, because it takes time
        and memory for every revision.
        """
        for low, high in unexplained:
            if high - low > most and (
                not self.shared or high - low > BY_OTHERS or self._went_back(operations, high)
            ):
                return low, high
        return None

    def _went_back(self, operations: Sequence[Operation], revision: int) -> bool:
        """Returns whether the history's last write got a revision below `revision`, although `revision` had
        been observed before that write was called.
        """
        last = next((each for each in reversed(operations) if c.effective(c.answer_of(each))), None)
        if last is None or (shown := self.shown.before(last.call_time_ns)) is None:
            return False
        return (c.answer_of(last).revision or NEVER) < revision <= shown[1]

    def is_exact(self, revision: int) -> bool:
        """Returns whether the store's contents at `revision` are known without any guessed or disputed
        revision up to it.
        """
        return self.store.first <= revision <= self.store.last and revision < self._until

    def tells(self, revision: int, key: bytes = b"") -> bool:
        """Returns whether the store's contents at `revision` are certain: the store was watched, and no
        revision up to it was guessed. If `key` is given, the watched range must also cover the prefix `key/`.
        """
        known = self.watched and self.is_exact(revision)
        return known and (not key or self.store.covers(key + b"/", key + b"0"))


def _decide(versions: Sequence[Sequence[Change]], write: Operation | None) -> tuple[Sequence[Change], bool]:
    """Chooses a revision's changes from the differing versions that watchers received, and returns them with
    whether they are certain.

    They are certain if the write's response confirms them and the other watchers merely missed a part.
    """
    confirmed = [changes for changes in versions if write and _is_confirmed(changes, write)]
    chosen = max(confirmed or versions, key=versions.count)
    return chosen, bool(confirmed) and all(set(changes) <= set(chosen) for changes in versions)


def _is_confirmed(changes: Sequence[Change], write: Operation) -> bool:
    """Returns whether `changes` has exactly the puts that the write's response reports, and the same number
    of deletes.
    """
    values = {key: kv.value for key, kv in changes if kv is not None}
    written = list(_executed_puts(c.call_of(write), c.answer_of(write)))
    return (
        values.keys() == {put.key for put in written}
        and all(put.ignore_value or values[put.key] == put.value for put in written)
        and len(changes) - len(values) == _deleted(c.answer_of(write))
    )


def _lacks_deletes(changes: Sequence[Change], write: Operation) -> bool:
    deleted = _deleted(c.answer_of(write))
    return deleted > 0 and sum(kv is None for _, kv in changes) < deleted


def _executed_puts(call: c.Call, response: c.Answer) -> Iterator[c.Put]:
    if isinstance(call, c.Put):
        yield call
    elif isinstance(call, c.Txn) and isinstance(response, c.TxnAnswer):
        branch = call.success if response.succeeded else call.failure
        for request, inner in zip(branch, response.answers or (), strict=False):
            yield from _executed_puts(request, inner)


def _deleted(response: c.Answer) -> int:
    """Returns how many keys the response reports as deleted, including those in nested txn responses."""
    if isinstance(response, c.TxnAnswer):
        return sum(map(_deleted, response.answers or ()))
    return (response.deleted or 0) if isinstance(response, c.DeleteAnswer) else 0


def _campaigns(operations: Sequence[Operation], unseen: Container[int], shown: Shown) -> dict[int, Operation]:
    """Explains revisions by election Campaign calls, which put a key internally. Returns that put by
    revision, for each of the revisions `unseen` (which nothing else reports) that a Campaign's response shows
    it created.

    A campaign is skipped if another call with the same name and lease may have created the key with a
    different value. `shown` says when clients saw which revisions.
    """
    contenders: dict[tuple[bytes, int], list[Operation]] = {}
    for operation in operations:
        if is_recipe(call := operation.call) and "name" in call.request:
            name = c.data(call.request["name"])
            contenders.setdefault((name, call.request.get("lease", 0)), []).append(operation)
    found = {}
    for first, *others in contenders.values():
        campaign: Any = first.call
        leader: Any = first.response.get("leader", {}) if isinstance(first.response, dict) else {}
        revision, returned = leader.get("rev", 0), first.return_time_ns or NEVER
        is_alone = all(other.call_time_ns > returned for other in others)
        if is_alone and revision in unseen and shown.reached(first.call_time_ns) < revision:
            value = c.data(campaign.request.get("value", ""))
            put = c.Put(c.data(leader["key"]), value, leader.get("lease", 0))
            found[revision] = replace(first, call=put, response=c.PutAnswer(revision))
    return found


def _proclamations(operations: Sequence[Operation], unseen: Container[int]) -> dict[int, Operation]:
    """Explains revisions by election Proclaim calls, which put a key internally. Returns that put by
    revision, for each of the revisions `unseen` (which nothing else reports) that a Proclaim created.

    A Proclaim response carries the header of the txn behind it.
    """
    found: dict[int, Operation] = {}
    for operation in operations:
        call, response = operation.call, operation.response
        if is_recipe(call) and call.rpc == "Election/Proclaim" and isinstance(response, dict):
            leader, revision = call.request.get("leader", {}), response.get("header", {}).get("revision", 0)
            if revision in unseen and "key" in leader:
                value = c.data(call.request.get("value", ""))
                put = c.Put(c.data(leader["key"]), value, leader.get("lease", 0))
                found[revision] = replace(operation, call=put, response=c.PutAnswer(revision))
    return found


def _unacknowledged(operations: Iterable[Operation]) -> int:
    """Returns an upper bound on the number of revisions that the history's calls created without a response
    that reports them.

    A call to the lock service can create three: by putting its key, by deleting the key, and through its
    lease.
    """
    return 3 * sum(
        each.is_unknown
        or isinstance(each.call, (c.Grant, c.Revoke, c.Expire))
        or is_recipe(each.call)
        or (isinstance(each.response, _WRITTEN) and (c.untold(each.response) or not each.response.revision))
        for each in operations
    )


def _excused(tally: Tally, found: Difference, operation: Operation) -> bool:
    finding = Finding("reads", found.label, "", code=found.code.id, evidence=found.evidence)
    return tally.excuses(finding, operation)


def _glimpses(watchers: Iterable[Watcher], told: Container[int]) -> dict[int, dict[bytes, c.KV]]:
    """Returns, by revision, the pairs that watchers received for revisions whose complete changes no watcher
    received (those not in `told`).
    """
    found: dict[int, dict[bytes, c.KV]] = {}
    for watcher in watchers:
        for delivery in watcher.deliveries:
            for event in delivery.events if delivery.kind == "events" else ():
                if event.mod_revision not in told and event.value is not None:
                    change = _change(event)
                    assert change.kv is not None
                    found.setdefault(event.mod_revision, {}).setdefault(change.key, change.kv)
    return found


def _scope(watcher: Watcher) -> Scope | None:
    request = watcher.request
    if request.filtered or not request.range_end:
        return None
    return order(request.key), order(request.range_end)


def _beginning(run: Run, watchers: Sequence[Watcher]) -> tuple[Scope, Store] | None:
    """Returns the widest watched key range that contains all other watches, with the store's initial contents
    in that range, or None if there is no such range.

    The store starts empty if the watch began at the first revision. Otherwise it starts with what the first
    read of the whole range returned.
    """
    scopes: dict[Scope, int] = {}
    for watcher in watchers:
        scope = _scope(watcher)
        if scope is not None:
            scopes[scope] = min(watcher.request.start_revision or NEVER, scopes.get(scope, NEVER))
    for scope in sorted(scopes, key=lambda each: (each[1] != c.FROM_KEY, each)):
        if scope != EVERYTHING and not _holds_all(scope, watchers):
            continue
        if scopes[scope] <= 2 and not run.continued:
            return scope, Store(1, written_at_first(run), scope)
        for operation in (each for each in run.history if each.call_time_ns >= run.begin_ns):
            answer: Any = operation.response
            if operation.is_ok and operation.call == c.Range(*scope) and isinstance(answer, c.RangeAnswer):
                return scope, Store(answer.revision or 1, answer.kvs or (), scope)
    return None


def _holds_all(scope: Scope, watchers: Iterable[Watcher]) -> bool:
    asked = {(order(watcher.request.key), order(watcher.request.range_end)) for watcher in watchers}
    return all(Store(scope=scope).covers(*each) for each in asked)


def _first_revision(operations: Sequence[Operation]) -> int:
    """Returns the highest revision that the store can have had when the history began, or NEVER if no
    response shows one. Serializable reads are ignored, because they may be stale.
    """
    first = NEVER
    for operation in operations:
        ours = (
            operation.is_ok and isinstance(operation.call, c.CALLS) and not c.is_serializable(operation.call)
        )
        revision = c.shown_revision(c.call_of(operation), c.answer_of(operation)) if ours else None
        if revision is not None:
            first = min(first, revision - c.effective(c.answer_of(operation)))
    return first


def _first_shown(operations: Sequence[Operation]) -> Store:
    """Returns the store's initial contents for a history in which no client watched it.

    The store is empty if it began at revision 1. Otherwise it holds what later responses reveal about its
    first revision.
    """
    if (first := _first_revision(operations)) == NEVER:
        return Store(max(1, Shown(operations).reached(NEVER)), whole=False)
    if first <= 1:
        return Store()
    responded = [op for op in operations if op.is_ok and isinstance(op.call, c.REQUESTS)]
    responded = [op for op in responded if c.answer_of(op).revision is not None]
    names = sorted({key for operation in responded for key in named(operation)})
    first_put: dict[bytes, int] = {}
    for operation in reversed(operations):
        first_put |= {put.key: operation.call_time_ns for put in puts(operation.call)}
    held: dict[bytes, c.KV] = {}
    for operation in responded:
        response = operation.response
        whole = operation.call == c.Range(*EVERYTHING) and isinstance(response, c.RangeAnswer)
        if whole and c.answer_of(operation).revision == first:
            return Store(first, getattr(response, "kvs", None) or ())
        for key, (at, kv, _) in observations(operation, names):
            if kv is None or at < first:
                continue
            if (kv.mod_revision or NEVER) <= first or (
                kv.mod_revision is None and first_put.get(key, NEVER) >= operation.call_time_ns
            ):
                held[key] = merged(held.get(key, kv), kv) or kv
            elif (kv.create_revision or NEVER) <= first:
                held.setdefault(key, c.KV(key, None, kv.create_revision, None, None, None))
    return Store(first, held.values(), whole=False)


def _revisions(watcher: Watcher) -> Iterator[tuple[int, int, list[Change]]]:
    """Yields (arrival time in ns, revision, changes) for each revision whose events the watcher received in
    full.
    """
    for delivery in watcher.deliveries:
        if delivery.kind != "events" or not delivery.events:
            continue
        changes: list[Change] = []
        revision = delivery.events[0].mod_revision
        for event in delivery.events:
            if event.mod_revision != revision:
                yield delivery.at_ns, revision, changes
                changes, revision = [], event.mod_revision
            changes.append(_change(event))
        if delivery.whole:
            yield delivery.at_ns, revision, changes


def _change(event: Event) -> Change:
    key = order(event.key)
    if event.value is None:
        return Change(key, None)
    held = (order(event.value), event.create_revision, event.mod_revision, event.version, event.lease)
    return Change(key, c.KV(key, *held))


@once
def known_store(run: Run) -> Known:
    """Returns the store's contents at every revision, as reconstructed from the run.

    If the first responses show a revision above 1, either the store had been used before or indeterminate
    writes created those revisions. The latter is assumed if it explains all responses.
    """
    with gc_paused():
        known = Known(run)
        if known.store.whole or known.store.first > 1 + _unacknowledged(run.history):
            return known
        new = Known(run, Store())
        if not new.inference.explains(run.history):
            return known
        new.inference.assumed, new.inherited, new.compactions = True, known.inherited, known.compactions
        return new


def watched_store(run: Run) -> Known | None:
    """Returns the reconstructed store (`known_store`) if a client watched all of it, and otherwise None,
    because much of it would be a guess.
    """
    known = known_store(run)
    return known if known.watched else None
