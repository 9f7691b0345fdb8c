"""Runs generated conformance tests (sequences) on one target, or on two to compare their responses.

The first failure is shrunk to its shortest form and reported.
"""

from __future__ import annotations

import shlex
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Final

from gauntlet.harness.analysis.many_runs_verdict import Series
from gauntlet.harness.conformance.sequences import draw
from gauntlet.harness.conformance.sequences.compare import first_difference, for_any_release
from gauntlet.harness.conformance.sequences.pairs import Pair, share_played
from gauntlet.harness.conformance.sequences.shrink import OutOfTime, shrink
from gauntlet.harness.conformance.sequences.single_run import Trial, try_script
from gauntlet.harness.conformance.sequences.steps import Entry, Script
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt.draw import settable
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.base import TargetSpecError
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage
from porcupine.search import Verdict

SHRINK_SECONDS: Final = 60.0
MOST_SHOWN: Final = 60  # steps
_NEEDS_OUR_TARGET: Final = "sequences change everything and crash members; give a target that we start"


@dataclass(frozen=True, slots=True)
class Judgement:
    """The result of running one sequence on one or two targets.

    `failure` describes the failure, and is empty if there is none. `taken` is the number of steps up to the
    one that showed it.
    """

    trials: Sequence[Trial]
    failure: str = ""
    taken: int = 0
    is_difference: bool = False
    uncompared: str = ""  # which responses of two targets were not compared, in words

    @property
    def undecided(self) -> str:
        """Why the checks reached no verdict, or an empty string if they reached one."""
        return next((trial.why for trial in self.trials if trial.verdict is Verdict.UNKNOWN), "")

    @property
    def is_unrecovered(self) -> bool:
        return any(trial.is_unrecovered for trial in self.trials)

    @property
    def known_bugs(self) -> list[str]:
        return list(dict.fromkeys(bug for trial in self.trials for bug in trial.known_bugs))

    @property
    def symptoms(self) -> tuple[Symptom, ...]:
        return self.trials[-1].symptoms

    @property
    def pairs(self) -> frozenset[Pair]:
        """The (state change, fault) pairs that the sequence tested, counting only faults that took effect."""
        return frozenset(self.trials[0].pairs)

    @property
    def omissions(self) -> list[str]:
        omitted = [what for trial in self.trials for what in trial.player.omissions]
        return list(dict.fromkeys(filter(None, [*omitted, self.uncompared])))


