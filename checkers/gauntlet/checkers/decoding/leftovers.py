"""Reassigns watch responses that were meant for a cancelled watcher but reached the next watcher with its ID.

Such a leftover is one violation of the guarantee `ended`. Attributed to the new watcher, it would violate
nearly every guarantee, and mislead the checks that learn from watchers what each revision changed. So it is
moved to the cancelled watcher and judged there.
"""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.checkers.etcd.watches import Delivery, Request, Watcher


def return_leftovers(watcher: Watcher, before: Watcher) -> None:
    """Moves responses that were meant for `before`, a cancelled watcher with the same ID, from `watcher` back
    to `before`.

    Such leftovers are the first responses, continue where `before` stopped, and cannot belong to `watcher`.
    """
    end = max(place for place, each in enumerate(before.deliveries) if each.kind == "canceled")
    newest = before.deliveries[end].revision
    start = watcher.request.start_revision or newest + 1
    told = [each for each in watcher.deliveries if each.kind in ("events", "canceled")]
    for place in reversed(range(_continuing(before, newest, told))):
        if _foreign(told[place], told[place + 1 :], watcher.request, start):
            before.deliveries[end:end] = leftovers = told[: place + 1]
            for delivery in leftovers:
                watcher.deliveries.remove(delivery)
            watcher.leftover = told[place], before
            return


def _continuing(before: Watcher, newest: int, told: Sequence[Delivery]) -> int:
    """Returns how many responses at the start of `told` could have been in flight to the watcher `before`
    when it was cancelled at revision `newest`.
    """
    start = before.request.start_revision or before.deliveries[0].revision
    reached = max(start - 1, *map(_reach, before.deliveries))
    for count, delivery in enumerate(told):
        if delivery.kind == "canceled":
            return count + (reached + 1 < delivery.compact_revision <= newest)
        due = all(before.request.wants(e) and reached < e.mod_revision <= newest for e in delivery.events)
        if not due or delivery.revision > newest:
            return count
        reached = _reach(delivery)
    return len(told)


def _reach(delivery: Delivery) -> int:
    if delivery.kind == "progress":
        return delivery.revision
    return max((event.mod_revision for event in delivery.events), default=0)


def _foreign(delivery: Delivery, later: Sequence[Delivery], request: Request, start: int) -> bool:
    """Returns whether a watch response cannot have been meant for the watcher that received it.

    That is so if it does not match the watcher's `request` and `start` revision, or if the events of the
    `later` responses start over at or before its first revision.
    """
    if delivery.kind == "canceled":
        return delivery.compact_revision <= start
    if any(event.mod_revision < start or not request.wants(event) for event in delivery.events):
        return True
    following = next((each.events[0] for each in later if each.events), None)
    return following is not None and following.mod_revision <= delivery.events[0].mod_revision
