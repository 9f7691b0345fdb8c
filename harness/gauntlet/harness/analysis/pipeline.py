"""Checks the saved files of a run and decides its verdict. The result is the same directly after the run as
at any later time, on any machine.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any

from gauntlet.checkers import certificates
from gauntlet.checkers.application.check import HOLDERS, NOT_JUDGED
from gauntlet.checkers.by_property import property_of
from gauntlet.checkers.check import Checker
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.guarantees import Finding, Known, RecodedFinding
from gauntlet.checkers.history import Run, read
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.checkers.registry import BESIDE, UnknownCheck, find
from gauntlet.checkers.registry import applied as applied
from gauntlet.checkers.run import UNLIMITED, Load, ScenarioClients
from gauntlet.checkers.timeline.misreported import correct_responses
from gauntlet.checkers.traits import apply_traits
from gauntlet.checkers.verdict import CheckResult, first_explanation
from gauntlet.harness.analysis import long_run_verdict
from gauntlet.harness.analysis.application_verdict import APPLICATION, exit_hints, parts
from gauntlet.harness.analysis.caveats import reservations
from gauntlet.harness.analysis.check_budget import limit
from gauntlet.harness.analysis.check_inputs import Cluster
from gauntlet.harness.analysis.diagnosis import add_diagnosis
from gauntlet.harness.analysis.disruption_counts import went_through
from gauntlet.harness.analysis.hidden_settings import advice_on_settings, weakened_rules
from gauntlet.harness.analysis.member_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.member_logs import (
    LOST_RENAME,
    check_logs,
    skipped_a_lost_snapshot,
    took_damage_for_an_end,
)
from gauntlet.harness.analysis.properties import derive
from gauntlet.harness.analysis.race_resolution import resolution_of
from gauntlet.harness.analysis.requested_faults import account, discount_unjudged, needed_checks
from gauntlet.harness.analysis.timed_logs import read_logs
from gauntlet.harness.analysis.undecided import add_untested, why_undecided
from gauntlet.harness.analysis.verdict import add_error, as_required, decide
from gauntlet.harness.known_bugs.lookalikes import Lookalikes
from gauntlet.harness.known_bugs.matching import affecting, avoided, recognise
from gauntlet.harness.known_bugs.old_releases import while_it_ran
from gauntlet.harness.known_bugs.process_lifetimes import Lives
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.plan import Plan
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.format_versions import RUN_FORMAT, Format
from gauntlet.harness.records.program_versions import gauntlet_version
from gauntlet.harness.records.rundir import (
    EPOCH_OF,
    FAILED,
    INTERRUPTED,
    SPOILED_BY,
    TEST_COMMAND,
    RunDirectory,
    RunDirectoryError,
    reading,
)
from gauntlet.harness.records.schema import (
    FaultRecord,
    Members,
    Results,
    facts_of,
    faults_of,
    members_of,
    requested_faults_of,
    results_of,
    sharp_phases_of,
    stalls_of,
)
from gauntlet.harness.settings.instrumentation import named_in_vain
from gauntlet.harness.tools.signal_errors import interrupted_by_signal_errors
from gauntlet.workloads.kubernetes import Kubernetes
from gauntlet.workloads.registry import Judged, UnknownWorkload, judged_by
from gauntlet.workloads.sizes import Sizes
from msgspec import ValidationError, convert, to_builtins
from porcupine.certificate import FORMAT as CERTIFICATE_FORMAT
from porcupine.files import read_lines
from porcupine.gc_paused import gc_paused
from porcupine.history import HistoryError, Operation
from porcupine.kernel import choose
from porcupine.search import Verdict

OF_APPLICATIONS = ("etcd", "watch", "lease", APPLICATION)
_OF_THE_ORDER = (Property.LINEARIZABILITY, Property.REVISIONS)
CHECK_SECONDS = 120.0  # for each check
PER_OPERATION = 0.002  # seconds more


def find_check(name: str) -> Checker:
    return MEMBER_CHECKS.get(name) or find(name)


def planned(directory: RunDirectory, stored: Mapping[str, Any]) -> tuple[Plan, Judged]:
    """Returns the run's saved plan, and the checks that judge its workloads.

    If a workload's class cannot be imported, the checks that the run saved are used. Raises RunDirectoryError
    if the plan is invalid.
    """
    try:
        plan = Plan.from_json(stored)
        try:
            return plan, judged_by(plan.client_workloads())
        except UnknownWorkload:
            if "judged_by" not in stored:
                raise
            return plan, convert(stored["judged_by"], Judged)
    except (ValueError, ValidationError) as error:
        raise RunDirectoryError(f"{directory.plan_file}: {error}") from error


def planned_checks(directory: RunDirectory) -> tuple[str, ...]:
    """Returns the names of the history checks that the run's workloads and plan call for."""
    plan, judged = planned(directory, directory.read_plan())
    return _with_the_search(_with_the_plans_checks(judged.checks, plan, directory), plan, directory)


