"""What the rules of the cluster attach to their findings."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from gauntlet.checkers.environment.windows import Windows
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.presence import Moment
from porcupine.history import Operation


class OtherHash(NamedTuple):
    """Two members have different hashes at this revision."""

    run: Run
    revision: int


class OlderCompaction(NamedTuple):
    """A hash names too old a compaction. `requested`: its revision; `compactions`: all that may have been."""

    requested: int
    compactions: set[int]


class CalledCorrupt(NamedTuple):
    """This response lists the alarm CORRUPT, which no client had raised."""

    run: Run
    operation: Operation


class TookSpace(NamedTuple):
    """A write under NOSPACE, within so many txns. `lowered`: when other alarms were, under NOSPACE."""

    operation: Operation
    depth: int
    lowered: Sequence[Moment]


class WrongMembers(NamedTuple):
    """A wrong list of members. `refused`: the updates that had failed."""

    operation: Operation
    refused: Sequence[Operation]
    restarts: Windows
