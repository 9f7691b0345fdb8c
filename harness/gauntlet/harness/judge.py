"""From what a run left behind to its verdict. The same judgement after a run and at any time later, anywhere.

Four kinds of evidence, each a check of its own:
- the workload's checkers over the history, and always the statistics: they know if the run proves anything;
- members: one that ended by itself, or that never served again after all faults were healed. Neither breaks a
  promise of linearizability, but neither may pass: unknown at best;
- hashes: HashKV of all members at one revision. Different hashes are different stores: invalid.
- faults: a schedule that could not be carried out to its end, or not at all, is unknown. A fault that took no
  effect, or that the target cannot do, changes no verdict; it is said.
"""

from __future__ import annotations

import resource
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, TypeVar

from gauntlet.checkers import certificates
from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.checkers.history import Run, read
from gauntlet.checkers.registry import judge as judge_history
from gauntlet.checkers.stats import LOAD, Load
from gauntlet.checkers.verdict import EXIT_CODES, CheckResult, first_explanation, overall
from gauntlet.harness import rundir_v1
from gauntlet.harness.confinement import verdict as guard_verdict
from gauntlet.harness.formats import RUN_FORMAT, Format
from gauntlet.harness.known import avoided, known_to, recogniser
from gauntlet.harness.member_logs import check_logs
from gauntlet.harness.plan import Plan
from gauntlet.harness.rundir import INTERRUPTED, RunDirectory, RunDirectoryError
from gauntlet.harness.undecided import why_undecided
from gauntlet.harness.versions import gauntlet_version
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.registry import checks, subjects, taken
from gauntlet.workloads.workload import Workload
from porcupine.certificate import FORMAT as CERTIFICATE_FORMAT
from porcupine.formats.detect import decoded
from porcupine.gc_paused import gc_paused
from porcupine.history import HistoryError
from porcupine.kernel import choose
from porcupine.search import Verdict

T = TypeVar("T")

CHECK_SECONDS = 120.0  # for each checker of the history
NOT_AGAIN = "a member did not serve again after the faults"

# What is judged beside the history, and what a valid verdict means.
MEMBER_CHECKS = {
    "logs": "No member's log tells of a panic, a fatal error or a data race; a term has one leader.",
    "faults": "The schedule of faults was carried out to its end.",
    "members": "No member ended by itself, and every one served again after the faults.",
    "hashes": "All members hold the same data at the end.",
}


def planned(directory: RunDirectory, stored: Mapping[str, Any]) -> tuple[Plan, list[type[Workload]]]:
    """The plan as it is stored in the directory, and the workloads of its clients. RunDirectoryError for one
    that is none."""
    try:
        plan = Plan.from_json(stored)
        return plan, taken(plan.workload, plan.clients, plan.seed)
    except ValueError as error:
        raise RunDirectoryError(f"{directory.plan_file}: {error}") from error


def planned_checks(directory: RunDirectory) -> tuple[str, ...]:
    """The checks of the history that its workloads and its plan ask for."""
    plan, kinds = planned(directory, directory.read_plan())
    if directory.is_format_1():
        watched = directory.watches_file.exists() and directory.watches_file.stat().st_size
        return (*rundir_v1.CHECKS, "watch") if watched else rundir_v1.CHECKS
    return (*checks(kinds), *plan.checks)


def note_load(run: Run, directory: RunDirectory) -> None:
    """Tells the check `stats` which clients were the workload's."""
    if load := directory.read_members().get("workload"):
        clients, probes = frozenset(load["clients"]), frozenset(load.get("probes", ()))
        run.notes[LOAD] = Load(
            Plan.from_json(directory.read_plan()).workload, clients, load["answered"], probes
        )


Tell = Callable[[str], None]  # is told what begins


def quietly(_step: str) -> None:
    """Where nobody wants to know."""


