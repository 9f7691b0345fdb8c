"""The first step of judging a run: reads its directory into what the checks get to see."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from gauntlet.checkers.application.check import HOLDERS
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.guarantees import Finding, Known, RecodedFinding
from gauntlet.checkers.history import Run, read
from gauntlet.checkers.run import UNLIMITED, Load, ScenarioClients
from gauntlet.checkers.timeline.misreported import correct_responses
from gauntlet.checkers.traits import apply_traits
from gauntlet.harness.analysis.application_verdict import APPLICATION
from gauntlet.harness.analysis.log_lines_on_timeline import Logs, read_logs
from gauntlet.harness.analysis.member_logs import (
    LOST_RENAME,
    skipped_a_lost_snapshot,
    took_damage_for_an_end,
)
from gauntlet.harness.analysis.planned_checks import planned
from gauntlet.harness.known_bugs.hints import Lookalikes
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.known_bugs.matching import affecting, avoided, recognise
from gauntlet.harness.known_bugs.version_time_ranges import while_it_ran
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.format_versions import Format
from gauntlet.harness.records.rundir import (
    EPOCH_OF,
    INTERRUPTED,
    RunDirectory,
    reading,
)
from gauntlet.harness.records.schema import (
    FaultRecord,
    Members,
    Results,
    facts_of,
    faults_of,
    members_of,
    results_of,
    stalls_of,
)
from gauntlet.workloads.registry import Judged
from msgspec import to_builtins
from porcupine.certificate import FORMAT as CERTIFICATE_FORMAT
from porcupine.files import read_lines
from porcupine.history import Operation


@dataclass(frozen=True, slots=True)
class SavedRun:
    """What a short run, or one epoch of a long run, has saved beside its history."""

    directory: RunDirectory
    stored: Mapping[str, Any]
    """The content of plan.json: the plan, and what the run has noted about itself."""
    plan: Plan
    judged: Judged
    """The checks that the run's workloads ask for, and those of them that must have something to judge."""
    state: str | None
    """How the run ended, such as "interrupted"."""
    facts: Facts
    members: Members
    faults: list[FaultRecord]
    logs: Callable[[], Logs]
    """Returns the members' logs, which are parsed at the first call."""


def read_saved_run(directory: RunDirectory) -> SavedRun:
    """Reads the small files of a run. Raises RunDirectoryError if one is damaged, or of a later format."""
    stored = directory.read_plan()
    plan, judged = planned(directory, stored)
    state = INTERRUPTED if directory.checkpoint() else stored.get("state")
    directory.check_certificate(Format("certificate", CERTIFICATE_FORMAT))
    facts, members, faults = facts_of(directory), members_of(directory), faults_of(directory)
    logs = cache(lambda: read_logs(directory.path, members))
    return SavedRun(directory, stored, plan, judged, state, facts, members, faults, logs)


def read_run(directory: RunDirectory, strict: bool | None = None) -> Run:
    """Reads everything that the checks need from a run directory. Raises RunDirectoryError if a file is
    missing or damaged.
    """
    return read_run_with_logs(
        directory, strict, cache(lambda: read_logs(directory.path, members_of(directory)))
    )


def read_run_with_logs(directory: RunDirectory, strict: bool | None, logs: Callable[[], Logs]) -> Run:
    """Does what `read_run` does, but calls `logs` for the members' logs if a check needs them."""
    run = history_of(directory)
    if directory.watches_file.exists() and directory.is_format_1():
        run.watches = read_history(directory.watches_file).watches
    stored, members, faults = directory.read_plan(), members_of(directory), faults_of(directory)
    plan = Plan.from_json({"disposable": True, **stored})  # a plan without it had no guard
    facts = run.facts = facts_of(directory)
    if not (plan.strict if strict is None else strict):
        run.known = _known(plan, facts, faults, directory.members, run)
    run.faults, run.leader_changes, run.rivals = (
        directory.faults(),
        directory.leader_changes(),
        directory.rivals(),
    )
    seen = (each for each in directory.leaders() if isinstance(each.get("at_ns"), int))
    run.leaders = [(each["at_ns"], str(each.get("member") or "")) for each in seen]
    run.stalls = [(stall.stalled, stall.since_ns, stall.at_ns) for stall in stalls_of(directory)]
    run.snapshots = cache(lambda member: logs().snapshots(member) if logs().is_verbose(member) else None)
    if facts.election_ms is not None:  # by the slowest clock
        rates = (each.params.get("rate", 1) for each in faults if each.name == "clock")
        run.election_ms = round(facts.election_ms / min([1, *rates]))
    run.direct, run.continued = facts.managed, stored.get("continued") is True
    run.distinct_members = facts.distinct_members and _endpoints_kept_their_members(run)
    if run.continued and plan.relayed:
        run.holders = _holders_before(directory, stored)
    if members.border:
        run.end_ns, run.end_revision = members.border.at_ns, members.border.revision
    run.others_compact = facts.others_compact
    run.own_prefix = f"{plan.prefix}/".encode() if facts.others_write else None
    has_moved = facts.distinct_members and not run.distinct_members
    partly = has_moved or (members.examined and members.examined.partly)
    if not facts.managed and (not run.leader_changes or partly):
        run.leaders = ()
        run.leader_changes = _new_terms(run) or None  # the leader may be a member that was never asked
    if facts.any_program:
        run.leader_changes = run.leader_changes or None  # a store that names no leader may still have them
    if load := members.workload:
        answered = load.answered or _application_was_served(run)
        clients = frozenset((*load.clients, *run.processes))
        run.load = Load(
            plan.load,
            clients,
            answered,
            frozenset(load.probes),
            frozenset(load.triers),
            load.missing,
            load.end_ns or UNLIMITED,
        )
    run.scenario = scenario_clients(members, run)
    run.locks = [lock.partition("=")[::2] for lock in plan.locks]
    run.recovered = to_builtins(members.recovered)
    run.flags = None if facts.flags is None else list(facts.flags)
    if plan.profile or facts.any_program:  # where it is worth a pass over the history
        correct_responses(run)
    apply_traits(run, stored.get("traits", ()))
    return run


