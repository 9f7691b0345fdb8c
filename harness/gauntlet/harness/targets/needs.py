"""What a fault, a workload, a conformance case or a benchmark load needs of a cluster's start."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from gauntlet.harness.targets.links import CLIENT, PEER

ALL_LINKS: Final = frozenset((CLIENT, PEER))


@dataclass(frozen=True, slots=True)
class Needs:
    """`one | other` has the needs of both."""

    flags: tuple[str, ...] = ()
    """Flags for all members. The user's own settings win over them."""
    spares: int = 0
    """How many members have to stand by, to be added later."""
    short_log: bool = False
    """Members keep so little of their log that one that was away for seconds needs a snapshot."""
    few_files: bool = False
    """Members start with a low limit of open files."""
    links: frozenset[str] = frozenset()
    """The kinds of links that must be breakable. A target may leave out the proxies of the others."""

    def __or__(self, other: Needs) -> Needs:
        return Needs(
            flags=self.flags + other.flags,
            spares=max(self.spares, other.spares),
            short_log=self.short_log or other.short_log,
            few_files=self.few_files or other.few_files,
            links=self.links | other.links,
        )
