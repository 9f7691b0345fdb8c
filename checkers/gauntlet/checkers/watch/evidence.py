"""What the rules for watchers know of a run, and what they attach to their findings."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gauntlet.checkers.etcd.watches import Delivery, Event, Watcher
from gauntlet.checkers.watch.event_log import Compaction

BeganBy = Callable[[int, int], bool | None]
"""Had the write of this revision begun by this time, in ns? None if the history does not tell."""


@dataclass(frozen=True, eq=False)
class Context:
    """`compactions`: all that may have happened, by call time; None if that is not known. `history`: whether
    one says what every revision did."""

    watchers: Sequence[Watcher]
    compactions: Sequence[Compaction] | None
    history: bool
    began_by: BeganBy | None


class Overtaken(NamedTuple):
    """A progress notification came before an event that it covers."""

    watcher: Watcher
    progress: Delivery


class CutOff(NamedTuple):
    """A watch ended as compacted, and needed nothing that was."""

    watcher: Watcher


class NoPrevKV(NamedTuple):
    """`first`: no event of this watcher had had a previous value yet."""

    context: Context
    watcher: Watcher
    delivery: Delivery
    event: Event
    first: bool


class Lost(NamedTuple):
    """`before`: the last delivery with an older event. `passing`: the first that went past it. `went_on`: the
    watcher got an event of that revision or a later one."""

    context: Context
    watcher: Watcher
    event: Event
    before: Delivery | None
    passing: Delivery | None
    went_on: bool
