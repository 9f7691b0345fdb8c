"""The checks of every run that judge the state of the cluster and its faults, rather than the history."""

from __future__ import annotations

from collections import Counter

from gauntlet.checkers.check import STRICT, checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.verdict import CheckResult, UnknownCause
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.analysis.liveness import check_liveness
from gauntlet.harness.analysis.member_logs import check_logs
from gauntlet.harness.faults.kinds.traffic_triggered import NEVER_AROSE
from gauntlet.harness.faults.planning.breakpoint_episode import TRAP
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.external_cluster_status import Comparison, Examination
from gauntlet.harness.records.schema import Examined, FaultRecord, Hashes
from gauntlet.harness.settings.external_limits import in_mib
from msgspec import to_builtins
from porcupine.search import Verdict


@checker("faults", "The fault schedule ran to its end, and at least one fault took effect.")
def check_faults(run: Run, _tally: Tally, cluster: Cluster) -> CheckResult:
    """Checks that the faults were injected. The verdict is unknown if the schedule was aborted or no fault
    took effect, because the run then did not test what the user requested.
    """
    done, refused, in_vain = [], [], []
    for fault, whole in zip(cluster.faults, run.faults, strict=True):
        if fault.carried:
            continue
        if fault.evidence.refused:
            refused.append(fault)
        elif not fault.unplanned:
            done.append(fault)
            if not fault.evidence.took_effect:
                evidence = whole.get("evidence", {})
                if evidence.get("took_effect"):  # until the guarantee that it exists for went unjudged
                    evidence = {**evidence, "took_effect": False, "proof": fault.evidence.proof}
                in_vain.append({"id": fault.id, "name": fault.name, "evidence": evidence})
    details = {
        "total": len(done),
        "took_effect": len(done) - len(in_vain),
        "by_name": dict(Counter(sorted(each.name for each in done))),
        "refused": [{"id": each.id, "name": each.name, "reason": each.evidence.refused} for each in refused],
        "without_effect": in_vain,
        "left_out": cluster.left_out,
    }
    details |= earlier_releases.fault_fields(details)
    if unplanned := Counter(each.name for each in cluster.faults if each.unplanned and not each.carried):
        details["unplanned"] = dict(unplanned)
    if broke_off := cluster.members.faults_broke_off:
        details["not_serving"] = broke_off if cluster.members.broke_off_unserved else None
        return CheckResult(
            "faults", Verdict.UNKNOWN, f"the schedule of faults broke off: {broke_off}", details
        )
    if cluster.members.ended_before_faults:
        return CheckResult("faults", Verdict.UNKNOWN, "the application ended before the first fault", details)

    def unknown(summary: str, cause: UnknownCause) -> CheckResult:
        return CheckResult("faults", Verdict.UNKNOWN, summary, details | cause.details)

    played = cluster.members.episodes
    if played and not any(episode.taken for episode in played):
        return unknown("no stimulus found anything to do", UnknownCause.IDLE_STIMULUS)
    if (missed := [each for each in refused if each.name == TRAP]) and not any(
        each.sprung for each in played
    ):
        return unknown(str(missed[0].evidence.refused), UnknownCause.TRAP_NOT_REACHED)
    if cluster.idle_sites:
        return unknown(
            f"no lock was delayed at {', '.join(cluster.idle_sites)}", UnknownCause.NO_LOCK_DELAYED
        )
    if cluster.scripted and in_vain:  # its test's assertions relied on each of them
        fault = next(fault for fault in done if not fault.evidence.took_effect)
        seen = f" ({fault.evidence.proof})" if fault.evidence.proof else ""
        return unknown(f"the fault {fault.name} took no effect{seen}", UnknownCause.FAULTS_WITHOUT_EFFECT)
    summary = f"{details['took_effect']} of {len(done)} faults took effect" if done else "none"
    if len(in_vain) == len(done) and len(proofs := {each.evidence.proof for each in done} - {""}) == 1:
        summary += f" ({proofs.pop()})"
    names = {each.name for each in done}
    refused = [each for each in refused if each.name not in names or not _waited_in_vain(each)]
    if unmet := [each for each in refused if _waited_in_vain(each)]:
        details["never_arose"] = {each.name: str(each.evidence.refused).partition(": ")[2] for each in unmet}
    if named := ", ".join({each.name: f"{each.name} ({each.evidence.refused})" for each in refused}.values()):
        if not done:
            return unknown(f"every fault was refused: {named}", UnknownCause.FAULTS_REFUSED)
        summary += f"; refused: {named}"
    if unplanned:
        summary += f"; unplanned: {', '.join(unplanned)}"
    by_reason: dict[str, list[str]] = {}
    for name, why in cluster.left_out.items():
        by_reason.setdefault(why.removeprefix(f"{name} "), []).append(name)
    if groups := [f"{', '.join(names)} ({why})" for why, names in by_reason.items()]:
        summary += f"; left out: {', '.join(groups)}"
    if done and len(in_vain) == len(done):
        return unknown(summary, UnknownCause.FAULTS_WITHOUT_EFFECT)
    return CheckResult("faults", Verdict.VALID, summary, details)


