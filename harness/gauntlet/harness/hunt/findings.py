"""What many runs showed, sorted by what they met: one bug is one finding, with a count.

One bug has many symptoms. So a run tells of as few findings as explain it:
1. a known bug is one by its name. After one that spoils a cluster nothing else counts in that run;
2. damage by a crash explains all else (damage.py); otherwise a panic that nobody knows is one of its own;
3. of all else, what shows a finding that there is already counts for that; otherwise the first that went
   wrong is a new one, or that members hold different data, for then much else is wrong. What the same runs
   showed besides is noted with it, until a run shows it alone;
4. but one finding hides no other: a broken promise that its runs so far kept, it explains only while it is
   rare, and only if that came after it.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.engine.blame import TRACEBACK
from gauntlet.harness.errors import printable
from gauntlet.harness.hunt.attempt import Outcome, tested_in
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.known_bugs.table import BY_REFERENCE, KNOWN_BUGS, SPOILING, KnownBug
from gauntlet.harness.runner.unseen import Watched, note_access, note_seen
from porcupine.search import Verdict

FREQUENT = 3  # runs of a finding, after which it is known what comes with it
ENOUGH = 10  # runs that requests have spoiled, while one of their bugs did not show
NAMED = 5
REPEAT = "  repeat with  "
FAILING = 4  # runs without any that could be carried out, after which one gives up


@dataclass(slots=True)
class Finding:
    """`small`: the smallest run that still shows it, once somebody has looked for one. It did so `showed`
    times of `tries`."""

    symptom: Symptom
    first: Outcome
    times: int = 1
    besides: Counter[Symptom] = field(default_factory=Counter)
    small: Outcome | None = None
    showed: int = 0
    tries: int = 0
    shortest: Outcome | None = None  # of the later runs, if it has fewer operations than the first

    @property
    def bug(self) -> KnownBug | None:
        return BY_REFERENCE.get(self.symptom.label) if self.symptom.known else None

    @property
    def title(self) -> str:
        """With what is known of a known bug."""
        if self.bug:
            return f"{self.symptom}: {self.bug.title}"
        return str(self.symptom) if self.sure else f"{self.symptom} (unconfirmed: it may be a slow machine)"

    @property
    def example(self) -> Outcome:
        return self.small or self.first

    @property
    def sure(self) -> bool:
        """Is it more than a slow machine?"""
        return self.symptom.proven or self.showed > 0 or self.first.plan.spec.features.virtual_time

    @property
    def counts(self) -> bool:
        """Does it fail its run? A known bug does so only in a strict one."""
        return self.first.plan.strict or not self.symptom.known

    def may_explain(self, symptom: Symptom, shown: Sequence[Symptom]) -> bool:
        """shown: both and all else of one run, in order."""
        broken = {(each.check, each.promise) for each in (self.symptom, *self.besides)}
        follows = self.times < FREQUENT and shown.index(self.symptom) <= shown.index(symptom)
        return follows or (symptom.check, symptom.promise) in broken

    def __str__(self) -> str:
        more = f", in {self.times} runs" if self.times > 1 else ""
        rate = f", again in {self.showed} of {self.tries} tries" if self.tries else ""
        return printable(f"{self.title}{more}{rate}")


@dataclass(slots=True)
class Findings(Watched):
    """`seconds`: of virtual time. `failed`: how often the harness could not carry a run out, by the reason;
    `first_failed` has an example of each."""

    runs: int = 0
    undecided: list[Outcome] = field(default_factory=list)
    failed: Counter[str] = field(default_factory=Counter)
    first_failed: dict[str, Outcome] = field(default_factory=dict)
    seconds: float = 0.0
    found: dict[Symptom, Finding] = field(default_factory=dict)
    tested: str = ""  # the target, its version and any mutant

    def __iter__(self) -> Iterator[Finding]:
        note_access(self, "found", sys._getframe(1))
        return iter(self.found.values())

    @property
    def counting(self) -> list[Finding]:
        """Those that fail their runs."""
        return [each for each in self if each.counts]

    @property
    def hopeless(self) -> bool:
        """Could none of several runs be carried out?"""
        return self.runs == self.failed.total() >= FAILING

    @property
    def proves_little(self) -> bool:
        """Whether most runs were undecided, or failed."""
        return 2 * (len(self.undecided) + self.failed.total()) > self.runs

    @property
    def spoilers(self) -> tuple[str, ...]:
        """Known bugs that have been found, and would only keep further runs from finding others. Not those
        whose requests may still show another one, unless they have failed to often enough."""
        met = {each.symptom.label: each.times for each in self if each.symptom.known}
        wanted = {bug.asks for bug in KNOWN_BUGS if bug.reference not in met}
        wanted -= {bug.asks for bug in KNOWN_BUGS if met.get(bug.reference, 0) >= ENOUGH}
        return tuple(bug.reference for bug in KNOWN_BUGS if bug.asks is not None and bug.asks not in wanted)

    def check(self) -> None:
        """AssertionError with every finding or failure of the harness, and the command that repeats it; also
        where most runs were undecided."""
        note_seen(self)
        if self.counting or self.failed:
            raise AssertionError("\n".join(self.describe()))
        if self.proves_little:
            raise AssertionError("\n".join(self.describe_undecided()))

    def describe_undecided(self) -> list[str]:
        """How many runs prove nothing, and why the first few do not."""
        head = f"{len(self.undecided)} of {self.runs} runs are inconclusive"
        return [head, *(f"  {each}" for each in self.undecided[:NAMED])] if self.undecided else []

    def describe(self) -> list[str]:
        """Two lines for each of the `examples`."""
        return [line for what, command in self.examples() for line in (what, f"{REPEAT}{command}")]

    def examples(self) -> Iterator[tuple[str, str]]:
        """For each finding or failure: an example, and the command that repeats it."""
        for finding in self.counting:
            more = f" (and {finding.times - 1} more)" if finding.times > 1 else ""
            yield f"{finding.example}{more}", finding.example.plan.command()
        for reason, outcome in self.first_failed.items():
            what = f"the harness failed in {self.failed[reason]} of {self.runs} runs, first with {outcome}"
            yield what, outcome.plan.command()

    def new(self, strict: bool = False) -> list[Finding]:
        """Those that count: no known bugs, unless it is strict."""
        return [each for each in self if each.sure and (strict or not each.symptom.known)]

    def add(self, outcome: Outcome) -> list[Finding]:
        """Takes a run in, and gives the findings that it is the first to show."""
        self.runs += 1
        self.seconds += outcome.seconds
        self.tested = self.tested or tested_in([outcome])
        if outcome.failed:
            error = outcome.failed.partition(TRACEBACK)[0]  # each run has a file of its own
            alike = (each for each in self.failed if each.partition(TRACEBACK)[0] == error)
            self.failed[reason := next(alike, outcome.failed)] += 1
            self.first_failed.setdefault(reason, outcome)
            return []
        if outcome.verdict is not Verdict.VALID and not outcome.symptoms:
            self.undecided.append(outcome)
        met = self._explaining(outcome.symptoms)
        besides = [each for each in outcome.symptoms if each not in met and not each.known]
        fresh = []
        for symptom in met:
            finding = self.found.get(symptom)
            if finding is None:
                finding = self.found[symptom] = Finding(symptom, outcome)
                fresh.append(finding)
            else:
                finding.times += 1
                if outcome.operations < (finding.shortest or finding.first).operations:
                    finding.shortest = outcome
            finding.besides.update(besides)
        return fresh

    def _explaining(self, shown: tuple[Symptom, ...]) -> list[Symptom]:
        known = [each for each in shown if each.known]
        rest = [each for each in shown if not each.known]
        if not rest or any(each.label in SPOILING for each in known):
            return known
        if rest[0].check == DAMAGE:
            return [*known, rest[0]]
        panics = [each for each in rest if each.check == LOGS]
        differing = [each for each in rest if "hashes" in (each.check, each.promise)]
        there = [each for each in differing or rest if each in self.found and each not in panics]
        if panics or (there and differing):
            return [*known, *panics, *there]
        unexplained = [
            each
            for each in differing or rest
            if not any(self.found[old].may_explain(each, rest) for old in there)
        ]
        return [*known, *(unexplained[:1] or there)]
