"""The check `application`, which judges how a recorded application uses etcd.

It blames the application only if the evidence is complete and the store behaved correctly.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from gauntlet.checkers.application import fencing, staleness
from gauntlet.checkers.application.claims import Locks
from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.application.lost_updates import lost_updates
from gauntlet.checkers.application.retries import repeated_writes
from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.outages import outage_words
from gauntlet.checkers.etcd.watches import order
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.lease.check import check_leases
from gauntlet.checkers.run import UNLIMITED, Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.verdict import CheckResult
from gauntlet.checkers.watch.check import check_watch
from porcupine.search import Verdict

NAME: Final = "application"
RECOVERED: Final = "recovered"
NOT_JUDGED: Final = "not_judged"  # in the details of a scenario: a clause for each such lock
UNJUDGED_GAP: Final = "unjudged_gap"  # likewise: a clause on the first gap between clients without names
HOLDERS: Final = "holders"  # in the details of an epoch: `Run.holders` of the next


@checker(
    NAME,
    "A recorded application resumes its watches without a gap, fences its writes, and recovers from faults.",
    resumed="a process learns of every change in a range that it has listed and watches",
    fenced="a write under a guarded prefix takes effect only while its process holds the lock or leads",
    recovered="after a fault a service again watches, keeps its leased keys, uses its lock and is ready",
)
def check_application(run: Run, tally: Tally) -> CheckResult:
    """Checks that a recorded application watches without gaps, fences its writes and recovers from faults.

    Questionable behavior is noted in the result's `remarks`, which do not change the verdict.
    """
    guards = [Guard(_bytes(name), _bytes(prefix)) for name, prefix in dict.fromkeys(run.locks)]
    if not run.processes:
        idle: dict[str, Any] = {HOLDERS: list(run.holders)} if run.holders else {}
        if run.scenario and run.locks:
            idle[NOT_JUDGED] = [_not_judged(guard) for guard in guards]
        return tally.result(NAME, "", idle, nothing="no application was recorded: there is nothing to check")
    traffic = Traffic(run)
    findings = list(_lapses(run, tally))
    unjudged_gaps = []
    for gap in staleness.stale_views(traffic, tally):
        if not isinstance(gap.evidence, staleness.UnnamedClients):
            findings.append(gap)
        elif not tally.excuses(gap):
            tally.remark(gap)
            unjudged_gaps.append(gap)
    for note in (*lost_updates(traffic), *repeated_writes(traffic)):
        tally.remark(note)
    named = Locks(traffic, guards)
    findings += fencing.unfenced_writes(traffic, named, guards, tally)
    doubt = _store_violation(run) if findings else ""
    for finding in findings:
        if doubt:
            tally.doubt(finding.guarantee, f"{finding.brief}, but {doubt}")
        else:
            tally.fail(finding)
    unjudged = [guard for guard in guards if fencing.has_unnamed_writers(traffic, named, guard)]
    result = _result(run, tally, bool(guards), bool(unjudged))
    if unjudged and not tally.findings:
        result.details[NOT_JUDGED] = [_not_judged(guard) for guard in unjudged]
    elif run.scenario and not result.exercised:
        result.details[NOT_JUDGED] = [f"on one side of the restore, {result.summary}"]
    if unjudged_gaps:
        result.details[UNJUDGED_GAP] = (
            f"a watch gap was not judged: {unjudged_gaps[0].brief}, which is a bug if both are the same"
            " client; name each client with endpoints_of(NAME)"
        )
    if run.end_ns < UNLIMITED:
        result.details[HOLDERS] = [
            each for lock in named.values() for each in lock.handed_on(run.end_revision)
        ]
    return result


def _not_judged(guard: Guard) -> str:
    return (
        f"the lock {text(guard.name)} was not judged: name each client that uses it, with"
        " endpoints_of(NAME) or client(name=NAME)"
    )


def _lapses(run: Run, tally: Tally) -> Iterator[Finding]:
    """Yields a violation for each time that the application under test did not recover from a fault.

    The run recorded these while it waited for recovery. Where stopping may be correct behavior, `tally` gets
    a remark instead.
    """
    labels = {code.id: code for code in Code}
    for record in run.recovered:
        tally.saw(RECOVERED, bool(record["habits"]))
        for lapse in record["lapses"]:
            label = labels.get(lapse["code"], lapse["code"])
            finding = Finding(RECOVERED, label, lapse["text"], at_ns=lapse["at_ns"], brief=lapse["brief"])
            if lapse["by_choice"]:
                tally.remark(finding)
            else:
                yield finding


def _bytes(value: str | bytes) -> bytes:
    return order(value) if isinstance(value, str) else value


def _store_violation(run: Run) -> str:
    """Returns a clause that names a check which the store itself failed, or "" if it failed none.

    A store that breaks its guarantees can mislead a correct application.
    """
    for check in (check_etcd, check_watch, check_leases):
        if check(run).verdict is Verdict.INVALID:
            return f"the store failed the check {check.name}, which may be the cause"
    return ""


def _result(run: Run, tally: Tally, declared: bool, has_unnamed_writers: bool) -> CheckResult:
    """Builds the verdict and summary on how the user's application used etcd, from the findings and counts in
    `tally`.

    `declared` is whether the user named any lock to check. `has_unnamed_writers` is whether a lock could not
    be judged because its clients have no names. Unlike a workload, an application is valid even if it put no
    rule to the test.
    """
    counts = [
        f"watches: {tally.checked.get(staleness.GUARANTEE, 0)}",
        f"guarded writes: {tally.checked.get(fencing.GUARANTEE, 0)}" if declared else "no lock declared",
    ]
    if has_unnamed_writers:
        counts[1] = "a lock was not judged, because its clients have no names"
    if run.scenario:
        counts.append("whether clients recover from faults is left to the test")
    deliveries = (each for watch in run.watches if watch.client in run.processes for each in watch.deliveries)
    if tally.checked.get(staleness.GUARANTEE) and not any(each.events for each in deliveries):
        advice = "" if run.scenario else ": give --writer"
        counts[0] += f" (none got an event, so a gap would not show{advice})"
    recovered = [record for record in run.recovered if record["habits"] and record["seconds"] is not None]
    if recovered:
        slowest = max(record["seconds"] for record in recovered)
        counts.append(f"recoveries: {len(recovered)}, the slowest in {slowest:.1f} s")
    counts += outage_words(run.faults)
    if tally.remarks:
        counts.append(f"notes: {tally.counts['remarks']}")
    subject = ", ".join(counts)
    result = tally.result(NAME, subject, {RECOVERED: list(run.recovered)}, run.faults)
    result.exercised, result.summary = True, re.sub(r"; broken: [\w, ]+(?= \()", "", result.summary)
    if tally.unproven and not tally.findings:
        result.summary = "; ".join(dict.fromkeys(tally.unproven.values()))
        is_an_epoch = run.continued or run.end_ns < UNLIMITED
        is_a_part = is_an_epoch or bool(run.scenario and run.scenario.has_a_restore)
        result.exercised = not (is_a_part and all(map(fencing.is_idle, tally.unproven.values())))
    elif not tally.findings and not tally.known_bugs:
        result.verdict, result.summary = Verdict.VALID, f"no mistake found ({subject})"
    return result
