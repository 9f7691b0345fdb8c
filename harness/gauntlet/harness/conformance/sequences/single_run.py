"""Runs one sequence on a new cluster of one target as a scripted run, records it, and judges it."""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections.abc import Collection
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.conformance.expect import NotPossible
from gauntlet.harness.conformance.sequences.pairs import Pair
from gauntlet.harness.conformance.sequences.player import Player
from gauntlet.harness.conformance.sequences.steps import Begin, Contend, End, Script, Transport
from gauntlet.harness.conformance.sequences.target_abilities import draws_failpoints
from gauntlet.harness.engine.epoch_loop import Soak
from gauntlet.harness.engine.planning.cluster_needs import needs_of_fault
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import Observer, Stop
from gauntlet.harness.engine.recording.run_directory import recording
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.hunt.draw import found_programs
from gauntlet.harness.hunt.symptoms import Symptom, alike, findings_by_symptom
from gauntlet.harness.plan import NO_WORKLOAD, Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.run import RunResult
from gauntlet.harness.settings.target_spec import TargetSpec, Version
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.base import FAILPOINTS
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage, collect
from gauntlet.harness.targets.needs import Needs
from gauntlet.harness.targets.target_from_options import lacks, provide
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.cancel_safe_asyncio import in_thread, shielded
from gauntlet.harness.tools.watchdog import scratch
from porcupine.search import Verdict

NEEDS_ALL_SERVICES: Final = "sequences need all of etcd's services"
_CALL_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of running one sequence (a conformance test of generated steps) on one target.

    `why` says what the checks found, unless the verdict is valid. `taken` is the number of steps up to the
    one during which that showed. `player` has the responses. `is_unrecovered` means that a member did not
    serve again in time, and no known bug explains that. `pairs` has the tested (state change, fault) pairs
    whose fault took effect. `symptoms` has the kinds of violations, without known bugs.
    """

    target: str
    version: str
    verdict: Verdict
    why: str
    taken: int
    known_bugs: list[str]
    player: Player
    is_unrecovered: bool = False
    pairs: Collection[Pair] = ()
    symptoms: tuple[Symptom, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.target} ({self.version})"


async def try_script(
    script: Script,
    target: str,
    toxiproxy: str = "auto",
    as_etcd: bool = False,
    serve_timeout: float = 0.0,
    coverage: Coverage | None = None,
) -> Trial:
    """Runs the script on a new cluster of `target`, checks the history, and returns the result.

    With `as_etcd`, the store may have the known bugs of the etcd version that it reports, whatever program it
    is. `coverage`, if given, collects the statements that the members execute. Raises NotPossible if the
    target cannot run the steps, and TargetError if it does not start.
    """
    target_at_first = TargetSpec.parse(target).upgraded_from(script.begins_on, script.nodes)
    has_failpoints = arms_failpoints(script) and draws_failpoints(target_at_first)
    plan = Plan(
        target_at_first,
        nodes=script.nodes,
        seed=script.seed,
        toxiproxy=toxiproxy,
        serve_timeout=serve_timeout,
        timeout=_CALL_SECONDS,
        workload=NO_WORKLOAD,
        faults="none",
        scripted=True,
        unattended=True,
        checks=_checks_for(script),
        tls=script.transport is Transport.TLS,
        env=script.env,
        coverage=coverage is not None,
        failpoints=has_failpoints and not why_no_failpoints(target, coverage is not None),
    )
    player = Player(script)
    with scratch("gauntlet-sequence-") as folder:
        cluster = _cluster_for(script, plan, folder / "run" / "members")
        directory = await _record(plan, cluster, player, folder / "run")
        if coverage is not None:
            coverage.add(collect(directory.members))
        if script.faults_are_drawn:
            directory.update_plan(faults_are_drawn=True, checks=_checks_for(script, player.has_acquired))
            directory = RunDirectory.open(directory.path)
        version = next(iter(cluster.versions.values()), "")
        if as_etcd and Version.find(version):
            directory.update_plan(bugs_of=version)
        if plan.spec.features.virtual_time:
            results = judge(directory)
        else:  # other sequences go on meanwhile
            results = await in_thread(partial(judge, directory))
        broke_off = members_of(directory).faults_broke_off
        result = RunResult(directory, results)
        verdict, why = result.verdict, _why(result)  # which reads the run's files
        symptoms = symptoms_of(result)
    codes = {finding.get("code") for check in result.record.checks for finding in check.findings}
    is_unrecovered = verdict is Verdict.UNKNOWN and Code.MEMBER_NOT_RECOVERED.id in codes
    if is_unrecovered and broke_off:  # the run's own reason has only the short wait that followed
        why = f"{broke_off}\n{why}"
    if player.complaint and verdict is not Verdict.INVALID:
        verdict, why = Verdict.INVALID, player.complaint
    if player.complaint:  # it ended the sequence, so what the final checks miss may follow from it
        line = player.complaint.partition("\n")[0]  # the rest quotes a log
        symptoms = (Symptom("sequence", line, code=alike(line)), *symptoms)
    at_ns = result.diagnosis and result.diagnosis.at_ns
    return Trial(
        target=target,
        version=version,
        verdict=verdict,
        why=why,
        taken=bisect_right(player.began_ns, at_ns) if at_ns else len(player.began_ns),
        known_bugs=list(dict.fromkeys(bug for check in result.record.checks for bug in check.known_bugs)),
        player=player,
        is_unrecovered=is_unrecovered,
        pairs=_pairs_played(script, player),
        symptoms=symptoms,
    )


def symptoms_of(result: RunResult) -> tuple[Symptom, ...]:
    """Returns the distinct kinds of violations in a run, leaving out those that known bugs explain.

    They are grouped as `gauntlet hunt` groups failures, except that the type of request makes no difference.
    """
    diagnosis = result.diagnosis if result.verdict is Verdict.INVALID else None
    found = findings_by_symptom(result.record.checks, {}, {}, diagnosis, members_of(result.directory))
    return tuple(symptom for symptom in found if not symptom.known)


def arms_failpoints(script: Script) -> bool:
    return any(kind.needs == FAILPOINTS for kind in _faults_of(script))


@cache
def why_no_failpoints(target: str, coverage: bool) -> str:
    """Builds an etcd checkout with failpoints. Returns "" on success, and otherwise prints and returns why
    not.

    Sequences then leave out the steps that need failpoints. Raises ToolError if the checkout does not build
    at all.
    """
    say = partial(print, file=sys.stderr, flush=True)
    [program] = found_programs(target, say, coverage=coverage)
    try:
        program.take_failpoints(say)
    except ToolError as error:
        say(f"going on without failpoints: {error}")
        return str(error)
    return ""


def _checks_for(script: Script, acquired: Collection[str] | None = None) -> tuple[str, ...]:
    """Returns the names of the extra checks that the script's locks, elections and faults need.

    If `acquired` is given, only the locks and elections in it count, because a fault may have kept every
    contender from acquiring the others.
    """
    contended = [step for step in script.steps if isinstance(step, Contend)]
    actions = {step.action for step in contended if acquired is None or step.name in acquired}
    checks = [check for check, action in (("lock", "lock"), ("election", "campaign")) if action in actions]
    return tuple(dict.fromkeys([*checks, *(check for kind in _faults_of(script) for check in kind.checks)]))


def _faults_of(script: Script) -> list[type[Fault]]:
    names = dict.fromkeys(step.fault for step in script.steps if isinstance(step, Begin))
    return [known_faults()[name] for name in names]


def _pairs_played(script: Script, player: Player) -> set[Pair]:
    """Returns which combinations of a state change (such as revoking a lease) and a fault the script has
    tested.

    `player` has run the script, and only faults that took effect count. A fault that only prepares a round of
    the script, before any of its changes, is in no pair.
    """
    pairs: set[Pair] = set()
    for position in player.effective:
        entry = script.entries[position]
        assert isinstance(entry.step, Begin)
        if not entry.step.prepares:
            pairs.update((change, entry.step.fault) for change in script.changes.get(entry.round, ()))
    return pairs


def _why(result: RunResult) -> str:
    """Explains a verdict that is not valid, without paths into the run's directory, which is not kept."""
    if result.verdict is Verdict.VALID:
        return ""
    if result.verdict is Verdict.UNKNOWN:
        return result.headline
    diagnosis = [f"{label}: {text}" for label, text in result.diagnosis.rows()] if result.diagnosis else []
    return "\n".join([result.explanation or "\n".join(result.reasons), *diagnosis, *result.last_words])