def _with_the_search(checks: tuple[str, ...], plan: Plan, directory: RunDirectory) -> tuple[str, ...]:
    """Returns `checks`, plus the linearizability search by values if the plan requires linearizability or one
    of the checks concerns the order of operations.
    """
    is_of_the_order = any(property_of(name) in _OF_THE_ORDER for name in checks)
    if (is_of_the_order or Property.LINEARIZABILITY in plan.require) and not directory.is_format_1():
        return (*checks, BY_VALUES)
    return checks


def recorded_checks(directory: RunDirectory) -> tuple[str, ...]:
    """Returns what `planned_checks` was when the run was recorded. Its workloads may have changed since."""
    plan, _ = planned(directory, stored := directory.read_plan())
    if "judged_by" in stored:
        try:
            checks = _with_the_plans_checks(convert(stored["judged_by"], Judged).checks, plan, directory)
        except ValidationError as error:
            raise RunDirectoryError(f"{directory.plan_file}: {error}") from error
        return _with_the_search(checks, plan, directory) if stored.get("searched_by_values") else checks
    # Earlier releases made no such note. Their results tell, until a recheck replaces them.
    names = [
        name
        for kind in plan.client_workloads()
        for name in (earlier_releases.KUBERNETES_CHECKS if _has_kubernetes_checks(kind) else kind.checks)
    ]
    if results := results_of(directory):
        names = [name for name in names if any(check.name == name for check in results.checks)]
    return _with_the_plans_checks(names, plan, directory)


def _has_kubernetes_checks(kind: type) -> bool:
    """Returns whether the workload is `kubernetes`, or inherits its checks from that."""
    return next(base for base in kind.__mro__ if "checks" in vars(base)) is Kubernetes


def _with_the_plans_checks(names: Sequence[str], plan: Plan, directory: RunDirectory) -> tuple[str, ...]:
    if directory.is_format_1():
        watched = directory.watches_file.exists() and directory.watches_file.stat().st_size
        return (*earlier_releases.CHECKS, "watch") if watched else earlier_releases.CHECKS
    also_checked = directory.read_plan().get("also_checked", ())
    of_other_clients = OF_APPLICATIONS if plan.relayed or plan.scripted else ()
    return (*names, *of_other_clients, *plan.checks, *also_checked)


def required_checks(directory: RunDirectory) -> set[str]:
    """Returns the names of the checks that must have had something to judge for the run to be valid."""
    plan, judged = planned(directory, directory.read_plan())
    return {*judged.subjects, *plan.checks, *_of_an_application(plan), "stats"}


def _of_an_application(plan: Plan) -> set[str]:
    """Returns the checks that need an application's requests. A scenario may do without any."""
    return set() if plan.scripted else {APPLICATION}


Tell = Callable[[str], None]  # is told what begins


def quietly(_step: str) -> None:
    """Ignores a progress message. This is the default progress callback."""


