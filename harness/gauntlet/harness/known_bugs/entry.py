"""Defines an entry of the table of known bugs, and the data from which an entry recognizes its bug."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any, NamedTuple

from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.settings.target_spec import Version, release_order
from porcupine.history import Operation


class Occasion(NamedTuple):
    """A finding with its operations and its run: the data from which a known bug is recognized.

    `cuts` has (member, ns) for each bit flip at which the member truncated its write-ahead log. `renames` has
    the same for each power loss after which the member started on its database from before a snapshot.
    `lives` gives what the members have logged.
    """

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
    """A known bug of etcd: the releases that have it, and how to recognize it in a run.

    A bug explains a finding only if the finding has its symptom and the run shows its precondition. A bug
    that only conformance cases show, or that is only listed, has neither.
    """

    reference: str
    title: str
    versions: str
    """The affected releases, as ranges from the first release with the bug to the first without it, such as
    `3.4-3.4.25 3.5-3.7.0-rc.0`. `3.5` is before every pre-release of 3.5.0. A range without an end means that
    the bug is not fixed.
    """
    shows: Shows | None = None
    """A predicate for whether a finding has the bug's symptom."""
    precondition: Precondition | None = None
    """A predicate for whether the run had the conditions that trigger the bug. If not, the symptom has
    another cause.
    """
    _: KW_ONLY
    asks: Asks | None = None
    """A predicate for whether a request triggers the bug and so makes the cluster unusable."""
    cases: tuple[str, ...] = ()
    """The conformance cases that fail because of the bug."""
    of_users: bool = False
    """Whether only requests from users with restricted permissions trigger the bug."""
    spoils: bool = False
    """Whether the bug can explain so many later violations that a run which hits it proves nothing."""
    lasts: bool = False
    """Whether the bug's effect persists in a cluster that looks healthy, so that later runs hit it too."""
    counts: bool = False
    """Whether the bug is too grave to suppress. Its findings then make the run invalid, and a hint names the
    bug.
    """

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
        """The URL of the bug's issue or security advisory, or "" if the bug has no number."""
        if self.reference.startswith("CVE-"):
            return f"https://www.cve.org/CVERecord?id={self.reference}"
        if self.reference.startswith("GHSA-"):
            return f"https://github.com/etcd-io/etcd/security/advisories/{self.reference}"
        number = self.reference.partition("etcd#")[2]
        return number and f"https://github.com/etcd-io/etcd/issues/{number}"


def _bound(text: str) -> tuple[int, ...]:
    is_a_series = text.count(".") == 1
    return release_order(f"{text}.0-alpha.0" if is_a_series else text)