def _cluster_for(script: Script, plan: Plan, folder: Path) -> Target:
    features = plan.spec.features
    needs_snapshots = any(isinstance(step, End) and step.by_snapshot for step in script.steps)
    needs = Needs(flags=script.flags, short_log=needs_snapshots)
    for kind in _faults_of(script):
        needs |= needs_of_fault(kind)
    # In simulated time, `episodes` gives a quick network, quick disks and immediate crashes.
    is_quick = features.virtual_time and not script.aims_crashes
    cluster = provide(plan, needs, folder, episodes=is_quick)
    if lacking := lacks(cluster, needs):
        raise NotPossible(lacking)
    return cluster


async def _record(plan: Plan, cluster: Target, player: Player, path: Path) -> RunDirectory:
    prepared = prepare(plan, cluster)
    with recording(prepared, path) as directory:
        try:
            await cluster.start()
            if not cluster.whole:
                raise NotPossible(NEEDS_ALL_SERVICES)
            await Soak(prepared, directory, Observer(), Stop(), script=player.play).run()
            for member in cluster.members.values():  # a graceful stop takes seconds
                if member.running:
                    await member.kill()
        finally:
            await shielded(cluster.stop())
    # A scripted run allows for what earlier tests have left, and this cluster was new.
    directory.update_plan(facts=directory.read_plan()["facts"] | {"used_before": False})
    return RunDirectory.open(path)