@interrupted_by_signal_errors()
def judge(
    directory: RunDirectory,
    tell: Tell = quietly,
    strict: bool | None = None,
    keep_epochs: bool = False,
    lend: Callable[[Run], None] | None = None,
) -> dict[str, Any]:
    """Runs all checks on a run directory, writes results.json and returns its content.

    Raises RunDirectoryError if a file is damaged.

    - `strict`: whether known bugs count as violations. None uses the setting in the run's plan.
    - `keep_epochs`: do not recheck the epochs of a long run that were checked when they ended.
    - `lend`: a callback that receives the history, so that the caller need not read it again.
    """
    stored, begin = directory.read_plan(), time.monotonic()
    plan, judged = planned(directory, stored)
    if directory.is_long:
        epochs = directory.epochs()
        checked_epochs = []
        for number, epoch in enumerate(epochs, 1):
            tell(f"checking epoch {number} of {len(epochs)}")
            check = partial(_judge_epoch, epoch, strict, keep_epochs)
            checked_epochs.append(long_run_verdict.checked(directory, number, check))
        whole = long_run_verdict.summed_up(directory, plan, checked_epochs)
        add_untested(whole, plan, facts_of(directory), members_of(directory))
        errors = (members_of(part).error for part in (*epochs, directory))
        add_error(whole, next(filter(None, errors), ""))
        directory.write_results(written := RUN_FORMAT.stamped(to_builtins(whole)))
        return written
    tell("reading the history")
    state = INTERRUPTED if directory.checkpoint() else stored.get("state")
    directory.check_certificate(Format("certificate", CERTIFICATE_FORMAT))
    facts = facts_of(directory)
    asked, kernel = planned_checks(directory), choose().name
    checked: dict[str, CheckResult] = {}
    left_out = (stored.get("schedule") or {}).get("refused") or {}
    interrupted = state in (INTERRUPTED, FAILED)
    logs = cache(lambda: read_logs(directory.path, members_of(directory)))
    cluster = Cluster(
        members_of(directory),
        faults_of(directory),
        left_out,
        interrupted,
        checked,
        named_in_vain(stored),
        stored.get("unmet_needs", ()),
        plan.scripted and not stored.get("faults_are_drawn"),
        plan.max_outage,
        cache(lambda member: logs().snapshots(member)),
        stored.get("load_seconds", 0.0) if EPOCH_OF in stored else 0.0,
    )
    beside = (*BESIDE, *(name for each in cluster.faults for name in each.checks))
    if plan.episodes and not plan.profile:
        beside += Sizes.checks
    if not directory.is_format_1():
        beside += (BY_VALUES,)
    absent = {
        "logs": not facts.managed,
        "guard": cluster.members.guard is None,
        "liveness": "liveness" not in needed_checks(cluster.faults)
        and not (
            cluster.members.trials or cluster.members.quorums or cluster.members.border or plan.max_outage > 0
        ),
        "members": cluster.members.border,
        "hashes": cluster.members.border,
    }
    always = ("stats", *(name for name in MEMBER_CHECKS if not absent.get(name)))
    if cluster.members.differed_from_the_start:
        asked, beside, always = (), (), ("stats", "faults", "hashes")
    of_members = {
        name: check.given(directory.members if check is check_logs else cluster)
        for name, check in MEMBER_CHECKS.items()
    }
    with gc_paused():  # the history is millions of objects, and no garbage
        run = read_run(directory, strict)
        limit(run, CHECK_SECONDS + PER_OPERATION * len(run.history))
        if not (run.processes or run.undecoded or plan.profile):
            beside += ("auth",)  # the audit reads the users that a workload or a test has made
        for name in dict.fromkeys((*asked, *beside, *always)):
            tell(f"checking: {name}")
            try:
                checked[name] = applied(of_members.get(name) or find(name), run)
            except (HistoryError, UnknownCheck) as error:
                raise RunDirectoryError(f"{directory.history_file}: {error}") from error
        if discount_unjudged(cluster.faults, checked):
            checked["faults"] = applied(of_members["faults"], run)
        unused = plan.relayed and not (run.processes or run.undecoded or plan.scripted)
        has_parts = APPLICATION in checked and (bool(run.processes) if plan.scripted else plan.relayed)
        weakened, hints = weakened_rules(facts, run), _hints(facts, run, checked.values())
        happened = went_through(directory, run, cluster, facts)
        resolution = resolution_of(run, cluster, sharp_phases_of(directory))
        if lend:
            lend(run)
        # Only a diagnosis needs the history again. Otherwise the collector's first act would be to walk it.
        suspect = run if any(map(_needs_a_diagnosis, checked.values())) else None
        if suspect is None:
            run.known, run.derived = None, {}  # which refer to it
        del run
    # Nobody administers somebody else's cluster, and a fault may have been refused.
    found = [each for each in checked.values() if each.exercised or each.name in (*asked, *always)]
    required = {*judged.subjects} | {*plan.checks, *always} - {"logs", "liveness"}
    counting = required | _of_an_application(plan)
    missing, spoiled_by = directory.missing_lines(), stored.get(SPOILED_BY, "")
    worthless = missing or (spoiled_by and f"a known bug ({spoiled_by}) had spoiled the cluster")
    properties = derive([] if missing else found, happened, plan.require, worthless)
    deciding = as_required(found, plan.require)
    if BY_VALUES not in asked:  # a user's workload has chosen checks that do not ask for linearizability
        deciding = [check for check in deciding if check.name != BY_VALUES]
        properties[Property.LINEARIZABILITY].decides = False
    reasons = [each for each in deciding if each.exercised or each.name in counting]
    by_part = parts(deciding, required, cluster.members.exits) if has_parts and not missing else None
    verdict, exit_code, undecided = decide(deciding, counting, missing, by_part, spoiled_by)
    if verdict is Verdict.UNKNOWN and undecided is None:
        undecided = why_undecided(reasons, plan, facts, cluster, unused)
    requested = account(requested_faults_of(directory), cluster.faults)
    results = Results(
        verdict,
        exit_code,
        undecided,
        None if missing else first_explanation(deciding),
        [CheckResult.from_json(each.to_json()) for each in found],  # without what subclasses add
        stats=checked["stats"].details,
        faults=checked["faults"].details,
        state=state,
        command=_command_of(plan, stored),
        run_dir=str(directory.path),
        certificate=directory.certificate_file.name,
        versions={**stored.get("versions", {}), "judge": gauntlet_version(), "kernel": kernel},
        judged_in_seconds=round(time.monotonic() - begin, 3),
        stopped_after=cluster.members.stopped_after,
        not_undone=cluster.members.not_undone,
        parts=by_part,
        weakened=weakened,
        hints=hints if verdict is Verdict.INVALID else [],
        absent=cluster.members.absent,
        reservations=reservations(cluster.members, cluster.faults, requested),
        requested_faults=requested,
        went_through=happened,
        resolution=resolution,
        properties=properties,
    )
    if EPOCH_OF not in stored:
        add_untested(results, plan, facts, cluster.members)
    add_error(results, cluster.members.error)
    if APPLICATION in checked:
        results.reservations += checked[APPLICATION].details.get(NOT_JUDGED, [])
    if by_part and by_part.blamed == "store":
        results.explanation = first_explanation(each for each in deciding if each.name != APPLICATION)
    if results.failed_command:
        results.hints = list(exit_hints(plan, cluster.members.exits, cluster.faults))
    if suspect is not None and results.verdict is not Verdict.VALID and not missing:
        add_diagnosis(directory, results, suspect)
    directory.write_results(written := RUN_FORMAT.stamped(to_builtins(results)))
    if not (directory.is_format_1() and directory.certificate_file.exists()):
        certified = [each for each in found if each.name in (*asked, "stats")]
        if not stored.get("searched_by_values"):  # the certificate of an earlier release stays as it is
            certified = [check for check in certified if check.name != BY_VALUES]
        directory.write_certificate(certificates.lines(certified))
    return written


