"""Extracts from a run's history what the watch check needs: each revision's changes, and compactions."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Event, text_of
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.timeline.compactions import unrecorded
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.watch.event_log import Compaction, Effect, event_of
from gauntlet.checkers.watch.evidence import BeganBy
from porcupine.history import Operation
from porcupine.search import Verdict


@dataclass(slots=True)
class Told:
    """The facts that the watch check takes from a run's history.

    `effects` lists what each revision changed. If that is unknown, it is None and `why` gives the reason.
    """

    compactions: list[Compaction] | None
    effects: list[tuple[int, list[Effect]]] | None = None
    last: int = -1  # the last revision that is known
    guessed: Sequence[int] = ()  # revisions before it that only the watchers can speak of
    why: str = ""
    began_by: BeganBy | None = None
    inherited: Sequence[Event] = ()  # the last of each key, before an epoch


def told_by(run: Run) -> Told:
    """Returns the revisions' changes and the compactions, as inferred from the run's responses and events."""
    if not run.history:
        return Told(None, why="there is no history of the keys")
    known = known_store(run)
    told = Told(compactions_of(run.history), last=known.store.last, began_by=known.began_by)
    assert told.compactions is not None
    if known.inherited > 1:
        told.compactions.append(Compaction(known.inherited, 0))
    if run.continued and known.watched:
        held = known.store.range(*known.store.scope, known.store.first)
        told.inherited = [event_of(kv.mod_revision or 0, _effect(Change(kv.key, kv))) for kv in held]
    if run.others_compact:
        told.compactions += (
            Compaction(revision, at, exact=False) for at, revision in unrecorded(run.history)
        )
    verdict = Verdict.VALID if known.watched else check_etcd(run).verdict
    if verdict is Verdict.VALID:
        # Of what nobody saw, no watcher is accused. Where nobody watched, all answers agree with the guess.
        is_open = known.watched or known.inference.assumed or known.may_skip
        told.guessed = list(known.inference.guessed) if is_open else ()
        guessed = set(told.guessed)
        told.effects = [
            (revision, [_effect(change) for change in changes])
            for revision, changes in sorted(known.store.changes.items())
            if revision not in guessed
        ]
        if known.may_skip and known.inference.told.get(told.last) == () and told.last > known.store.first:
            told.effects.append((told.last, []))  # a progress notification may name a skipped revision
    else:
        told.why = f"what revisions did is not known from the responses (the check etcd is {verdict.value})"
    return told


def _effect(change: Change) -> Effect:
    kv = change.kv
    if kv is None:
        return Effect(text_of(change.key), None, 0, 0, 0)
    return Effect(text_of(change.key), text_of(kv.value or b""), kv.create_revision, kv.version, kv.lease)


def compactions_of(operations: Iterable[Operation]) -> list[Compaction]:
    """Returns the compactions among the operations that succeeded or are indeterminate."""
    return [
        Compaction(operation.call.revision, operation.call_time_ns)
        for operation in operations
        if isinstance(operation.call, c.Compact)
        and (operation.is_unknown or (operation.is_ok and not isinstance(operation.response, c.Refused)))
    ]