def judge(directory: RunDirectory, tell: Tell = quietly, strict: bool | None = None) -> dict[str, Any]:
    """Checks everything, writes results.json and gives its content. RunDirectoryError for a broken file.

    strict: whether known bugs count like others; None: as the plan of the run says.
    """
    tell("reading the history")
    stored = directory.read_plan()
    plan, kinds = planned(directory, stored)
    directory.check_certificate(Format("certificate", CERTIFICATE_FORMAT))
    kernel = choose().name
    begin = time.monotonic()
    asked = planned_checks(directory)
    members = directory.read_members()
    with gc_paused():  # the history is millions of objects, and no garbage
        run = read_run(directory, strict)
        note_load(run, directory)
        beside = (*Maintenance.checks, *(name for each in run.faults for name in each.get("checks", ())))
        found = _check_history(run, directory, (*asked, *beside), tell)
        known = run.known
        del run  # or the collector's first act is to walk all of it
    # Nobody administers somebody else's cluster, and a fault may have been refused.
    found = [each for each in found if each.exercised or each.name not in {*beside} - {*asked}]
    interrupted = stored.get("state") == INTERRUPTED
    left_out = (stored.get("schedule") or {}).get("refused") or {}
    faults = {**summarize_faults(directory.faults()), "left_out": left_out}
    faults |= rundir_v1.fault_fields(faults)
    logs = check_logs(directory.members, known)
    if not plan.foreign:  # whose logs nobody shows us
        found.append(logs)
    found += [
        check_faults(faults, members),
        check_members(members, logs, known),
        check_hashes(members, interrupted),
    ]
    if account := members.get(guard_verdict.NAME):
        found.append(guard_verdict.check_guard(guard_verdict.Account(**account)))
    verdict = overall(found, subjects(kinds) | {*plan.checks, "stats", *MEMBER_CHECKS} - {"logs"})
    undecided = why_undecided(found, plan, interrupted, members.get("machine") or {})
    results = {
        "verdict": verdict.value,
        "exit_code": EXIT_CODES[verdict],
        "undecided": undecided if verdict is Verdict.UNKNOWN else None,
        "explanation": first_explanation(found),
        "checks": [check.to_json() for check in found],
        "stats": next((check.details for check in found if check.name == "stats"), {}),
        "faults": faults,
        "state": stored.get("state"),
        "command": plan.command(),
        "run_dir": str(directory.path),
        "certificate": directory.certificate_file.name,
        "versions": {**stored.get("versions", {}), "judge": gauntlet_version(), "kernel": kernel},
        "judged_in_seconds": round(time.monotonic() - begin, 3),
    }
    results = RUN_FORMAT.stamped(results)
    directory.write_results(results)
    if not (directory.is_format_1() and directory.certificate_file.exists()):
        directory.write_certificate(
            certificates.lines(each for each in found if each.name in (*asked, "stats"))
        )
    return results


def _check_history(
    run: Run, directory: RunDirectory, names: tuple[str, ...], tell: Tell
) -> list[CheckResult]:
    run.clock, run.seconds, run.memory = time.monotonic, CHECK_SECONDS, peak_memory
    try:
        _, checks = judge_history(run, names, lambda name: tell(f"judging: {name}"))
    except (HistoryError, ValueError) as error:
        raise RunDirectoryError(f"{directory.history_file}: {error}") from error
    return checks


def peak_memory() -> int:
    """The most bytes that this process has held so far. Linux counts in KiB, macOS in bytes."""
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def read_run(directory: RunDirectory, strict: bool | None = None) -> Run:
    """Everything that the checkers look at. RunDirectoryError for a file that is missing or broken."""
    run = _read(directory.history_file, read)
    if directory.watches_file.exists() and directory.is_format_1():
        run.watches = _read(directory.watches_file, read).watches
    run.faults = directory.faults()
    stored = directory.read_plan()
    plan = Plan.from_json({"disposable": True, **stored})  # a plan without it had no guard
    if not (plan.strict if strict is None else strict):
        versions = (stored.get("versions") or {}).get("members") or {}
        # What looks like a bug whose requests were never sent is another one.
        unasked = avoided(plan, versions)
        possible = [bug for bug in known_to(plan, versions) if bug not in unasked]
        run.known = recogniser(possible, run.faults, directory.members)
    run.leader_changes = directory.leader_changes()
    run.rivals = directory.rivals()
    if plan.election_ms is not None:  # by the slowest clock that a member had
        clocks = (each.get("params") or {} for each in run.faults if each.get("name") == "clock")
        run.election_ms = round(plan.election_ms / min([1, *(each.get("rate", 1) for each in clocks)]))
    run.direct = not plan.foreign
    run.others_compact = plan.others_compact
    run.own_prefix = f"{plan.prefix}/".encode() if plan.others_write else None
    if plan.foreign and (not run.leader_changes or _partly_examined(directory.read_members())):
        run.leader_changes = _new_terms(run) or None  # the leader may be a member that was never asked
    return run


def _new_terms(run: Run) -> list[int]:
    """When each term was first seen in a response, in ns."""
    first: dict[int, int] = {}
    for header in run.headers:
        first.setdefault(header.raft_term, header.back)
    return [at for term, at in first.items() if term]


def _partly_examined(members: Mapping[str, Any]) -> str:
    """How many members of an external cluster were reached, unless it is known that all were."""
    examined = members.get("examined")
    if not examined or 0 < examined["of"] <= examined["members"]:
        return ""
    return f"{examined['members']} of {examined['of'] or 'an unknown number of'} members examined"


def _read(path: Path, read: Callable[[Iterable[str]], T]) -> T:
    try:
        with path.open("rb", buffering=1 << 20) as file:
            return read(decoded(file))
    except HistoryError as error:
        raise RunDirectoryError(f"{path}: {error}") from error
    except OSError as error:
        raise RunDirectoryError(f"cannot read {path}: {error.strerror}") from error


