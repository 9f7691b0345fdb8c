"""Explains in one sentence why a run's verdict is unknown, and advises what to try instead.

Advice is derived from typed facts: the `UnknownCause` of a check, the plan, and the members' final state. It
never depends on the text of a message. Where no remedy is known there is no advice, and an option is named
only if it makes a difference to this run.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from gauntlet.checkers.by_property import OF_THE_RUN, is_users_own, property_of
from gauntlet.checkers.by_values import UNDECIDED
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.properties import APPLICATION, Property
from gauntlet.checkers.registry import FAILED
from gauntlet.checkers.service.stats import ENOUGH
from gauntlet.checkers.verdict import EXIT_CODES, UNKNOWN_CAUSE, CheckResult, UnknownCause
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.analysis.verdict import untested
from gauntlet.harness.errors import counted
from gauntlet.harness.faults.command import Command
from gauntlet.harness.known_bugs.matching import affecting
from gauntlet.harness.plan import NO_WORKLOAD, Plan
from gauntlet.harness.records.external_cluster_status import SLOW_DISK_REMEDY
from gauntlet.harness.records.schema import ANY_CALL, Members, Results, Undecided
from gauntlet.harness.settings.external_limits import DISPOSABLE, MIB
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import release_order
from gauntlet.harness.targets.deadlines import FOR_EACH_MEMBER, RECOVERY_SECONDS
from gauntlet.harness.targets.external.examination.examine_cluster import NO_SPACE_REMEDY
from gauntlet.workloads.registry import BUILT_IN, MIXED, find
from gauntlet.workloads.workload import Workload
from porcupine.search import Verdict

# What hides the rest comes first: where a member ended by itself, few operations succeed.
_BEFORE_THE_HISTORY: Final = ("members", "faults", "stats")
_AFTER_THE_HISTORY: Final = ("liveness", "hashes")
BUSY: Final = 1.5  # load average for each core from which on the machine may be the reason
STEPS_FOR_A_CLIENT: Final = 10  # with fewer, a built-in workload may miss a call that it needs
_MAKE_THE_CALL: Final = "a step in the workload that makes the missing call"
_EVERY_VOTER: Final = "the address of every voter as an endpoint; a forwarded port ends with its pod"
_TESTED_BY: Final[Mapping[str, str]] = {
    Property.LINEARIZABILITY: "register",
    Property.REVISIONS: "register",
    Property.EXACTNESS: "register",
    Property.WATCHES: "watch",
    Property.LEASES: "lease",
    Property.ADMINISTRATION: "auth",
}
"""The workload that tests each property, for the properties that can be tested without a fault."""


@dataclass(frozen=True, slots=True)
class Circumstances:
    """The facts about a run, other than its check results, that determine the advice on an unknown verdict.

    `calls` counts the calls in its history, without the probes. `epoch_seconds` is the duration of the load
    if the run is an epoch of a long run, and otherwise 0.
    """

    plan: Plan
    facts: Facts
    members: Members
    calls: int
    epoch_seconds: float = 0.0

    @property
    def has_workload(self) -> bool:
        """Whether the run has a workload of Gauntlet's, to which options such as --rate and --clients
        apply.
        """
        return self.plan.workload != NO_WORKLOAD


def why_undecided(
    checks: Iterable[CheckResult], plan: Plan, facts: Facts, cluster: Cluster, unused: bool = False
) -> Undecided:
    """Returns why the checks leave a run's verdict unknown, with advice on what to try.

    `unused` means that the run was meant to test an application, but the application sent no request.
    """
    members = cluster.members
    if cluster.interrupted:
        return Undecided("the run was interrupted", ["it again, and let it run to its end"])
    if members.not_undone:  # which explains whatever else is unknown
        return Undecided(f"the schedule of faults broke off: {members.faults_broke_off}")
    if failed := next((trial for trial in members.quorums if trial.doubt), None):
        advice = [
            "a look at their logs, and at the links between them",
            f"a longer wait, if they are only slow: --serve-timeout {_round(2 * failed.seconds)}",
        ]
        return Undecided(f"{failed.failure}; {failed.doubt}", advice)
    if unused:
        advice = ["a client that sends requests to $ETCDCTL_ENDPOINTS"]
        if plan.standing and plan.workload != NO_WORKLOAD:
            advice.append("in a test that has no client of its own, scenario() in place of up()")
        return Undecided("no application was recorded", advice)
    unknown = {check.name: check for check in checks if check.verdict is Verdict.UNKNOWN}
    of_the_history = [name for name in unknown if name not in _AFTER_THE_HISTORY]
    order = ("guard", *_BEFORE_THE_HISTORY, *of_the_history, *_AFTER_THE_HISTORY)
    if members.unhealthy and members.examination:  # which may be why keys are left, or faults were refused
        were_refused = "faults" in unknown and _cause_of(unknown["faults"]) is UnknownCause.FAULTS_REFUSED
        order = ("faults" if were_refused else "members", *order)
    check = next((unknown[name] for name in order if name in unknown), None)
    if check is None:
        return Undecided("nothing was checked")
    stats = cluster.checked["stats"].details if "stats" in cluster.checked else {}
    run = Circumstances(plan, facts, members, stats.get("operations", 0), cluster.epoch_seconds)
    if _has_crashed(check) or _cause_of(check) is UnknownCause.HISTORY_TOO_LARGE:
        return _of_a_check(check, run)
    match check.name:
        case "guard":
            return _of_the_guard(check, run)
        case "members":
            return _of_the_members(check, run, cluster)
        case "faults":
            return _of_the_faults(check, run, cluster)
        case "stats":
            return _of_the_calls(check, run, cluster)
        case "hashes":
            return Undecided(f"it is not known whether all members hold the same data ({check.summary})")
    return _of_a_check(check, run)


def add_untested(results: Results, plan: Plan, facts: Facts, members: Members) -> None:
    """Changes a valid verdict to unknown if the run has not tested a required property, and adds advice on
    how to test that property.
    """
    if results.verdict is not Verdict.VALID:
        return
    for name in plan.require:
        if undecided := untested(results.properties, [name]):
            run = Circumstances(plan, facts, members, results.stats.get("operations", 0))
            results.verdict, results.exit_code = Verdict.UNKNOWN, EXIT_CODES[Verdict.UNKNOWN]
            results.undecided = Undecided(undecided.reason, _to_test(name, results, run))
            return


def _cause_of(check: CheckResult) -> UnknownCause | None:
    """Returns the recorded cause of a check's unknown verdict, or None if there is none or it comes from a
    later release.
    """
    return next((cause for cause in UnknownCause if cause == check.details.get(UNKNOWN_CAUSE)), None)


def _has_crashed(check: CheckResult) -> bool:
    return isinstance(check.details.get(FAILED), str)  # `txn` has a count under that name


# ---- the checks of the run ----


def _of_the_guard(guard: CheckResult, run: Circumstances) -> Undecided:
    advice = [
        "a workload that keeps to self.prefix, to its own leases and to --write-budget",
        f"{DISPOSABLE}, if this cluster and its data may be destroyed",
    ]
    reason, account = guard.summary, run.members.guard
    if account and account.slowed and account.budget < int(run.plan.write_budget * MIB):
        reason += "; the budget was cut, because a member has little space left below its quota"
        advice = [f"more space: raise the quota, or {NO_SPACE_REMEDY}"]
    return Undecided(reason, [] if guard.details.get("trouble") else advice)


def _of_the_members(check: CheckResult, run: Circumstances, cluster: Cluster) -> Undecided:
    members, member = run.members, run.members.unserved_member
    if members.died:  # of a known bug, since any other crash is a violation
        return Undecided(check.summary, _after_a_known_crash(run, cluster))
    if run.plan.shell and any(fault.name == "kill" and member in fault.targets for fault in cluster.faults):
        reason = (
            f"{check.summary}: `kill` leaves its start to a supervisor, so wait for that, or start it by hand"
        )
        advice = [
            "a longer wait, if the supervisor backs off as the kubelet does: --serve-timeout 6m",
            "a supervisor that restarts the member, such as Restart=always",
        ]
        return Undecided(reason, advice)
    if not (members.unhealthy or members.broke_off_unserved):
        return Undecided(check.summary)
    advice = [f"a look at the log of {member or 'the member'}, which may say why", *_for_a_slow_machine(run)]
    last = members.last_examination
    if last and any(not endpoint.serves for endpoint in last.endpoints) and _sees_too_few_voters(members):
        advice.insert(0, _EVERY_VOTER)
    if not run.facts.virtual_time:
        waited = max(run.plan.serve_timeout, RECOVERY_SECONDS, FOR_EACH_MEMBER * run.plan.nodes)
        advice.append(f"a longer wait, if it is only slow: --serve-timeout {_round(4 * waited)}")
    return Undecided(check.summary, advice)


def _after_a_known_crash(run: Circumstances, cluster: Cluster) -> list[str]:
    """Returns the advice for a run in which a known bug crashed a member. It names a release of etcd only if
    one has fixed that bug.
    """
    advice = ["another seed"]
    logs = cluster.checked.get("logs")
    for bug in affecting(run.facts.etcd_versions):
        if logs and bug.reference in logs.known_bugs:
            fixes = filter(None, map(bug.fixed_in, run.facts.etcd_versions))
            if fix := max(fixes, key=release_order, default=None):
                advice.append(f"etcd {fix}, which has fixed {bug.reference}")
    return advice


def _sees_too_few_voters(members: Members) -> bool:
    return members.examination is not None and members.examination.may_hide_a_quorum


def _of_the_faults(check: CheckResult, run: Circumstances, cluster: Cluster) -> Undecided:
    reason, plan = check.summary, run.plan
    if run.members.faults_broke_off:
        if plan.shell and not run.members.broke_off_unserved:
            by_hand = "the command of --shell by hand: it must open a root shell there, without a question"
            return Undecided(reason, [by_hand])
        return Undecided(reason)
    if run.members.ended_before_faults:
        return Undecided(reason, ["an application that runs longer", "--faults none"])
    match _cause_of(check):
        case UnknownCause.IDLE_STIMULUS:
            return Undecided(reason, ["another seed, or an episode with another stimulus"])
        case UnknownCause.TRAP_NOT_REACHED:
            return Undecided(reason, ["a site that members.json lists among the episode's visits"])
        case UnknownCause.NO_LOCK_DELAYED:
            return Undecided(reason, ["a FILE:LINE that takes a lock, and a workload that reaches it"])
        case UnknownCause.FAULTS_REFUSED if not plan.scripted:
            return Undecided(reason, ["other faults; `gauntlet faults` lists them"])
        case UnknownCause.FAULTS_WITHOUT_EFFECT if plan.scripted:
            return Undecided(reason, ["a longer block, with a workload or with calls that meet the fault"])
        case UnknownCause.FAULTS_WITHOUT_EFFECT:
            advice = ["other faults; the report says what was seen of each"]
            if any(fault.kind == Command.kind and not fault.evidence.refused for fault in cluster.faults):
                advice.insert(0, "a command in `proves`, for a fault that members tolerate")
            proofs = [fault.evidence.proof for fault in cluster.faults if fault.evidence.proof]
            if plan.shell and proofs:
                reason += f" ({proofs[0]})"
            return Undecided(reason, advice)
    return Undecided(reason)


def _of_the_calls(stats: CheckResult, run: Circumstances, cluster: Cluster) -> Undecided:
    reason, cause = stats.summary, _cause_of(stats)
    if run.plan.scripted and not run.has_workload:
        return Undecided(
            reason, ["calls through `client()` or `endpoints` that succeed, a fault, or a workload"]
        )
    missing = run.members.workload.missing if run.members.workload else []
    if missing and cluster.unmet_needs:
        return Undecided(reason, [f"another cluster, because {need}" for need in cluster.unmet_needs])
    advice = _for_the_cause(stats, run)
    if missing and cause is UnknownCause.TOO_FEW_CALLS and _built_in_workloads(run.plan):
        rpcs = ", ".join(dict.fromkeys(rpc for _, rpc in missing if rpc != ANY_CALL))
        reason = (
            f"the run made only {counted(run.calls, 'operation')}, too few to come to {rpcs or 'any call'}"
        )
    elif missing and cause is UnknownCause.TOO_FEW_CALLS:  # a user's workload may never make that call
        advice.append(_MAKE_THE_CALL)
    return Undecided(reason, advice)


def _of_a_check(check: CheckResult, run: Circumstances) -> Undecided:
    advice = _for_the_check(check, run)
    if check.name == APPLICATION and run.plan.scripted:
        return Undecided(check.summary, advice)
    if _has_crashed(check):
        return Undecided(f"{check.name}: {check.summary}", advice)
    if not check.exercised:
        return Undecided(f"the check `{check.name}` had nothing to judge: {check.summary}", advice)
    return Undecided(f"the check `{check.name}` could not decide: {check.summary}", advice)


# ---- remedies ----


def _for_the_check(check: CheckResult, run: Circumstances) -> list[str]:
    if _has_crashed(check):
        return ["a fix of the check; `gauntlet recheck DIR` then checks this run again"]
    if check.exercised:
        return _for_the_cause(check, run)
    if check.name == APPLICATION or UNDECIDED in check.details:
        return []
    if any(check.name in kind.checks for kind in _built_in_workloads(run.plan)):
        return _more_calls(run)
    if is_users_own(check.name) or ":" in run.plan.workload:  # nothing tells whether it can make those calls
        return ["a workload whose calls it checks", *_more_calls(run)]
    return ["a workload whose calls it checks"]


def _built_in_workloads(plan: Plan) -> list[type[Workload]]:
    """Returns the built-in workloads that the plan names. A user's workload class is not imported just to
    give advice.
    """
    known = {kind.name() for kind in BUILT_IN} | {MIXED}
    return [kind for name in plan.workload.split(",") if name in known for kind in find(name)]


def _for_the_cause(check: CheckResult, run: Circumstances) -> list[str]:
    plan = run.plan
    match _cause_of(check):
        case UnknownCause.TOO_FEW_CALLS:
            return _more_calls(run)
        case UnknownCause.CALL_NOT_MADE if _built_in_workloads(plan):
            return _more_calls(run)
        case UnknownCause.CALL_NOT_MADE:
            return [_MAKE_THE_CALL]
        case UnknownCause.CALLS_TIMED_OUT:
            return _for_timeouts(run)
        case UnknownCause.STORE_UNAVAILABLE:
            return [
                *_for_a_slow_machine(run),
                "a look at the members' logs, which may say why they did not serve",
            ]
        case UnknownCause.CALL_NOT_IMPLEMENTED:
            return ["a workload without that call, or a --profile that says what the store lacks"]
        case UnknownCause.ONE_MEMBER_FAILS:
            return ["a look at that member's log, which may say why"]
        case UnknownCause.MAYBE_ONLY_SLOW:
            return _for_a_slow_machine(run) or ["it again, on a quiet machine with a fast disk"]
        case UnknownCause.TOO_FEW_VOTERS_REACHED:
            return [_EVERY_VOTER]
        case UnknownCause.INDETERMINATE_WRITES if run.has_workload:
            return [f"a longer timeout, so that more writes get a response: --timeout {2 * plan.timeout:g}"]
        case UnknownCause.HISTORY_TOO_LARGE:
            return _a_shorter_history(run)
        case UnknownCause.TOO_MANY_ORDERS if run.has_workload and plan.clients > 1:
            return [f"fewer clients on more keys: --clients {plan.clients // 2} --keys {2 * plan.keys}"]
    return []


def _has_a_duration(plan: Plan) -> bool:
    """Returns whether --duration determines when the load ends."""
    return not (plan.why_unused("duration") or plan.unlimited or plan.until)


def _more_calls(run: Circumstances) -> list[str]:
    plan, guard = run.plan, run.members.guard
    if not run.has_workload:
        return []
    if guard and guard.slowed:
        return ["more calls: a larger --write-budget, which slowed the load"]
    if plan.scripted:
        return ["more time for the workload outside faults: `sleep(5)`"]
    if not _has_a_duration(plan):
        return []
    steps = plan.rate * plan.duration
    if run.calls < math.floor(steps / 2):  # so it was not the rate that held the clients back
        return [f"a longer run: --duration {_round(4 * plan.duration)}"]
    factor = max(4, STEPS_FOR_A_CLIENT * plan.clients / steps)
    return [
        f"more calls: --rate {_round(factor * plan.rate)}",
        f"a longer run: --duration {_round(factor * plan.duration)}",
    ]


def _for_timeouts(run: Circumstances) -> list[str]:
    """Returns advice for a run whose calls timed out.

    A lower rate is suggested only if the cluster ran in real time and had many calls to serve, since it
    cannot have been overloaded otherwise.
    """
    plan, usual = run.plan, Options().timeout
    if not run.has_workload:
        return _for_a_slow_machine(run)
    longer = f"a longer timeout, because calls timed out: --timeout {max(2 * plan.timeout, usual):g}"
    if plan.timeout < usual:
        return [longer, *_for_a_slow_machine(run)]
    advice = [*_for_a_slow_machine(run), longer]
    if not run.facts.virtual_time and _has_a_duration(plan) and run.calls >= ENOUGH * plan.duration:
        reached = min(plan.rate, run.calls / plan.duration)
        advice.append(f"a lower rate, if the cluster is overloaded: --rate {_round(reached / 2)}")
    return advice


def _for_a_slow_machine(run: Circumstances) -> list[str]:
    """Returns advice on a slow disk or a busy machine, but only if the run has measured that problem."""
    advice = []
    examination = run.members.last_examination
    if examination and any(problem.remedy == SLOW_DISK_REMEDY for problem in examination.problems):
        advice.append(f"a faster disk: {SLOW_DISK_REMEDY}")
    seen = run.members.machine.get("end") or run.members.machine.get("begin")
    if seen and not run.facts.virtual_time and seen.load[0] > BUSY * seen.cores:
        advice.append(f"a quieter machine: its load average was {seen.load[0]:.1f} on {seen.cores} cores")
    return advice


def _a_shorter_history(run: Circumstances) -> list[str]:
    if run.epoch_seconds:
        return [f"shorter epochs: --epoch {_round(run.epoch_seconds / 2)}"]
    if _has_a_duration(run.plan):
        return [f"a shorter run: --duration {_round(run.plan.duration / 2)}"]
    return ["a shorter run"]


# ---- required properties ----


def _to_test(name: str, results: Results, run: Circumstances) -> list[str]:
    """Returns advice on how to test the property `name`, which this run has not tested."""
    happened = results.went_through
    if name == Property.DURABILITY and happened and not happened.crashes:
        return _a_fault("kill", "crashes a member", run)
    if name == Property.AVAILABILITY and happened and not happened.failovers:
        if run.plan.nodes < 3 and not run.plan.why_unused("nodes"):
            return ["--nodes 3, with a fault that replaces the leader, such as isolate"]
        return _a_fault("isolate", "replaces the leader", run)
    own = [check for check in results.checks if check.name not in OF_THE_RUN and name in _decided_by(check)]
    for check in own:
        if check.verdict is Verdict.UNKNOWN and (check.exercised or is_users_own(check.name)):
            return _for_the_check(check, run)
    if name not in _TESTED_BY or any(check.verdict is Verdict.INVALID for check in own):
        return []
    return _a_workload(_TESTED_BY[name], run)


def _decided_by(check: CheckResult) -> tuple[str, ...]:
    """Returns the properties that count as untested if this check's verdict is unknown."""
    name = property_of(check.name)
    return (name, Property.LINEARIZABILITY) if name == Property.REVISIONS else (name,)


def _a_fault(fault: str, effect: str, run: Circumstances) -> list[str]:
    plan = run.plan
    if not (run.facts.managed or plan.shell):
        return [f"a fault that {effect}, which needs access to the members' machines: --shell"]
    if plan.scripted:
        return [f'a block that {effect}: `with cluster.fault("{fault}", "leader")`']
    if plan.why_unused("faults") or plan.episodes or plan.only:
        return [f"a fault that {effect}, such as {fault}"]
    return [] if plan.faults == fault else [f"a fault that {effect}: --faults {fault}"]


def _a_workload(workload: str, run: Circumstances) -> list[str]:
    plan = run.plan
    if plan.calls:
        return [f"--workload {workload}, without --calls"]
    if workload in plan.workload.split(","):
        return _more_calls(run)
    if workload == "auth" and plan.confined:
        return [f"--workload auth with {DISPOSABLE}, if this cluster and its data may be destroyed"]
    if plan.scripted:
        return [f'a workload that tests it: `scenario(workload="{workload}")`']
    return [f"a workload that tests it: --workload {workload}"]


def _round(value: float) -> str:
    return f"{value:.0f}" if value >= 1 else f"{value:g}"