def _needs_a_diagnosis(check: CheckResult) -> bool:
    is_spoiled = not SPOILS_THE_RUN.isdisjoint(check.known_bugs)
    return is_spoiled or (check.verdict is not Verdict.VALID and bool(check.findings))


def _command_of(plan: Plan, stored: Mapping[str, Any]) -> str:
    """Returns the command that repeats the run. For a scenario, that is the command that runs its test."""
    if plan.scripted:
        return str(stored.get(TEST_COMMAND, ""))
    return str(stored.get("command") or plan.command()) if EPOCH_OF in stored else plan.command()


def _hints(facts: Facts, run: Run, checks: Iterable[CheckResult]) -> list[str]:
    """Returns advice on what the user may have to declare about the cluster, such as a member setting, to
    explain the findings of these checks.
    """
    findings = [finding for check in checks if check.verdict is Verdict.INVALID for finding in check.findings]
    hints = advice_on_settings(facts, run, findings)
    if isinstance(run.known, Lookalikes):
        hints += run.known.advice(findings)
    return hints


def _judge_epoch(epoch: RunDirectory, strict: bool | None, keep: bool) -> None:
    if not (keep and epoch.results_file.exists()):
        judge(RunDirectory.open(epoch.path), strict=strict)
        gc.collect()  # or this history may still be there when the next one is read


def read_run(directory: RunDirectory, strict: bool | None = None) -> Run:
    """Reads everything that the checks need from a run directory. Raises RunDirectoryError if a file is
    missing or damaged.
    """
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
    logs = cache(lambda: read_logs(directory.path, members))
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
    """Returns the application's lock holders at the end of the previous epoch, or an empty list if that epoch
    is missing or has not been checked.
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