def scenario_clients(members: Members, run: Run) -> ScenarioClients | None:
    if (scenario := members.scenario) is None:
        return None
    own = frozenset((*scenario.clients, *scenario.background, *map(int, scenario.of_faults), *run.processes))
    return ScenarioClients(own, scenario.unnamed, scenario.follows_a_restore or scenario.ends_in_a_restore)


def _endpoints_kept_their_members(run: Run) -> bool:
    """Returns whether endpoints and member IDs corresponded one to one throughout the run.

    A virtual address or a sticky load balancer only becomes visible when the member behind it fails.
    """
    pairs = {(header.member, header.member_id) for header in run.headers if header.member_id}
    return len(pairs) == len(dict(pairs)) == len({member_id for _, member_id in pairs})


def _holders_before(epoch: RunDirectory, stored: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns who held the tested application's locks when the previous part (epoch) of a long run ended.

    `stored` is this epoch's saved plan, which has its number. The list is empty if the previous epoch is
    missing or has not been checked.
    """
    before = results_of(RunDirectory(epoch.path.parent.parent).epoch(stored[EPOCH_OF][1] - 1)) or Results()
    return [
        each
        for check in before.checks
        if check.name == APPLICATION
        for each in check.details.get(HOLDERS, ())
    ]


def _application_was_served(run: Run) -> bool:
    calls = (each.is_ok for each in run.history if each.client in run.processes)
    watches = (each.deliveries for each in run.watches if each.client in run.processes)
    return any(calls) or any(watches)


def _known(plan: Plan, facts: Facts, faults: list[FaultRecord], logs: Path, run: Run) -> Known:
    """Returns the function that attributes a finding to a known etcd bug, or to a code accepted with --known.

    A bug is not considered if the run avoided the requests that trigger it: a finding that resembles it is
    then a different bug.
    """
    versions = [*facts.etcd_versions, plan.bugs_of]
    unasked = [] if plan.relayed else avoided(plan, versions)  # an application sends what it likes
    cuts = [
        (member, each.start_ns)
        for each in faults
        if _damages_files(each) and any(name.endswith(".wal") for name in each.files)
        for member in each.targets
        if took_damage_for_an_end(logs / f"{member}.log")
    ]
    renames = [
        (member, each.start_ns)
        for each in faults
        if LOST_RENAME.search(each.evidence.proof)
        for member in each.targets
        if skipped_a_lost_snapshot(logs / f"{member}.log")
    ]

    lives = Lives(logs)

    def bugs_of(*releases: str) -> Known:
        bugs = [while_it_ran(bug, releases, faults) for bug in affecting(releases) if bug not in unasked]
        return recognise(bugs, run, cuts, renames, lives)

    of_etcd = bugs_of(*versions)

    def known(finding: Finding, operations: Sequence[Operation]) -> str | None:
        if finding.code in plan.known:
            return finding.code
        if isinstance(finding, RecodedFinding) and finding.former_code in plan.known:
            return finding.former_code
        return of_etcd(finding, operations)

    may_be_etcd = facts.unidentified_versions if facts.full_api else ()
    unidentified = {version: bugs_of(version) for version in may_be_etcd}
    return Lookalikes(known, unidentified, versions, run, lives)


def _damages_files(fault: FaultRecord) -> bool:
    """Returns whether the fault corrupts a member's files. The earliest releases recorded no effects, so
    their faults are recognized by name.
    """
    return fault.name == "bit-flip" if fault.effects is None else Effect.DAMAGE in fault.effects


def _new_terms(run: Run) -> list[int]:
    """Returns the time, in ns, at which each Raft term was first seen in a response."""
    first: dict[tuple[int, int], int] = {}
    for header in run.headers:
        first.setdefault((header.cluster_id, header.raft_term), header.back)
    return [at for (_, term), at in first.items() if term]


def history_of(directory: RunDirectory) -> Run:
    with reading(directory.history_file):
        return read(directory.text_of(directory.history_file))


def read_history(path: Path) -> Run:
    with reading(path):
        return read(read_lines(path))