def _waited_in_vain(fault: FaultRecord) -> bool:
    return str(fault.evidence.refused).startswith(NEVER_AROSE)


@checker("members", "No member crashed, and every one served again after the faults.")
def check_members(run: Run, tally: Tally, cluster: Cluster) -> CheckResult:
    """Checks that no member crashed, and that every member served again after the faults.

    An unexpected exit makes the verdict invalid. It is unknown if a known bug explains the exit, since the
    run then proves little, or if a member did not serve again.
    """
    members, logs = cluster.members, cluster.checked.get(check_logs.name)
    shown = ("died", "unhealthy", "recovery_seconds", "examined")
    details = {name: to_builtins(getattr(members, name)) for name in shown}
    result = CheckResult("members", Verdict.UNKNOWN, "the recovery of the members was not checked", details)
    late = members.faults_broke_off if members.broke_off_unserved else None
    if members.died:
        result.summary = text = members.died[0].error
        if logs and logs.known_bugs:
            result.summary += f" ({', '.join(logs.known_bugs)})"
            return result
        result.verdict = Verdict.INVALID
        if not (logs and logs.findings):  # else its log says why
            details["findings"] = [Finding("", text, text, code=Code.MEMBER_CRASHED.id).to_json()]
    elif unserved := members.unhealthy.error if members.unhealthy else late:
        result.summary = unserved
        finding = Finding("", Code.MEMBER_NOT_RECOVERED, unserved, part=members.unserved_member)
        details["findings"] = [] if tally.excuses(finding) else [finding.to_json()]
    elif members.recovery_seconds is not None:
        result.verdict, result.summary = Verdict.VALID, "every member served at the end"
        if members.examined and members.examined.partly:
            result.summary = f"every endpoint served at the end; {members.examined}"
    return result


