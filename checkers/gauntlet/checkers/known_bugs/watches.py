"""The circumstances in which etcd's watches are known to fail."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final
from weakref import WeakKeyDictionary

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.watches import Event, Watcher
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.timeline.compactions import ANY
from gauntlet.checkers.watch.evidence import BeganBy, Context, CutOff, Lost, NoPrevKV, Overtaken

SAME_MOMENT: Final = 1_000_000_000  # ns
_rare: WeakKeyDictionary[Context, bool] = WeakKeyDictionary()


def overtaken(evidence: Overtaken, _finding: Finding) -> Code | None:
    watcher, progress = evidence
    first = next(delivery for delivery in watcher.deliveries if delivery.events or delivery is progress)
    return Code.PROGRESS_OVERTOOK_FIRST_EVENTS if watcher.early_progress and first is progress else None


def cut_off(evidence: CutOff, _finding: Finding) -> Code | None:
    return Code.NEGATIVE_REVISION_COMPACTED if evidence.watcher.request.from_negative else None


def no_prev_kv(evidence: NoPrevKV, _finding: Finding) -> Code | None:
    context, watcher, delivery, event, first = evidence
    if watcher.left_ns is not None and delivery.at_ns >= watcher.left_ns:
        return Code.MISSING_PREV_KV_AT_CANCEL
    if not (first and while_created(watcher, event, context.began_by)):
        return None
    if context not in _rare:  # a race hits only some watches
        _rare[context] = rarely_without_prev(context.watchers, context.began_by)
    return Code.MISSING_PREV_KV_AT_START if _rare[context] else None


def lost(evidence: Lost, finding: Finding) -> Code | None:
    context, watcher, event, before, passing, went_on = evidence
    if event.value is None and went_on and _starts_at_a_compaction(context, watcher, event.mod_revision):
        finding.guarantee = "resumable"
        finding.text += " The store was compacted at that revision, the oldest that a watch may ask for."
        return Code.LOST_DELETE_AT_COMPACTION
    if passing is None or before is not None:
        return None
    if finding.has(Code.PROGRESS_OVERTOOK_EVENT):
        return overtaken(Overtaken(watcher, passing), finding)
    # Watches that begin in the past at the same moment catch up together.
    beside = finding.has(Code.LOST_WATCH_EVENT, Code.SILENT_SKIP_OVER_COMPACTION) and any(
        other.request.from_negative
        and other.member == watcher.member
        and watcher.call_ns - SAME_MOMENT <= other.call_ns <= passing.at_ns
        for other in context.watchers
    )
    return Code.LOST_EVENT_BESIDE_NEGATIVE_REVISION if beside else None


def _starts_at_a_compaction(context: Context, watcher: Watcher, revision: int) -> bool:
    return revision == watcher.request.start_revision and any(
        compaction.revision == revision or (not compaction.exact and revision < compaction.revision < ANY)
        for compaction in context.compactions or ()
    )


def while_created(watcher: Watcher, event: Event, began_by: BeganBy | None) -> bool:
    """Returns whether the event's write may have happened before the watch's creation was confirmed.

    `began_by(revision, time)` says whether that revision's write had begun by then. If that is unknown, the
    revision in the confirmation's header decides. An event can be one revision ahead of that header, because
    the server reads the header first.
    """
    first = watcher.deliveries[0]
    if began_by is not None and (began := began_by(event.mod_revision, first.at_ns)) is not None:
        return began
    return first.kind != "created" or not first.revision or event.mod_revision <= first.revision + 1


def rarely_without_prev(watchers: Sequence[Watcher], began_by: BeganBy | None) -> bool:
    """Returns whether missing `prev_kv` values at the start of watches are rare enough to come from a race.
    It is False if five or more watches began with events that need a previous value, and no watch got one.
    """
    lacking = 0
    for watcher in (each for each in watchers if each.request.prev_kv):
        early = [
            prev
            for each in watcher.deliveries
            for event, prev in zip(each.events, each.prev, strict=True)
            if not event.is_create and while_created(watcher, event, began_by)
        ]
        if any(early):
            return True
        lacking += bool(early)
    return lacking < 5
