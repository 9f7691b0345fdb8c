"""How far a store can have been compacted, and from when on, if the history lacks some compactions.

A compaction goes through the log. So a linearizable read of revision R that succeeds shows that no member had
compacted beyond R when the read was called. Whatever no such read rules out may have happened.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from gauntlet.checkers.etcd import calls as c
from porcupine.history import Operation

ANY: Final = 1 << 63  # beyond every revision


def unrecorded(operations: Iterable[Operation]) -> list[tuple[int, int]]:
    """(ns, revision): from then on the store may be compacted up to that revision."""
    reads = (
        (each.call_time_ns, each.call.revision)
        for each in operations
        if isinstance(each.call, c.Range) and isinstance(each.response, c.RangeAnswer)
        if each.call.revision > 0 and not each.call.serializable
    )
    found, furthest = [], ANY
    for called, revision in sorted(reads, reverse=True):
        if revision < furthest:
            found.append((called, furthest))
            furthest = revision
    return [*found, (0, furthest)]
