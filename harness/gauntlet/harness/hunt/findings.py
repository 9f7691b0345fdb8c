"""Groups the failures of many runs into findings: one finding per bug, with a count of its runs.

One bug has many symptoms. So a run is attributed to as few findings as explain it:
1. A known bug is one finding, under its name. After a bug that spoils the cluster's data, nothing else in
   that run counts.
2. Lasting damage to a store explains all later symptoms. Otherwise, an unknown panic is a finding of its own.
3. A symptom that fits a grave known bug of the release counts for that bug.
4. Of the other symptoms, any that is already a finding counts for that finding. Otherwise the earliest
   becomes a new finding; but diverged data between members takes precedence, since it causes many other
   symptoms. The other symptoms of these runs are noted with the finding, until a run shows one of them alone.
5. One finding must not hide another. If its runs so far have kept a guarantee, the finding explains a
   violation of that guarantee only while the finding is rare, and only if the violation came after it.
6. The same damage after crashes in different activities counts as several findings, until it also follows a
   crash outside any activity.

Grouping can be wrong, so a finding keeps a run for each symptom that it has absorbed.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from gauntlet.harness.analysis.many_runs_verdict import Series, add_caveats
from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.analysis.unread_verdicts import Watched, note_access, note_seen
from gauntlet.harness.engine.exception_summary import TRACEBACK
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.hunt.attempt import Outcome, tested_in
from gauntlet.harness.hunt.property_result_counts import PropertyCounts
from gauntlet.harness.hunt.symptoms import DAMAGE, GRAVE, Symptom
from gauntlet.harness.known_bugs.table import BY_REFERENCE, KNOWN_BUGS, SPOILING, KnownBug
from gauntlet.harness.targets.local.member_programs import releases_used
from porcupine.search import Verdict

FREQUENT = 3  # runs of a finding, after which it is known what comes with it
ENOUGH = 10  # runs that requests have spoiled, while one of their bugs did not show
NAMED = 5
REPEAT = "  repeat with  "
FAILING = 4  # runs without any that could be carried out, after which one gives up


@dataclass(slots=True)
class Finding:
    """One distinct failure of a hunt, with the runs that showed it.

    `small` is the smallest run that still shows it, once it has been shrunk. It was reproduced `showed` times
    in `tries` tries. `besides` counts how many of its runs had each other symptom, and `runs_with` has the
    first such run for each.
    """

    symptom: Symptom
    first: Outcome
    times: int = 1
    besides: Counter[Symptom] = field(default_factory=Counter)
    small: Outcome | None = None
    showed: int = 0
    tries: int = 0
    shortest: Outcome | None = None  # of the later runs, if it has fewer operations than the first
    runs_with: dict[Symptom, Outcome] = field(default_factory=dict)

    @property
    def bug(self) -> KnownBug | None:
        return BY_REFERENCE.get(self.symptom.label) if self.symptom.names_a_bug else None

    @property
    def fixed_in(self) -> str:
        """The release that fixes the finding's known bug; empty if there is none, or the target names no
        release.
        """
        plan = self.first.plan
        releases = (*releases_used(plan.spec), plan.bugs_of)
        return next(filter(None, map(self.bug.fixed_in, releases)), "") if self.bug else ""

    @property
    def sign(self) -> Symptom:
        """The symptom that the checks reported for this finding in its example run."""
        return self.example.sign_of(self.symptom)

    @property
    def title(self) -> str:
        """The finding's title: its symptom, with the title and fix of a known bug, or a note if it is
        unconfirmed.
        """
        if self.bug:
            fix = f" (fixed in {self.fixed_in})" if self.fixed_in else ""
            return f"{self.symptom}: {self.bug.title}{fix}"
        return str(self.symptom) if self.sure else f"{self.symptom} (unconfirmed: it may be a slow machine)"

    @property
    def example(self) -> Outcome:
        return self.small or self.first

    @property
    def sure(self) -> bool:
        """Whether the finding is confirmed, so that a slow machine cannot explain it."""
        return self.symptom.proven or self.showed > 0 or self.first.plan.spec.features.virtual_time

    @property
    def counts(self) -> bool:
        """Whether the finding makes its run fail. A known bug does so only in a strict run."""
        return self.first.plan.strict or not self.symptom.known

    def keeps(self, outcome: Outcome) -> bool:
        """Returns whether the run must be kept: it is the finding's first, or the first with one of its
        symptoms.
        """
        return any(outcome is run for run in (self.first, *self.runs_with.values()))

    def take_in(self, other: Finding) -> None:
        """Merges another finding into this one, with its run count and its symptoms."""
        self.times += other.times
        self.besides.update({other.symptom: other.times} | other.besides)
        self.runs_with = {other.symptom: other.first} | self.runs_with | other.runs_with

    def may_explain(self, symptom: Symptom, shown: Sequence[Symptom]) -> bool:
        """Returns whether another symptom of the same run may be a consequence of this finding.

        `shown` has all symptoms of that run in order, including both.
        """
        broken = {(each.check, each.promise) for each in (self.symptom, *self.besides)}
        follows = self.times < FREQUENT and shown.index(self.symptom) <= shown.index(symptom)
        return follows or (symptom.check, symptom.promise) in broken

    def __str__(self) -> str:
        more = f", in {self.times} runs" if self.times > 1 else ""
        rate = f", again in {self.showed} of {self.tries} tries" if self.tries else ""
        return printable(f"{self.title}{more}{rate}")


@dataclass(slots=True)
class Findings(Watched):
    """The distinct failures of many runs.

    `seconds` is the total virtual time of the runs. `failed` counts the runs that the harness could not carry
    out, by the reason, and `first_failed` has an example for each reason. `caveats` counts the runs by what
    their verdicts do not cover, such as a fault that was never injected.
    """

    runs: int = 0
    undecided: list[Outcome] = field(default_factory=list)
    failed: Counter[str] = field(default_factory=Counter)
    first_failed: dict[str, Outcome] = field(default_factory=dict)
    seconds: float = 0.0
    found: dict[Symptom, Finding] = field(default_factory=dict)
    tested: str = ""  # the target, its version and any mutant
    properties: PropertyCounts = field(default_factory=PropertyCounts)
    caveats: Counter[str] = field(default_factory=Counter, init=False)

    def __iter__(self) -> Iterator[Finding]:
        note_access(self, sys._getframe(1))
        return iter(self.found.values())

    @property
    def counting(self) -> list[Finding]:
        """The findings that make their runs fail, which excludes known bugs unless the run is strict."""
        return [each for each in self if each.counts]

    @property
    def hopeless(self) -> bool:
        """Whether the search should give up: the harness has tried several runs (at least `FAILING`), and
        could carry out none of them.
        """
        return self.runs == self.failed.total() >= FAILING

    @property
    def proves_little(self) -> bool:
        """Whether there was no run, most runs were undecided or failed, or any has raised an exception."""
        return _apart_from_findings(self).verdict is Verdict.UNKNOWN

    @property
    def spoilers(self) -> tuple[str, ...]:
        """The references of the known etcd bugs that the search has already hit, and that later runs should
        avoid.

        Those runs omit the requests that trigger these bugs, which would only keep them from finding other
        bugs. A bug is not listed while the same requests may still show another known bug, unless it has
        already been hit often (`ENOUGH` times).
        """
        met = {each.symptom.label: each.times for each in self if each.symptom.known}
        wanted = {bug.asks for bug in KNOWN_BUGS if bug.reference not in met}
        wanted -= {bug.asks for bug in KNOWN_BUGS if met.get(bug.reference, 0) >= ENOUGH}
        return tuple(bug.reference for bug in KNOWN_BUGS if bug.asks is not None and bug.asks not in wanted)

    def check(self) -> None:
        """Raises AssertionError if there is a finding or a harness failure, or if most runs were
        inconclusive.

        The message lists each finding and failure with the command that repeats it.
        """
        note_seen(self)
        series = campaign_series(self)
        if series.verdict is not Verdict.VALID:
            raise AssertionError(
                "\n".join(self.describe() or self.describe_undecided()) or series.why_unknown
            )

    def describe_undecided(self) -> list[str]:
        """Returns lines that say how many runs are inconclusive, and why the first few are."""
        head = f"{len(self.undecided)} of {self.runs} runs are inconclusive"
        return [head, *(f"  {each}" for each in self.undecided[:NAMED])] if self.undecided else []

    def describe(self) -> list[str]:
        """Returns two lines for each finding or harness failure: an example run, and the command that repeats
        it.
        """
        return [line for what, command in self.examples() for line in (what, f"{REPEAT}{command}")]

    def examples(self) -> Iterator[tuple[str, str]]:
        """Yields, for each finding or harness failure, a description of one run and the command that repeats
        it.
        """
        for finding in self.counting:
            more = f" (and {finding.times - 1} more)" if finding.times > 1 else ""
            yield f"{finding.example}{more}", finding.example.plan.command()
        for reason, outcome in self.first_failed.items():
            failure = "an exception was raised" if outcome.raised else "the harness failed"
            what = f"{failure} in {self.failed[reason]} of {self.runs} runs, first with {outcome}"
            yield what, outcome.plan.command()

    def new(self, strict: bool = False) -> list[Finding]:
        """Returns the confirmed findings that are not known bugs. With `strict`, known bugs are included."""
        return [each for each in self if each.sure and (strict or not each.symptom.known)]

    def add(self, outcome: Outcome) -> list[Finding]:
        """Adds a run's outcome, and returns the findings that this run is the first to show."""
        self.runs += 1
        self.seconds += outcome.seconds
        self.tested = self.tested or tested_in([outcome])
        if outcome.failed:
            error = outcome.failed.partition(TRACEBACK)[0]  # each run has a file of its own
            alike = (each for each in self.failed if each.partition(TRACEBACK)[0] == error)
            self.failed[reason := next(alike, outcome.failed)] += 1
            self.first_failed.setdefault(reason, outcome)
            return []
        self.properties.add(outcome.properties)
        self.properties.add_guarantees(outcome.guarantees)
        self.properties.linearizability_bugs.update(outcome.linearizability_bugs)
        add_caveats(self.caveats, dict.fromkeys(outcome.caveats, 1))
        if _is_undecided(outcome):
            self.undecided.append(outcome)
        met = self._explaining(outcome)
        besides = [symptom for symptom in outcome.symptoms if symptom not in met and not symptom.known]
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
            if not symptom.known:
                for other in besides:
                    finding.runs_with.setdefault(other, outcome)
        for finding in fresh:
            for narrower in [
                other for other in self.found if self._widened(other) == finding.symptom != other
            ]:
                finding.take_in(self.found.pop(narrower))
        return fresh

    def _widened(self, symptom: Symptom) -> Symptom:
        """Returns the symptom under which to file damage to a member's data, so that one bug is not counted
        twice.

        Damage is normally filed by what the member was doing when it crashed, such as a compaction. If the
        same damage is already a finding without that detail, the detail does not matter, and the symptom is
        returned without it. Any other symptom is returned unchanged.
        """
        plain = replace(symptom, call="")
        return plain if symptom.check == DAMAGE and plain in self.found else symptom

    def _explaining(self, outcome: Outcome) -> list[Symptom]:
        """Returns the symptoms (kinds of violation) that are taken for the distinct bugs behind a run's
        failure.

        Each identifies one finding under which the run is counted. Symptoms that look like consequences of
        another are left out.
        """
        known = [symptom for symptom in outcome.symptoms if symptom.known]
        if any(symptom.label in SPOILING for symptom in known):
            return known
        grave = {sign: Symptom(GRAVE, reference) for sign, reference in outcome.grave_bugs}
        rest = [symptom for symptom in outcome.symptoms if not symptom.known]
        damage = [symptom for symptom in rest if symptom.check == DAMAGE]
        if damage:
            rest = rest[: rest.index(damage[0])]
        rest = list(dict.fromkeys(grave.get(symptom, symptom) for symptom in rest))
        bugs = [self.found.get(bug) or Finding(bug, outcome) for bug in rest if bug.check == GRAVE]
        others = [
            symptom
            for symptom in rest
            if symptom.check == LOGS
            or not (symptom.check == GRAVE or any(bug.may_explain(symptom, rest) for bug in bugs))
        ]
        met = [*known, *(bug.symptom for bug in bugs), *self._causes(others)]
        met += (grave.get(symptom) or self._widened(symptom) for symptom in damage)
        return list(dict.fromkeys(met))

    def _causes(self, rest: list[Symptom]) -> list[Symptom]:
        """Returns those of a run's remaining symptoms that count as findings, taking the others as
        consequences.

        `rest` are the symptoms that neither lasting damage nor a known bug explains.
        """
        panics = [each for each in rest if each.check == LOGS]
        differing = [each for each in rest if "hashes" in (each.check, each.promise)]
        there = [each for each in differing or rest if each in self.found and each not in panics]
        if panics or (there and differing):
            return [*panics, *there]
        unexplained = [
            each
            for each in differing or rest
            if not any(self.found[old].may_explain(each, rest) for old in there)
        ]
        return unexplained[:1] or there


