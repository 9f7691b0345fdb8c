"""The cluster setup that a fault, a workload, a conformance case or a benchmark load requires."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from gauntlet.harness.targets.links import CLIENT, PEER

ALL_LINKS: Final = frozenset((CLIENT, PEER))


@dataclass(frozen=True, slots=True)
class Needs:
    """Requirements on how a cluster is started, such as flags and spare members. `a | b` combines two
    sets.
    """

    flags: tuple[str, ...] = ()
    """Flags for all members. The user's own settings win over them."""
    spares: int = 0
    """How many spare members must be prepared, to be added to the cluster later."""
    short_log: bool = False
    """Whether members keep so little Raft log that one that was away for seconds needs a snapshot."""
    few_files: bool = False
    """Whether members start with a low limit of open files."""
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
