"""The evidence records that the check `cluster` attaches to its violations."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from gauntlet.checkers.environment.windows import Windows
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.presence import Moment
from porcupine.history import Operation


class OtherHash(NamedTuple):
    """Evidence that two members have different hashes at `revision`."""

    run: Run
    revision: int


class OlderCompaction(NamedTuple):
    """Evidence that a HashKV response reported too old a compact revision.

    `requested` is the revision whose hash was requested. `compactions` are the revisions of all compactions
    that may have taken effect.
    """

    requested: int
    compactions: set[int]


class CalledCorrupt(NamedTuple):
    """Evidence that the response to `operation` lists the alarm CORRUPT, which no client had raised."""

    run: Run
    operation: Operation


class TookSpace(NamedTuple):
    """Evidence that a write succeeded under the alarm NOSPACE, nested in `depth` txns.

    `lowered` are the times at which other alarms were disarmed while NOSPACE may have been on.
    """

    operation: Operation
    depth: int
    lowered: Sequence[Moment]


class WrongMembers(NamedTuple):
    """Evidence that `operation` returned a wrong member list. `refused` are the member updates that
    failed.
    """

    operation: Operation
    refused: Sequence[Operation]
    restarts: Windows
