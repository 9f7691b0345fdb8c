"""The result of one stage of `conformance --for`: how much it judged, and its verdict."""

from __future__ import annotations

from dataclasses import dataclass, field

from gauntlet.harness.analysis.many_runs_verdict import Series
from gauntlet.harness.conformance.stages.replay_on_base import Blame
from gauntlet.harness.hunt.try_other_etcd import Has
from porcupine.search import Verdict


@dataclass(slots=True)
class Stage:
    """The result of one stage of the time-limited test `conformance --for`, such as its fixed cases or its
    search for bugs.

    `judged` counts what got a verdict, and `unit` names what that is. `is_cut_short` means that the time ran
    out during work that a pass needs.

    When a patch to the store is tested, failures are also tried on the commit that it is based on.
    `set_aside` counts the units whose only failures occur there too. `base` says whether this stage's failure
    occurs there, if that was tested, and `blame` states this with the evidence.
    """

    name: str
    unit: str
    judged: int = 0
    seconds: float = 0.0
    failure: str = ""
    undecided: list[str] = field(default_factory=list)
    is_unrecovered: bool = False
    is_cut_short: bool = False
    is_interrupted: bool = False
    set_aside: int = 0
    base: Has | None = None
    blame: str = ""

    def fail(self, failure: str, blame: Blame | None) -> None:
        """Records a failure and whether it comes from the patch, unless the stage already has a failure."""
        if not self.failure:
            self.failure = failure
            if blame:
                self.base, self.blame = blame.has, str(blame)

    @property
    def verdict(self) -> Verdict:
        undecided = len(self.undecided)
        is_tied = self.judged == undecided  # A stage needs more than a hunt, which passes with half.
        return Series(
            self.judged + undecided,
            undecided,
            has_violation=bool(self.failure),
            is_incomplete=self.is_cut_short or self.is_interrupted or self.is_unrecovered or is_tied,
        ).verdict