def hunt_series(findings: Findings, strict: bool = False, is_cut_short: bool = False) -> Series:
    """Returns the summary of runs from which a hunt's verdict follows.

    A run that could not be carried out because of the machine counts only as undecided.
    """
    has_violation = bool(findings.new(strict))
    return replace(_apart_from_findings(findings), has_violation=has_violation, is_incomplete=is_cut_short)


def campaign_series(findings: Findings) -> Series:
    """Returns the summary of runs from which the verdict of `simulate` or of a pytest campaign follows.

    The user asked for every seed, so a seed that could not be run is an error.
    """
    has_violation, has_error = bool(findings.counting), bool(findings.failed)
    return replace(_apart_from_findings(findings), has_violation=has_violation, has_error=has_error)


def _apart_from_findings(findings: Findings) -> Series:
    undecided = len(findings.undecided) + findings.failed.total()
    return Series(findings.runs, undecided, has_error=bool(exception_in(findings)))


def exception_in(findings: Findings) -> str:
    """Describes the first run that raised an exception and had no violation, or returns "" if there is
    none.
    """
    for outcome in findings.first_failed.values():
        if outcome.raised:
            return f"{outcome}; repeat with: {outcome.plan.command()}"
    return ""


def counts(findings: Findings) -> str:
    """Returns how many runs and findings of each kind there are, in words."""
    said = [
        counted(findings.runs, "run"),
        counted(sum(finding.sure and not finding.symptom.names_a_bug for finding in findings), "new finding"),
    ]
    if grave := sum(finding.symptom.check == GRAVE for finding in findings):
        said.append(counted(grave, "grave known bug"))
    said.append(
        counted(
            sum(finding.symptom.known for finding in findings), "other known bug" if grave else "known bug"
        )
    )
    if doubted := sum(not finding.sure for finding in findings):
        said.append(f"{doubted} unconfirmed")
    if findings.undecided:
        said.append(f"{len(findings.undecided)} inconclusive")
    if findings.failed:
        said.append(f"{findings.failed.total()} failed")
    return ", ".join(said)


def _is_undecided(outcome: Outcome) -> bool:
    """Returns whether the run is inconclusive: its verdict is unknown, or invalid without any symptom.

    A hunt checks with known bugs suppressed, in order to name them. A strict run that hit one is still
    invalid, and so not inconclusive.
    """
    if outcome.verdict is Verdict.UNKNOWN:
        return not (outcome.plan.strict and any(symptom.known for symptom in outcome.symptoms))
    return outcome.verdict is Verdict.INVALID and not outcome.symptoms