def check_faults(faults: Mapping[str, Any], members: Mapping[str, Any]) -> CheckResult:
    """Unknown when the schedule broke off, or nothing of it was done: this is not the run that was asked
    for."""
    broke_off = members.get("faults_broke_off")
    if broke_off:
        summary = f"the schedule of faults broke off: {broke_off}"
        unserved = broke_off if members.get("broke_off_unserved") else None
        return CheckResult("faults", Verdict.UNKNOWN, summary, {**faults, "not_serving": unserved})
    summary = (
        f"{faults['took_effect']} of {faults['total']} faults took effect" if faults["total"] else "none"
    )
    if refused := {each["name"]: each["reason"] for each in faults.get("refused", ())}:
        named = ", ".join(f"{name} ({why})" for name, why in refused.items())
        if not faults["total"]:
            return CheckResult("faults", Verdict.UNKNOWN, f"every fault was refused: {named}", dict(faults))
        summary += f"; refused: {named}"
    if faults.get("left_out"):
        by_reason: dict[str, list[str]] = {}
        for name, why in faults["left_out"].items():
            by_reason.setdefault(why.removeprefix(f"{name} "), []).append(name)
        groups = (f"{', '.join(names)} ({why})" for why, names in by_reason.items())
        summary += f"; left out: {', '.join(groups)}"
    return CheckResult("faults", Verdict.VALID, summary, dict(faults))


def check_members(members: Mapping[str, Any], logs: CheckResult, known: Known | None = None) -> CheckResult:
    """Invalid when a member ended by itself, unless a known bug explains it: then the run proves little.
    Unknown when one did not serve again."""
    died = members.get("died") or []
    unhealthy = members.get("unhealthy")
    details = {"died": died, "unhealthy": unhealthy, "recovery_seconds": members.get("recovery_seconds")}
    if died:
        bugs = ", ".join(logs.details["known_bugs"])
        verdict = Verdict.UNKNOWN if bugs else Verdict.INVALID
        summary = f"{died[0]['error']} ({bugs})" if bugs else died[0]["error"]
        return CheckResult("members", verdict, summary, details)
    late = members.get("faults_broke_off") if members.get("broke_off_unserved") else None
    if known is not None and (text := unhealthy["error"] if unhealthy else late):
        finding = Finding("members", NOT_AGAIN, text)
        if (bug := known(finding, ())) is not None:
            details["known_bugs"] = {bug: {"times": 1, "first": finding.to_json()}}
            return CheckResult("members", Verdict.UNKNOWN, f"{text} ({bug})", details)
    if unhealthy:
        return CheckResult("members", Verdict.UNKNOWN, unhealthy["error"], details)
    if members.get("recovery_seconds") is None:
        return CheckResult("members", Verdict.UNKNOWN, "nobody looked whether all members recovered", details)
    if "examined" in members:
        details["examined"] = members["examined"]
    partly = _partly_examined(members)
    summary = f"every endpoint served at the end; {partly}" if partly else "every member served at the end"
    return CheckResult("members", Verdict.VALID, summary, details)


def check_hashes(members: Mapping[str, Any], interrupted: bool) -> CheckResult:
    """Invalid when two members that can be compared differ; unknown when some could not be compared."""
    hashes = members.get("hashes")
    if not hashes:
        why = (
            "the run was interrupted before the members could be compared" if interrupted else "not compared"
        )
        return CheckResult("hashes", Verdict.UNKNOWN, why)
    revision, answers = hashes["revision"], hashes["members"]
    listed = ", ".join(
        f"{name} {answer['hash']}" if "hash" in answer else f"{name} ({answer['error']})"
        for name, answer in answers.items()
    )
    by_keys = any("keys" in answer for answer in answers.values())
    if hashes["equal"] is True:
        equal = f"equal at revision {revision}{', compared by keys' if by_keys else ''}"
        summary = f"all members are {equal}"
        if partly := _partly_examined(members):
            alone = members["examined"]["members"] < 2
            summary = f"{partly}, so none were compared" if alone else f"{partly}: {equal}"
        elif "examined" in members:
            summary += "; {members} of {of} members examined".format(**members["examined"])
        return CheckResult("hashes", Verdict.VALID, summary, hashes)
    if hashes["equal"] is None:
        return CheckResult(
            "hashes", Verdict.UNKNOWN, f"not comparable at revision {revision}: {listed}", hashes
        )
    explanation = {
        "label": "members differ",
        "headline": f"the members hold different stores at revision {revision}",
        "text": "After all faults were healed the members hold different stores: "
        f"{'the checksum of the keys' if by_keys else 'HashKV'} at revision {revision} is {listed}.",
        "operations": [],
        "expectations": [],
        "shrunk": [],
    }
    summary = f"members differ at revision {revision}"
    return CheckResult("hashes", Verdict.INVALID, summary, hashes, explanation)


def summarize_faults(records: list[dict[str, Any]]) -> dict[str, Any]:
    """How many faults there were, by name; those refused and those that took no effect."""
    by_name: dict[str, int] = {}
    refused, in_vain = [], []
    for record in records:
        evidence = record.get("evidence") or {}
        name = str(record.get("name"))
        if evidence.get("refused"):
            refused.append({"id": record.get("id"), "name": name, "reason": evidence["refused"]})
            continue
        by_name[name] = by_name.get(name, 0) + 1
        if not evidence.get("took_effect"):
            in_vain.append({"id": record.get("id"), "name": name, "evidence": evidence})
    total = sum(by_name.values())
    return {
        "total": total,
        "took_effect": total - len(in_vain),
        "by_name": dict(sorted(by_name.items())),
        "refused": refused,
        "without_effect": in_vain,
    }
