"""Tests whether another etcd release or checkout also has the bug that a hunt found.

The failing run is repeated on that etcd until it shows the bug, or until missing the bug by chance is
unlikely.

Rules:
1. Each repetition has another interleaving. Repetitions on the original etcd measure how often the bug shows.
2. The other etcd lacks the bug after so many misses that an etcd which shows it half as often as the original
   would have shown it with a probability of 99%.
3. A repetition counts only if it has reached the traps (breakpoints in etcd) that the finding needs. A trap's
   code site that no longer exists is replaced by the nearest sites in the same function.
4. Flags are spelled as the other etcd knows them, or left out. Known bugs keep the names of the finding's
   release.
5. An upgrade begins on the same release as before, and goes to the other etcd.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.faults.planning.breakpoint_episode import Episode, function_of
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.draw import found_programs
from gauntlet.harness.hunt.shrink import shrink
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.local.member_programs import flags_in, releases_used, respelled
from gauntlet.harness.tools.cache import ToolError, ask

MISS: Final = 0.01
ENOUGH, LEAST, MOST_RUNS = 6, 2, 60  # times that it shows on its own etcd, and the runs for that
NEAREST: Final = 3  # sites
IN_VAIN: Final = 4  # runs for each that counts, at most


class Has(StrEnum):
    SHOWS = "shows it"
    LACKS = "lacks it"
    UNKNOWN = "cannot tell"


@dataclass(frozen=True, slots=True)
class Tried:
    """The result of trying to reproduce a finding on one etcd release or checkout."""

    etcd: str
    has: Has
    why: str

    def __str__(self) -> str:
        return f"{self.etcd}: {self.has} ({self.why})"


@dataclass(frozen=True, slots=True)
class Repeatable:
    """A finding and how reliably its plan reproduces it: `showed` times in `runs` runs.

    `traps` has the indexes of the episodes that must reach their trap (a breakpoint) for the finding to show.
    """

    symptom: Symptom
    plan: Plan
    showed: int
    runs: int
    traps: tuple[int, ...] = ()

    @property
    def misses(self) -> int:
        """The number of runs without the finding after which another etcd is taken to lack the bug."""
        return misses_needed(self.showed, self.runs)


def misses_needed(showed: int, runs: int) -> int:
    """Returns how many runs must miss a bug before another etcd is taken to lack it, with 99% confidence.

    The original etcd showed the bug `showed` times in `runs` runs. The other is assumed to show it half as
    often.
    """
    return math.ceil(math.log(MISS) / math.log(1 - showed / (runs + 1) / 2))


class TooRare(HarnessError):
    """Raised when a finding reproduces so rarely that its absence on another etcd would prove nothing."""


def _sprung(outcome: Outcome) -> set[int]:
    return {number for number, played in enumerate(outcome.episodes) if played.sprung}


async def measured(
    example: Outcome,
    symptom: Symptom,
    workers: Workers,
    shrunk: bool = False,
    more: Callable[[], bool] = lambda: True,
) -> Repeatable:
    """Repeats the failing run `example` to measure how often it shows the symptom.

    Raises TooRare if that is too seldom. A plan with episodes (short crash experiments) is first minimized
    for as long as `more` returns true, unless `shrunk` says that this has been done.
    """
    if example.plan.episodes and not shrunk and (again := await workers.run(example.plan)).shows(symptom):
        example = await shrink(again, symptom, workers.run, workers.size, more)
    plan = example.plan
    if plan.delays_locks:  # their sites are lines, which no other release has
        plan = replace(plan, lock_delays="100%")
    outcomes: list[Outcome] = []
    showing: list[Outcome] = []
    while len(showing) < ENOUGH and len(outcomes) < MOST_RUNS:
        plans = (repetition_of(plan, len(outcomes) + number) for number in range(workers.size))
        outcomes += await asyncio.gather(*map(workers.run, plans))
        showing = [outcome for outcome in outcomes if symptom.is_in(outcome.symptoms)]
        if outcomes and all(outcome.failed for outcome in outcomes):
            raise HarnessError(outcomes[0].failed)
    if len(showing) < LEAST:
        raise TooRare(
            f"{plan.target} showed it in {len(showing)} of {len(outcomes)} runs, so a miss would say nothing"
        )
    traps = set.intersection(*map(_sprung, showing))
    counting = sum(traps <= _sprung(outcome) for outcome in outcomes)
    return Repeatable(symptom, plan, len(showing), counting, tuple(sorted(traps)))


def repetition_of(plan: Plan, number: int) -> Plan:
    """Returns the plan for repetition `number`, with a different interleaving for each number.

    A plan for real processes is returned unchanged, since their interleaving varies anyway.
    """
    return (
        replace(plan, interleaving=plan.interleaving + 1 + number)
        if plan.spec.features.virtual_time
        else plan
    )


async def tried_on(etcd: str, finding: Repeatable, workers: Workers, say: Callable[[str], None]) -> Tried:
    """Tries to reproduce the finding on another etcd release or checkout, which is built first if
    necessary.
    """
    try:
        plan = _carried(finding.plan, etcd, say)
    except ToolError as error:
        return Tried(etcd, Has.UNKNOWN, str(error))
    return await tried_with(etcd, plan, finding, workers)


async def tried_with(etcd: str, plan: Plan, finding: Repeatable, workers: Workers) -> Tried:
    """Repeats `plan` until the finding shows or is ruled out, or too many repetitions have been useless.

    `plan` is the finding's plan with its target changed to `etcd`.
    """
    episodes = [Episode.parse(text) for text in plan.episodes]
    reached: dict[int, set[str]] = {number: set() for number in finding.traps}
    runs = missed = 0
    wanted, why = finding.misses, "its trap was not reached"

    def repetition(number: int) -> Plan:
        moved = list(episodes)
        for at, sites in reached.items():
            nearest = _nearest(episodes[at].trap, sites)
            moved[at] = replace(episodes[at], trap=nearest[number % len(nearest)])
        return repetition_of(replace(plan, episodes=tuple(map(str, moved))), number)

    while missed < wanted:
        if runs >= IN_VAIN * (missed + NEAREST + finding.runs):
            return Tried(etcd, Has.UNKNOWN, f"{why} in {runs - missed} of {runs} runs")
        for outcome in await asyncio.gather(
            *(workers.run(repetition(runs + n)) for n in range(workers.size))
        ):
            runs += 1
            if finding.symptom.is_in(outcome.symptoms):
                return Tried(etcd, Has.SHOWS, f"in run {runs}")
            for at, played in enumerate(outcome.episodes):
                reached.get(at, set()).update(played.visits.get(episodes[at].target, ()))
            ran = not outcome.failed and len(outcome.episodes) == len(episodes) and outcome.operations
            why = why if ran else f"it ended early ({outcome.failed or '; '.join(outcome.reasons[:1])})"
            missed += bool(ran and {*finding.traps} <= _sprung(outcome))
        wanted = finding.misses * math.prod(len(_nearest(episodes[at].trap, reached[at])) for at in reached)
    return Tried(etcd, Has.LACKS, counted(missed, "run"))


def _nearest(site: str, reached: Collection[str]) -> list[str]:
    """Returns the code sites among `reached` that can best replace `site` in another etcd version.

    These are the nearest sites in the same function, or `site` itself if it was reached or has no
    replacement.
    """

    def line(name: str) -> int:
        return int(re.findall(r"\+(-?\d+)", name)[0])

    def name(function: str) -> list[str]:
        """Returns a loose name for a place in etcd's code, by which to find it in another version.

        The name is the kind of place (such as `select`) and the last word of its function's name, since the
        type or package may have been renamed.
        """
        kind, innermost, *_ = function.split(":")
        return [kind, *[word for word in innermost.lower().split(".") if not word.startswith("func")][-1:]]

    if site in reached:
        return [site]
    same = [other for other in reached if function_of(other) == function_of(site)]
    same = same or [other for other in reached if name(function_of(other)) == name(function_of(site))]
    return sorted(same, key=lambda other: (abs(line(other) - line(site)), other))[:NEAREST] or [site]


def release_found_on(plan: Plan) -> str:
    """Returns the release that the plan tests (the later one in an upgrade), or "" if the target is a
    path.
    """
    last = TargetSpec.parse(plan.spec.with_programs(plan.spec.programs[-1:]))
    return next(iter(releases_used(last)), "")


def _carried(plan: Plan, etcd: str, say: Callable[[str], None]) -> Plan:
    """Returns the plan with its target and flags adapted to another etcd.

    Raises ToolError if that etcd cannot be built.
    """
    target = f"simulated:etcd:{etcd}" if plan.spec.features.virtual_time else f"etcd:{etcd}"
    [program] = found_programs(target, say, plan.lock_delays if plan.delays_locks else "")
    help = program.binary.help if program.binary else ask([*program.executable, "--help"])
    flags = []
    for member, flag in map(Plan.for_member, plan.flags):
        if flag.startswith("--feature-gates="):
            gates = [gate for gate in flag.split("=", 1)[1].split(",") if gate.partition("=")[0] in help]
            flag = f"--feature-gates={','.join(gates)}" if gates else ""
        if spelled := respelled(flag, flags_in(help)):
            flags.append(f"{member}:{spelled}" if member else spelled)
    if plan.spec.begins_on:
        target = TargetSpec.parse(target).upgraded_from(plan.spec.begins_on, len(plan.spec.programs) - 1)
    bugs_of = plan.bugs_of or release_found_on(plan)
    return replace(plan, target=target, flags=tuple(flags), bugs_of=bugs_of)
