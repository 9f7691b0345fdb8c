"""The context that the watch rules are given, and the evidence that they attach to violations."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gauntlet.checkers.etcd.watches import Delivery, Event, Watcher
from gauntlet.checkers.watch.event_log import Compaction

BeganBy = Callable[[int, int], bool | None]
"""A callback that takes a revision and a time in ns, and returns whether the write that created the revision
had begun by then, or None if the history does not show that.
"""


@dataclass(frozen=True, eq=False)
class Context:
    """The facts about a run that the watch rules share.

    `compactions` are all compactions that may have happened, with their call times, or None if they are
    unknown. `history` is whether a history shows what every revision changed.
    """

    watchers: Sequence[Watcher]
    compactions: Sequence[Compaction] | None
    history: bool
    began_by: BeganBy | None


class Overtaken(NamedTuple):
    """Evidence that a watcher received a progress notification before an event that the notification
    covers.
    """

    watcher: Watcher
    progress: Delivery


class CutOff(NamedTuple):
    """Evidence that a watch was cancelled as compacted although it needed no compacted revision."""

    watcher: Watcher


class NoPrevKV(NamedTuple):
    """Evidence that an event lacked the previous value that its watcher had requested.

    `first` is True if no earlier event of this watcher had a previous value either.
    """

    context: Context
    watcher: Watcher
    delivery: Delivery
    event: Event
    first: bool


class Lost(NamedTuple):
    """Evidence that a watcher never received `event`.

    `before` is the last delivery with an older event, and `passing` is the first that went past the event's
    revision. `went_on` is whether the watcher received an event of that revision or a later one.
    """

    context: Context
    watcher: Watcher
    event: Event
    before: Delivery | None
    passing: Delivery | None
    went_on: bool
