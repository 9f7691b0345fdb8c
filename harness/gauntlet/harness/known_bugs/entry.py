"""What is recorded of a known bug, and what its symptom and its precondition get to see."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, NamedTuple

from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.harness.known_bugs.process_lifetimes import Lives
from gauntlet.harness.settings.target_spec import Version, release_order
from porcupine.history import Operation


class Occasion(NamedTuple):
    """A finding, the operations that it names, and its run.

    `cuts`: (member, ns) of each bit flip at which the member cut its write-ahead log. `renames`: of each
    loss of power after which it started on its database from before a snapshot. `lives`: what members
    have logged."""

    finding: Finding
    operations: Sequence[Operation]
    run: Run
    cuts: Sequence[tuple[str, int]] = ()
    renames: Sequence[tuple[str, int]] = ()
    lives: Lives = Lives()


Shows = Callable[[Finding, Sequence[Operation]], bool]
Precondition = Callable[[Occasion], bool]
Asks = Callable[[str, Any], bool]


@dataclass(frozen=True, slots=True)
class KnownBug:
    """A bug explains a finding only if the finding has its symptom and the run shows its precondition.

    A bug that only conformance cases show, or that is only listed, has neither."""

    reference: str
    title: str
    versions: str
    """Spans from the first release with it to the first without, as `3.4-3.4.25 3.5-3.7.0-rc.0`. `3.5` is
    before every pre-release of 3.5.0. A span without an end is for a bug that nobody has fixed."""
    shows: Shows | None = None
    """Does this finding have the bug's symptom?"""
    precondition: Precondition | None = None
    """Did the run have what the bug needs? Otherwise the symptom has another cause."""
    _: KW_ONLY
    asks: Asks | None = None
    """Does this request meet the bug, so that the cluster is lost?"""
    cases: tuple[str, ...] = ()
    """The conformance cases that it fails."""
    of_users: bool = False
    """Do only those meet it who may not do everything?"""
    spoils: bool = False
    """Does it explain so much of what follows that the run proves nothing?"""
    lasts: bool = False
    """Does it stay with a cluster that looks healthy, so that later runs meet it too?"""
    counts: bool = False
    """Is it too grave to suppress? Then its findings make the run invalid, and a hint names the bug."""

    def __post_init__(self) -> None:
        if (self.shows is None) != (self.precondition is None):
            raise ValueError(f"the known bug {self.reference!r} needs both a symptom and a precondition")

    def explains(self, occasion: Occasion) -> bool:
        if self.shows is None or self.precondition is None:
            return False
        return self.shows(occasion.finding, occasion.operations) and self.precondition(occasion)

    def affects(self, version: str) -> bool:
        return self.fixed_in(version) is not None

    def fixed_in(self, version: str) -> str | None:
        """Returns the first later release without the bug, and never a pre-release.

        It is empty if no fix is known, and None if this version lacks the bug.
        """
        if Version.find(version) is None:
            return None
        order = release_order(version)
        for span in self.versions.split():
            first, _, fixed = span.partition("-")
            if _bound(first) <= order and (not fixed or order < _bound(fixed)):
                return fixed and str(Version.parse(fixed))
        return None

    @property
    def url(self) -> str:
        """Empty for a bug that has no number."""
        if self.reference.startswith("CVE-"):
            return f"https://www.cve.org/CVERecord?id={self.reference}"
        if self.reference.startswith("GHSA-"):
            return f"https://github.com/etcd-io/etcd/security/advisories/{self.reference}"
        number = self.reference.partition("etcd#")[2]
        return number and f"https://github.com/etcd-io/etcd/issues/{number}"


def _bound(text: str) -> tuple[int, ...]:
    is_a_series = text.count(".") == 1
    return release_order(f"{text}.0-alpha.0" if is_a_series else text)
