"""The jobs of `conformance --for`: cases, sequences and runs. Each job runs in a process of its own."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from gauntlet.harness.conformance import cases as _registered  # noqa: F401 - importing them registers them
from gauntlet.harness.conformance.case import REGISTRY, Case
from gauntlet.harness.conformance.report import by_cause
from gauntlet.harness.conformance.runner import Result, run_sequence, run_suite
from gauntlet.harness.conformance.sequences.pairs import Pair
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.single_run import arms_failpoints, symptoms_of
from gauntlet.harness.conformance.sequences.steps import Script
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import effective_faults
from gauntlet.harness.hunt.symptoms import START, Symptom, alike
from gauntlet.harness.hunt.workers import LONGEST, Workers
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import conclude, discard, record
from gauntlet.harness.settings.store_profile import Profile as StoreProfile
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage, Profile
from porcupine.search import Verdict

_NICENESS: Final = 5  # of simulated work, so that members in real time get the CPU when they need it

Job = tuple[Any, ...]
"""A job as a tuple: a function of this module, then its arguments after `setup`, starting with the target."""


@dataclass(frozen=True, slots=True)
class Setup:
    """The settings that all jobs of one `conformance --for` command share.

    If `since` is a git ref, coverage of the code changed since then is measured. Changing `repetition` makes
    the same generated test sequence run with a different order of events.
    """

    seed: int
    since: str = ""
    toxiproxy: str = "auto"
    serve_timeout: float = 0.0
    repetition: int = 0

    def search(self, target: str, shrink_seconds: float = 0.0) -> Search:
        search = Search(
            [target], self.toxiproxy, shrink_seconds=shrink_seconds, serve_timeout=self.serve_timeout
        )
        if self.since:
            search.coverage, search.options = Coverage(), ["--since", self.since]
        return search


@dataclass(slots=True)
class Done:
    """The result of one job of `conformance --for`.

    `judged` counts the cases, sequences or runs that got a verdict, and `undecided` says why others got none.
    `failure` is the report of what has failed. `error` says why the harness could not do the job. `faults`
    are those that took effect in a run.

    `symptoms` maps each failure, or member that did not serve again, to the command that repeats it. `again`
    is a job with only the work that showed them, and `rest` one with the work that they may have kept from
    being judged.
    """

    judged: int = 0
    failure: str = ""
    undecided: list[str] = field(default_factory=list)
    is_unrecovered: bool = False
    known_bugs: list[str] = field(default_factory=list)
    caveats: list[str] = field(default_factory=list)
    pairs: frozenset[Pair] = frozenset()
    coverage: str = ""
    error: str = ""
    faults: tuple[str, ...] = ()
    symptoms: dict[Symptom, str] = field(default_factory=dict)
    again: Job | Plan | None = None
    rest: Job | None = None
    needs_failpoints: bool = False


async def call(workers: Workers, setup: Setup, job: Job) -> Done:
    """Runs the job in a worker process and returns its result. Raises HarnessError if the harness fails."""
    function, *arguments = job
    done = await workers.call(3 * LONGEST, attempt, function, setup, *arguments)
    if done.error:
        raise HarnessError(done.error)
    return done


def attempt(job: Callable[..., Done], *arguments: object) -> Done:
    """Calls `job`, and returns any HarnessError in `Done.error`, because a worker cannot pass on
    exceptions.
    """
    try:
        return job(*arguments)
    except HarnessError as error:
        return Done(error=str(error))


def run_cases(setup: Setup, target: str, names: Sequence[str]) -> Done:
    search, chosen = setup.search(target), [case for case in REGISTRY.all() if case.name in names]
    suite = run_suite(
        target,
        chosen,
        seed=setup.seed,
        toxiproxy=setup.toxiproxy,
        serve_timeout=setup.serve_timeout,
        coverage=search.coverage,
    )
    results = asyncio.run(suite).results
    done = _done(results, search)
    if failed := [result for result in results if result.status.bad]:
        for result in failed:
            done.symptoms[_symptom_in(result.case.name, result)] = search.command(
                ["--case", result.case.name]
            )
        done.failure += f"\nrepeat: {next(iter(done.symptoms.values()))}"
        done.again = (run_cases, target, [result.case.name for result in failed])
    return done


def play_sequence(
    setup: Setup, target: str, case: Case, symptom: Symptom | None = None, shrink_seconds: float = 0.0
) -> Done:
    """Runs the case's generated sequence on `target`, and shrinks a failure for up to `shrink_seconds`.

    `symptom` is the kind of violation that the shrunk sequence must still show.
    """
    assert case.draw is not None
    if TargetSpec.parse(target).features.virtual_time:
        os.nice(_NICENESS)
    search = setup.search(target, shrink_seconds)
    search.symptom = symptom
    script = case.draw(setup.seed, search.abilities())
    case = _with_script(case, replace(script, seed=script.seed + setup.repetition))
    result = asyncio.run(run_sequence(case, [], search, setup.seed, StoreProfile()))
    done = _done([result], search)
    repeat = search.command(["--case", case.name, "--seed", str(setup.seed)])
    if not result.status.ran:
        done.undecided = [f"{case.name}: {result.detail.removeprefix('undecided: ')}; repeat: {repeat}"]
    if result.status.bad or result.is_unrecovered:
        done.symptoms = dict.fromkeys(result.symptoms or [_symptom_in(START, result)], repeat)
        done.again, done.needs_failpoints = (play_sequence, target, case), arms_failpoints(script)
        if result.taken and (rest := rest_of(script, result.taken)).entries:
            done.rest = (play_sequence, target, _with_script(case, rest))
    return done


def rest_of(script: Script, taken: int) -> Script:
    """Returns the part of the script that remains to be tested after a failure at step number `taken`.

    That is the later rounds or, if there is only one round, all steps outside the failed step's group.
    """
    failed = script.entries[taken - 1]
    if any(entry.round != failed.round for entry in script.entries):
        return replace(script, entries=[entry for entry in script.entries if entry.round > failed.round])
    return replace(script, entries=[entry for entry in script.entries if entry.part != failed.part])


def _with_script(case: Case, script: Script) -> Case:
    return replace(case, draw=partial(_given, script))


def _given(script: Script, _seed: int, _abilities: Abilities) -> Script:
    return script


def _symptom_in(check: str, result: Result) -> Symptom:
    """Turns a failed conformance test into a `Symptom`, the key by which equal failures are recognized.

    It is for failures that no check of the history found, and uses the first line of the failure's text.
    Lines that differ only in their numbers count as the same.
    """
    line = result.detail.partition("\n")[0]
    return Symptom(check, line, code=alike(line))


def make_run(setup: Setup, target: str) -> Done:
    """Makes a default Gauntlet run on `target`. Its directory is kept unless the verdict is valid."""
    plan = Plan(
        target,
        seed=setup.seed,
        toxiproxy=setup.toxiproxy,
        serve_timeout=setup.serve_timeout,
        coverage=bool(setup.since),
    )
    result = conclude(asyncio.run(record(plan)), just_recorded=True)
    done = Done(known_bugs=[bug for check in result.record.checks for bug in check.known_bugs])
    done.caveats, done.faults = result.record.caveats, effective_faults(result.directory)
    symptoms = symptoms_of(result)
    done.is_unrecovered = result.verdict is Verdict.UNKNOWN and not all(
        symptom.proven for symptom in symptoms
    )
    if result.verdict is Verdict.INVALID or done.is_unrecovered:
        done.symptoms, done.again = dict.fromkeys(symptoms, result.command), plan
    if plan.coverage:
        done.coverage = str(Profile.read(result.directory.path))
    if result.verdict is Verdict.UNKNOWN:
        done.undecided = [f"{result.headline}; report: {result.report}"]
        return done
    done.judged = 1
    if result.verdict is Verdict.INVALID:
        done.failure = result.describe()
    else:
        discard(result.directory.path)
    return done


def _done(results: Sequence[Result], search: Search) -> Done:
    failed = [result for result in results if result.status.bad]
    return Done(
        judged=sum(result.status.ran for result in results),
        failure="\n".join(by_cause(failed, in_full=True)),
        is_unrecovered=any(result.is_unrecovered for result in results),
        known_bugs=[bug for result in results for bug in result.known_bugs],
        pairs=frozenset(pair for result in results for pair in result.pairs),
        coverage=str(search.coverage.profile) if search.coverage else "",
    )