@checker("hashes", "All members hold the same data at the end.", STRICT)
def check_hashes(run: Run, tally: Tally, cluster: Cluster) -> CheckResult:
    """Compares the members' data at the end of the run. The verdict is invalid if two comparable members
    differ, and unknown if some members could not be compared.
    """
    hashes, examined = cluster.members.hashes, cluster.members.examined
    examination = cluster.members.last_examination or cluster.members.examination
    comparison = examination.comparison if examination else None
    if comparison and comparison.differences and not (hashes and hashes.equal is False):
        return _of_differences(comparison, cluster.members.differed_from_the_start, tally)
    if hashes is None:
        interrupted = "the run was interrupted before the members could be compared"
        return CheckResult("hashes", Verdict.UNKNOWN, interrupted if cluster.interrupted else "not compared")
    at, details = f"at revision {hashes.revision}", to_builtins(hashes)
    listed = ", ".join(
        f"{name} {answer['hash']}" if "hash" in answer else f"{name} ({answer['error']})"
        for name, answer in hashes.members.items()
    )
    if hashes.equal is None:
        return CheckResult("hashes", Verdict.UNKNOWN, f"not comparable {at}: {listed}", details)
    if examined and examination and hashes.ids:  # a load balancer leads to more members than it has addresses
        examined = Examined(len(hashes.ids), examined.of)
    if hashes.equal:
        equal = f"equal {at}{', compared by keys' if hashes.by_keys else ''}"
        summary = f"all members are {equal}{f'; {examined}' if examined else ''}"
        if examined and examined.partly:
            summary = f"{examined}, so none were compared" if examined.members < 2 else f"{examined}: {equal}"
        return CheckResult("hashes", Verdict.VALID, summary, details)
    what = "the checksum of the keys" if hashes.by_keys else "HashKV"
    text = f"At the end of the run the members hold different stores: {what} {at} is {listed}."
    brief = f"the members hold different stores {at}"
    if outliers := _outliers(hashes):
        labels = map((examination or Examination()).label, outliers)
        brief += f": the data of {' and '.join(labels)} differs from the majority's"
    finding = Finding("", Code.MEMBERS_DIFFER, text, brief=brief)
    if tally.excuses(finding):
        return CheckResult("hashes", Verdict.VALID, f"members differ {at}", details)
    return CheckResult("hashes", Verdict.INVALID, f"members differ {at}", details, finding.to_json())


def _of_differences(comparison: Comparison, is_from_the_start: bool, tally: Tally) -> CheckResult:
    if is_from_the_start:
        brief = f"before the load, {comparison.causes}, so nothing was written; {comparison.remedy}"
    else:
        brief = f"at the end of the run, {comparison.causes}; {comparison.remedy}"
    finding, details = Finding("", Code.MEMBERS_DIFFER, brief, brief=brief), to_builtins(comparison)
    if not is_from_the_start and tally.excuses(finding):
        return CheckResult("hashes", Verdict.VALID, comparison.causes, details)
    return CheckResult("hashes", Verdict.INVALID, comparison.causes, details, finding.to_json())


def _outliers(hashes: Hashes) -> list[str]:
    """Returns the members that differ from a majority with one hash, or none if there is no such majority."""
    hashed = {
        name: (response["compact_revision"], response["hash"])
        for name, response in hashes.members.items()
        if "hash" in response
    }
    usual, count = Counter(hashed.values()).most_common(1)[0]
    if 2 * count <= len(hashes.members):
        return []
    return [name for name, own in hashed.items() if own != usual and own[0] == usual[0]]


@checker("guard", "On an external cluster Gauntlet had to block no request, and left no key or lease.")
def check_guard(run: Run, _tally: Tally, cluster: Cluster) -> CheckResult:
    """Checks that the request filter for an external cluster blocked nothing, and that the run cleaned up.

    The verdict is unknown if requests were blocked, because the workload then differed from the requested
    one.
    """
    account = cluster.members.guard
    assert account is not None
    kinds = "; ".join(f"{what} ({times:,})" for what, times in account.refusals.items())
    trouble = account.trouble or (kinds and f"requests were not sent: {kinds}")
    slowed = ", which slowed the load" if account.slowed else ""
    summary = trouble or (
        f"wrote {in_mib(account.written)} of a budget of {in_mib(account.budget)}{slowed};"
        f" removed its leases and the keys below {account.prefix}/"
    )
    summary += account.warning and f"; {account.warning}"
    return CheckResult("guard", Verdict.UNKNOWN if trouble else Verdict.VALID, summary, to_builtins(account))


MEMBER_CHECKS = {
    each.name: each
    for each in (check_logs, check_faults, check_members, check_liveness, check_hashes, check_guard)
}
