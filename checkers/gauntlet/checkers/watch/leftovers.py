"""What was meant for a cancelled watcher, and went to the next one with its ID.

That breaks `ended`, once. Held against the new watcher it would break nearly every guarantee, and hide what
else went wrong with it. So it is reported here, and the watcher is judged without it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.watch.records import Delivery, Request, Watcher
from gauntlet.checkers.watch.single_watcher import report, told

LEFTOVER = "answer for a cancelled watch with the same ID"


def without_leftovers(watcher: Watcher, tally: Tally) -> Watcher:
    """Leftovers come first, go on where the predecessor stopped, and cannot be the watcher's own."""
    before = watcher.predecessor
    if before is None:
        return watcher
    end = next(each for each in reversed(before.deliveries) if each.kind == "canceled")
    created, *rest = watcher.deliveries
    start = watcher.request.start_revision or end.revision + 1
    for place in reversed(range(_continuing(before, end, rest))):
        delivery, later = rest[place], rest[place + 1 :]
        if _foreign(delivery, later, watcher.request, start):
            event = next(iter(delivery.events), None)
            text = (
                f"{watcher} was sent {event or 'the notice of a compaction'} {told(delivery)}. That was due "
                f"to {before}, which had the same ID until it was cancelled {told(end)}."
            )
            report(tally, "ended", LEFTOVER, text, watcher, (delivery, event))
            return replace(watcher, deliveries=[created, *later])
    return watcher


def _continuing(before: Watcher, end: Delivery, deliveries: Sequence[Delivery]) -> int:
    """How many of the first deliveries could have been on their way to `before` at its end."""
    reached = (before.request.start_revision or before.deliveries[0].revision) - 1
    reached = max([reached, *(event.mod_revision for each in before.deliveries for event in each.events)])
    newest = end.revision + 1  # watchers hear of a revision a moment before the store counts it
    for count, delivery in enumerate(deliveries):
        if delivery.kind == "canceled":
            return count + (reached + 1 < delivery.compact_revision <= newest)
        due = all(before.request.wants(e) and reached < e.mod_revision <= newest for e in delivery.events)
        if not due or delivery.revision > newest:
            return count
        reached = max([reached, *(event.mod_revision for event in delivery.events)])
    return len(deliveries)


def _foreign(delivery: Delivery, later: Sequence[Delivery], request: Request, start: int) -> bool:
    """Is it something that the watcher did not ask for, or do its own events begin only after it?"""
    if not delivery.events:
        return 0 < delivery.compact_revision <= start
    if any(event.mod_revision < start or not request.wants(event) for event in delivery.events):
        return True
    following = next((each.events[0] for each in later if each.events), None)
    return following is not None and following.mod_revision <= delivery.events[0].mod_revision
