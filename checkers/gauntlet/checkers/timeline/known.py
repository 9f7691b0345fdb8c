"""The store at every revision, as far as anybody tells.

In this order: who watched the whole store, an answered write, and what all answers together say (`inferred`).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any, Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import recipe
from gauntlet.checkers.etcd.watches import Event, Watcher, order, span
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.inferred import Inference
from gauntlet.checkers.timeline.shown import Seen, Shown
from gauntlet.checkers.timeline.store import Change, Store
from porcupine.gc_paused import gc_paused
from porcupine.history import Operation

Scope = tuple[bytes, bytes]

EVERYTHING: Final[Scope] = (b"\0", c.FROM_KEY)
NEVER: Final = 1 << 62
SLACK: Final = 200  # revisions in a row that are inferred although the history has no writer for them
BY_OTHERS: Final = 500_000  # the same where other clients write
_WRITTEN: Final = (c.PutAnswer, c.DeleteAnswer, c.TxnAnswer)


class Known:
    """`store`: what all revisions did. `shown`: how far it had come, at any time. `disputed`: revisions of
    which watchers were told different things; `outvoted`: what the fewer were told of the first of them.
    `watched`: did anybody watch all of it?"""

    def __init__(
        self,
        operations: Sequence[Operation],
        watchers: Sequence[Watcher] = (),
        own_prefix: bytes | None = None,
        applications: Container[object] = (),
    ) -> None:
        """own_prefix: as in `Run`. applications: clients whose watches may start before the history does."""
        begun = _beginning(operations, [each for each in watchers if each.client not in applications])
        self.watched = begun is not None
        scope, self.store = begun or (EVERYTHING, _first_shown(operations))
        told: dict[int, Sequence[Change]] = {}
        others: dict[int, list[Sequence[Change]]] = {}
        seen: list[Seen] = []
        for watcher in watchers if self.watched else ():
            if _scope(watcher) != scope:
                continue
            who = f"a watch on {watcher.member}"
            for at_ns, revision, changes in _revisions(watcher):
                known = told.setdefault(revision, changes)
                if known is not changes and known != changes:
                    others.setdefault(revision, [known]).append(changes)
                seen.append((at_ns, revision, who))
        for revision, versions in others.items():
            told[revision] = max(versions, key=versions.count)
        self.disputed = sorted(others)
        self.outvoted = [(at, each) for at in self.disputed[:1] for each in others[at] if each != told[at]]
        self.shown = Shown(operations, seen)
        answered: dict[int, Operation] = {}
        for operation in operations:
            answer = c.answer_of(operation)
            if operation.is_ok and c.effective(answer):
                answered.setdefault(answer.revision or 0, operation)
        self._answered = answered
        last = max((*told, *answered), default=self.store.last)
        newest = self.shown.before(NEVER)
        if newest is not None and not self.watched:
            last = max(last, newest[1])
        self.shared = own_prefix is not None or scope != EVERYTHING
        self.jump = self._jump(operations, {*told, *answered, last})
        if self.jump is not None:
            last = self.jump[0]
        whole = [watcher for watcher in watchers if _scope(watcher) == scope]
        if scope != EVERYTHING:  # who is told nothing of a revision knows that it changed other keys
            passed = _passed(whole, self.store.last, last)
            told = {at: () for at in passed if at not in answered} | told
        glimpses = _glimpses(watchers, told)
        self.inference = Inference(operations, self.store, told, answered, self.shown, last, glimpses)
        if own_prefix is not None and self.inference.gaps:
            passed = _passed(whole, self.store.last, last)
            self.inference.allow_others(set(self.inference.gaps).difference(passed), own_prefix)
        self.inference.run()
        unsure = [*self.inference.gaps[:1], *self.disputed[:1]]
        self._until = min(unsure, default=NEVER) if self.watched else 0

    def began_by(self, revision: int, moment: int) -> bool | None:
        """Had the write of this revision begun by then? None if the history does not tell."""
        if write := self._answered.get(revision):
            return write.call_time_ns <= moment
        seen = self.shown.first(revision)
        return True if seen is not None and seen[0] <= moment else None

    def _jump(self, operations: Sequence[Operation], revisions: set[int]) -> tuple[int, int] | None:
        """The first two revisions with more between them than anybody can have written. Knowledge ends
        there: inference takes time and memory for every revision."""
        # A call of the lock service can take three: for its key, to delete that, and by its lease.
        most = SLACK + 3 * sum(
            each.is_unknown
            or isinstance(each.call, (c.Grant, c.Revoke, c.Expire))
            or recipe(each.call) is not None
            or (
                isinstance(each.response, _WRITTEN)
                and (c.untold(each.response) or not each.response.revision)
            )
            for each in operations
        )
        first = self.store.last
        for low, high in pairwise([first, *sorted(each for each in revisions if each > first)]):
            if high - low > most and (
                not self.shared or high - low > BY_OTHERS or self._went_back(operations, high)
            ):
                return low, high
        return None

    def _went_back(self, operations: Sequence[Operation], revision: int) -> bool:
        """Did the last write get a lower revision, after this one had been shown?"""
        last = next((each for each in reversed(operations) if c.effective(c.answer_of(each))), None)
        if last is None or (shown := self.shown.before(last.call_time_ns)) is None:
            return False
        return (c.answer_of(last).revision or NEVER) < revision <= shown[1]

    def tells(self, revision: int, key: bytes = b"") -> bool:
        """Is it certain what the store held then (below that key)? Behind a revision of which nobody tells it
        is a guess."""
        known = self.store.first <= revision <= self.store.last and revision < self._until
        return known and (not key or self.store.covers(key + b"/", key + b"0"))


def _passed(watchers: Iterable[Watcher], reached: int, last: int) -> Iterator[int]:
    """The revisions after `reached`, up to `last`, that at least one of them has passed, each once."""
    for start, end in sorted(found for each in watchers if (found := span(each)) is not None):
        yield from range(max(start, reached + 1), min(end, last) + 1)
        reached = max(reached, end)


def _glimpses(watchers: Iterable[Watcher], told: Container[int]) -> dict[int, dict[bytes, c.KV]]:
    """Pairs that somebody was told of at revisions of which nobody was told the whole."""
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


def _beginning(operations: Sequence[Operation], watchers: Sequence[Watcher]) -> tuple[Scope, Store] | None:
    """The widest range that is watched as a whole, with all others in it, and what was there when that began:
    nothing, where it was watched from the first revision on; else what the first read of all of it showed.
    None: nobody did."""
    scopes: dict[Scope, int] = {}
    for watcher in watchers:
        scope = _scope(watcher)
        if scope is not None:
            scopes[scope] = min(watcher.request.start_revision or NEVER, scopes.get(scope, NEVER))
    for scope in sorted(scopes, key=lambda each: (each[1] != c.FROM_KEY, each)):
        if scope != EVERYTHING and not _holds_all(scope, watchers):
            continue
        if scopes[scope] <= 2:
            return scope, Store(1, (), scope)
        for operation in operations:
            answer: Any = operation.response
            if operation.is_ok and operation.call == c.Range(*scope) and isinstance(answer, c.RangeAnswer):
                return scope, Store(answer.revision or 1, answer.kvs or (), scope)
    return None


def _holds_all(scope: Scope, watchers: Iterable[Watcher]) -> bool:
    asked = {(order(watcher.request.key), order(watcher.request.range_end)) for watcher in watchers}
    return all(Store(scope=scope).covers(*each) for each in asked)


def _first_shown(operations: Sequence[Operation]) -> Store:
    """The store at the greatest revision that all answers allow; a member's own past does not count. Empty at
    revision 1, and otherwise what they show of it later."""
    first = NEVER
    for operation in operations:
        ours = (
            operation.is_ok and isinstance(operation.call, c.CALLS) and not c.is_serializable(operation.call)
        )
        revision = c.shown_revision(c.call_of(operation), c.answer_of(operation)) if ours else None
        if revision is not None:
            first = min(first, revision - c.effective(c.answer_of(operation)))
    if first <= 1 or first == NEVER:
        return Store()
    held: dict[bytes, c.KV] = {}
    for operation in operations:
        call, answer = operation.call, operation.response
        if not isinstance(call, c.Range) or not isinstance(answer, c.RangeAnswer):
            continue
        at = call.revision if call.revision > 0 else answer.revision or 0
        if call == c.Range(*EVERYTHING) and at == first:
            return Store(first, answer.kvs or ())
        for kv in answer.kvs or () if at >= first and not call.keys_only else ():
            if kv.mod_revision is not None and kv.mod_revision <= first:
                held[kv.key] = kv
            elif kv.create_revision is not None and kv.create_revision <= first:
                held.setdefault(kv.key, c.KV(kv.key, None, kv.create_revision, None, None, None))
    return Store(first, held.values(), whole=False)


def _revisions(watcher: Watcher) -> Iterator[tuple[int, int, list[Change]]]:
    """(ns, revision, changes): the revisions of which the watcher was told the whole."""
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


def known_store(run: Run) -> Known:
    """The store at every revision, found once for a run and kept in its notes."""
    found = run.notes.get("store")
    if not isinstance(found, Known):
        with gc_paused():
            found = run.notes["store"] = Known(run.history, run.watches, run.own_prefix, run.processes)
    return found


def watched_store(run: Run) -> Known | None:
    """The same, where somebody watched all of it: elsewhere much of it is a guess."""
    known = known_store(run)
    return known if known.watched else None