@dataclass(slots=True)
class Search:
    """Runs generated sequences on targets, judges them, and shrinks and reports their failures.

    `targets` has one target, or two whose responses are compared as well. With `across_releases`, they are
    compared even if their minor releases differ. `shrink_seconds` is one time budget for shrinking all
    failures.
    """

    targets: Sequence[str]
    toxiproxy: str = "auto"
    across_releases: bool = False
    shrink_seconds: float = SHRINK_SECONDS
    versions: dict[str, str] = field(default_factory=dict)
    """The version of each target that has run a sequence."""
    serve_timeout: float = 0.0
    coverage: Coverage | None = None
    """Collects the statements that the members execute. None if coverage is not measured."""
    options: Sequence[str] = ()
    """Extra arguments for the command line that repeats a failure."""
    symptom: Symptom | None = None
    """The kind of violation that a shrunk sequence must still show. By default, any failure will do."""

    @property
    def is_comparison(self) -> bool:
        return len(self.targets) > 1

    def obstacle(self) -> str:
        """Returns why a target cannot run sequences, judging by its specification alone, or an empty
        string.
        """
        for target in self.targets:
            features = TargetSpec.parse(target).features
            if not features.managed:
                return _NEEDS_OUR_TARGET
            if features.behind_proxy:
                return "sequences need members without a proxy in front"
            if not features.takes_flags:
                return "sequences need members that take etcd's flags, as a command does with {flags}"
        return ""

    def abilities(self) -> Abilities:
        """Returns the faults, transports and settings that sequences may use on these targets."""
        settings = partial(settable, self.targets[0], say, coverage=self.coverage is not None)
        return replace(Abilities.of(self.targets), settings=cache(settings))

    def suited(self, script: Script) -> Script:
        return for_any_release(script) if self.is_comparison else script

    async def judge(self, script: Script) -> Judgement:
        """Runs the sequence on each target and returns the result.

        A difference between two targets counts only if a second try shows it too, since timing may have
        caused it.
        """
        judgement = await self._judge_once(script)
        return await self._judge_once(script) if judgement.is_difference else judgement

    async def _judge_once(self, script: Script) -> Judgement:
        trials = []
        for target in self.targets:
            # A store that is compared with etcd may copy its bugs.
            trial = await try_script(
                script, target, self.toxiproxy, self.is_comparison, self.serve_timeout, self.coverage
            )
            trials.append(trial)
            self.versions[target] = trial.version
            if trial.verdict is Verdict.INVALID:
                whose = f"{trial.name}: " if self.is_comparison else ""
                return Judgement(trials, whose + trial.why, trial.taken)
        releases = {tuple(trial.version.split(".")[:2]) for trial in trials}
        is_comparable = self.is_comparison and (self.across_releases or len(releases) == 1)
        if is_comparable and (difference := first_difference(script, *trials)):
            lines = [f"different responses to {script.steps[difference.taken - 1]}"]
            lines += [
                f"  {trial.name}: {text}" for trial, text in zip(trials, difference.responses, strict=True)
            ]
            return Judgement(trials, "\n".join(lines), difference.taken, is_difference=True)
        if self.is_comparison and not is_comparable:
            return Judgement(trials, uncompared="different minor releases were judged, but not compared")
        if self.is_comparison and any(trial.player.exact < len(script.entries) for trial in trials):
            return Judgement(trials, uncompared="the comparison ended at a step whose effect is uncertain")
        return Judgement(trials)

    async def report(self, script: Script, judgement: Judgement, arguments: Sequence[str]) -> str:
        """Shrinks a failure and describes it. `arguments` choose this sequence on the command line."""
        began = time.monotonic()
        deadline, self.shrink_seconds = began + self.shrink_seconds, 0.0  # for failures that come meanwhile

        async def fails(entries: Sequence[Entry]) -> int | None:
            nonlocal judgement
            if time.monotonic() >= deadline:
                raise OutOfTime
            tried = await self._judge_once(replace(script, entries=entries))
            if not tried.failure or (self.symptom and not self.symptom.is_in(tried.symptoms)):
                return None
            judgement = tried
            return tried.taken

        entries = await shrink(script.entries, judgement.taken, fails)
        left = deadline - time.monotonic()
        self.shrink_seconds += max(0.0, left)
        lines = [judgement.failure, "", self._heading(script, len(entries), is_shortest=left > 0)]
        if len(entries) > MOST_SHOWN:
            entries = entries[: judgement.taken][-MOST_SHOWN // 3 :]
            lines.append("  ... and before the failure:")
        lines += [f"  {entry.step}" for entry in entries]
        return "\n".join([*lines, f"repeat: {self.command(arguments)}"])

    def _heading(self, script: Script, steps: int, is_shortest: bool) -> str:
        cluster = counted(script.nodes, "member")
        if script.begins_on:
            cluster += f", at first of etcd {script.begins_on},"
        if script.flags:
            cluster += f" with {' '.join((*script.env, *script.flags))}"
        if script.transport:
            cluster += f", by {script.transport}"
        note = "" if is_shortest else " (the time for shrinking ran out)"
        return f"{steps} of {counted(len(script.entries), 'step')}{note}, on {cluster}:"

    def command(self, arguments: Sequence[str]) -> str:
        """Returns the command line that tests these targets, with these further arguments."""
        against = ["--against", self.targets[1]] if self.is_comparison else []
        words = ["--target", self.targets[0], *against, *self.options, *arguments]
        return shlex.join(["gauntlet", "conformance", *words])


def say(line: str) -> None:
    """Prints a line of progress, such as that of a build."""
    print(line, file=sys.stderr, flush=True)


@dataclass(frozen=True, slots=True)
class Found:
    """The result of `gauntlet conformance --random`, with its report in `text`.

    `same` means that nothing failed or differed. `proves_little` means that the checks reached no verdict on
    most sequences, or that a member did not serve again after one.
    """

    same: bool
    text: str
    proves_little: bool = False


async def run_random(search: Search, steps: int, seed: int) -> Found:
    """Runs random sequences for a total of `steps` steps, or until one fails.

    Raises TargetSpecError if a target cannot run sequences at all.
    """
    for target in search.targets:
        if not TargetSpec.parse(target).features.managed:
            raise TargetSpecError(f"{target}: {_NEEDS_OUR_TARGET}")
    taken = sequences = undecided = 0
    is_unrecovered = False
    obstacle = search.obstacle()
    notes: dict[str, None] = {f"left out: recoveries, because {obstacle}": None} if obstacle else {}
    abilities = search.abilities()
    played: set[Pair] = set()
    for drawn in (draw.without_recoveries if obstacle else draw.endless)(seed, abilities):
        script = search.suited(drawn)
        script = replace(script, entries=script.entries[: steps - taken])
        judgement = await search.judge(script)
        if judgement.failure:
            arguments = ["--random", str(steps), "--seed", str(seed)]
            return Found(False, await search.report(script, judgement, arguments))
        played |= judgement.pairs
        notes |= dict.fromkeys(f"known bug: {bug}" for bug in judgement.known_bugs)
        notes |= dict.fromkeys(f"left out: {what}" for what in judgement.omissions)
        if judgement.undecided:
            notes[f"undecided: {judgement.undecided}"] = None
            undecided += 1
            is_unrecovered |= judgement.is_unrecovered
        taken, sequences = taken + len(script.entries), sequences + 1
        if taken >= steps:
            break
    names = " and ".join(trial.name for trial in judgement.trials)
    result = "no difference" if search.is_comparison else "as the model says"
    if undecided:
        result = f"nothing found, but {undecided} undecided"
    summary = (
        f"{counted(taken, 'step')} in {counted(sequences, 'sequence')} on {names}: {result} (seed {seed})"
    )
    if not obstacle:
        summary += f"\n{share_played(played, abilities.all_faults)}"
    series = Series(sequences, undecided, is_incomplete=is_unrecovered)
    return Found(True, "\n".join([summary, *notes]), proves_little=series.verdict is Verdict.UNKNOWN)
