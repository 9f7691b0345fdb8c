"""The check `liveness`, which judges whether each member serves after the faults, and looks in the history
for lost responses and stalled streams.
"""

from __future__ import annotations

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.history import Run
from gauntlet.checkers.service.downtime import outages, seconds_with_a_quorum, usual_error
from gauntlet.checkers.service.silence import (
    LOSSES,
    Promptness,
    lost_responses,
    needless_unavailability,
    stalled_observers,
    stalled_watches,
)
from gauntlet.checkers.verdict import CheckResult, UnknownCause
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.errors import printable
from gauntlet.harness.faults.kinds.require_leader_streams import ELECTION_TIMEOUTS, ENDED, OPEN
from gauntlet.harness.records.external_cluster_status import Examination, VoterState
from gauntlet.harness.records.schema import EARLIER_SPEED, FaultRecord, QuorumTrial, Trial
from msgspec import to_builtins


@checker(
    "liveness",
    "With no fault active, every member provides every service that the workload used; nothing goes silent.",
    serves="an undisturbed cluster provides each service at each member, without help from other requests",
    speed="no undisturbed member keeps taking ten times as long for a request as for a write under load",
    responds="a healthy member does not keep losing responses, or claiming to be unavailable",
    delivers="an open watch catches up with the events that its member has sent to others, and an "
    "observer with its election",
    require_leader="a member without a leader ends the streams that require one (fault: leaderless)",
    failover="a quorum that the faults have left up and connected takes a write within the deadline of "
    "an election",
    outage="no outage lasts longer than --max-outage, if that is given",
)
def check_liveness(run: Run, tally: Tally, cluster: Cluster) -> CheckResult:
    members = cluster.members
    trials = [each for each in members.trials if not each.not_owed]
    if cluster.max_outage > 0:
        _check_outages(run, cluster, tally)
    for quorum in members.quorums:
        _check_quorum(quorum, tally)
    for trial in trials:
        _check_trial(trial, tally)
    if (members.trials or members.border) and members.workload:
        prompt, clients = Promptness(run), frozenset(members.workload.clients)
        if run.knows_members:  # elsewhere one endpoint may lead to several members
            lost_responses(run, clients, prompt, tally, cluster.snapshots)
            needless_unavailability(run, prompt, tally)
            stalled_watches(run, frozenset(members.workload.prompt_readers), prompt, tally)
            stalled_observers(run, frozenset(members.workload.prompt_readers), prompt, tally)
    faults = [each for each in cluster.faults if not each.carried]
    for fault in faults:
        _check_leaderless(fault, run.election_ms, tally)
    recovery = recovery_seconds(faults)
    details: dict[str, object] = {
        "trials": members.trials,
        "recovery_seconds": recovery,
        "leftovers": members.leftovers,
    }
    if cluster.max_outage > 0:
        details["max_outage"] = cluster.max_outage
    if tally.unproven and not tally.findings:
        is_of_an_outage = "outage" in tally.unproven
        cause = UnknownCause.TOO_FEW_VOTERS_REACHED if is_of_an_outage else UnknownCause.MAYBE_ONLY_SLOW
        details |= cause.details
    subject = f"{len({each.service for each in trials})} services"
    subject += f"; slowest recovery {max(recovery.values()):.1f} s" if recovery else ""
    result = tally.result("liveness", subject, to_builtins(details))
    skipped = [f"{each.service} ({each.not_owed})" for each in members.trials if each.not_owed]
    skipped += dict.fromkeys(
        f"failover of writes ({each.refusal})" for each in members.quorums if each.refusal
    )
    if skipped:
        result.summary += f"; not tried: {', '.join(skipped)}"
    if members.leftovers:
        left = (
            f"{each.resource} of {each.member} ({each.before} to {each.after})" for each in members.leftovers
        )
        result.summary += f"; not back to their level: {', '.join(left)}"
    return result


def recovery_seconds(faults: list[FaultRecord]) -> dict[str, float]:
    """Returns the recovery time by fault ID: the seconds from the end of the last fault in the same phase
    until every member served again.
    """
    done = [each for each in faults if not each.evidence.refused]
    healed = {each.served_ns: each.end_ns or 0 for each in sorted(done, key=lambda each: each.end_ns or 0)}
    return {
        each.id: round((each.served_ns - healed[each.served_ns]) / 1e9, 3) for each in done if each.served_ns
    }


def _check_trial(trial: Trial, tally: Tally) -> None:
    of_speed = trial.service == EARLIER_SPEED
    guarantee, code = ("speed", Code.MEMBER_STAYS_SLOW) if of_speed else ("serves", Code.SERVICE_UNAVAILABLE)
    undecided = not (trial.served or trial.control_healthy)
    tally.saw(guarantee, excuse="a slow machine" if undecided else "")
    tally.saw("responds", trial.requests)
    brief = f"{trial.member} served no {trial.service} for {trial.seconds:.0f} s ({trial.error})"
    if trial.lost >= LOSSES:
        guarantee, code = "responds", Code.RESPONSES_LOST
        brief = f"{trial.member} failed {trial.lost} of {trial.requests} {trial.service} requests"
        brief += f" ({trial.error})"
    elif trial.served:
        return
    elif undecided:
        if not of_speed:  # the member has served writes in the trials before
            tally.doubt("serves", f"{brief}, but no healthy control rules out a slow machine")
        return
    text = (
        f"With no fault active and no other load, {brief}. Meanwhile every member served local reads within"
        f" {trial.control_seconds * 1000:.0f} ms, and the leader did not change."
    )
    if trial.helped:
        text += " It was served once the cluster was written to."
    records = [to_builtins(trial)]
    tally.fail(Finding(guarantee, code, text, records, at_ns=trial.at_ns, part=trial.member, brief=brief))


def _check_outages(run: Run, cluster: Cluster, tally: Tally) -> None:
    """Reports a violation if the cluster accepted no write for longer than --max-outage.

    A gap in writes proves an outage only if the voters that the endpoints do not reach cannot form a quorum.
    """
    limit, found = cluster.max_outage, cluster.members.examination or Examination()
    tally.saw("outage")
    too_long = [outage for outage in outages(run) if outage.seconds > limit]
    proven = too_long
    if found.may_hide_a_quorum:
        proven = [outage for outage in too_long if seconds_with_a_quorum(run, outage) > limit]
    if longest := max(proven, key=lambda outage: outage.seconds, default=None):
        brief = (
            f"the cluster was unavailable for {longest.seconds:.2f} s, and --max-outage allows {limit:g} s"
        )
        if error := usual_error(run, longest):
            brief += f" (most often: {printable(error)})"
        text = (
            f"From {longest.start_ns / 1e9:.2f} s to {longest.end_ns / 1e9:.2f} s of the run, no endpoint"
            f" took a write: {brief}."
        )
        middle = (longest.start_ns + longest.end_ns) // 2
        tally.fail(Finding("outage", Code.OUTAGE_TOO_LONG, text, at_ns=middle, brief=brief))
    elif too_long:
        seconds, reached = max(outage.seconds for outage in too_long), found.voters_that(VoterState.SERVES)
        tally.doubt(
            "outage",
            f"the endpoints took no write for {seconds:.2f} s, but they lead to only {len(reached)} of"
            f" {len(found.voters)} voters, and the others may have served",
        )


def _check_quorum(trial: QuorumTrial, tally: Tally) -> None:
    if trial.refusal and not trial.served:
        return
    tally.saw("failover", excuse="a slow machine" if trial.doubt else "")
    if trial.doubt:
        tally.doubt("failover", f"{trial.failure}, but {trial.doubt}")
    elif not trial.served:
        text = (
            f"There was {trial.failure}. They are a quorum, and no fault hit them or the links between them."
            f" Meanwhile they served local reads within {trial.control_seconds * 1000:.0f} ms, and began no"
            " new term."
        )
        brief = trial.failure.removeprefix("no failover: ")
        tally.fail(
            Finding("failover", Code.NO_FAILOVER, text, [to_builtins(trial)], at_ns=trial.at_ns, brief=brief)
        )


def _check_leaderless(fault: FaultRecord, election_ms: int | None, tally: Tally) -> None:
    """Reports a violation if a stream that requires a leader stayed open too long on a leaderless member.

    If the election timeout is unknown, a stream that stays open proves nothing.
    """
    if (seconds := fault.measured.get(OPEN)) is None or not (election_ms or fault.measured.get(ENDED)):
        return
    tally.saw("require_leader")
    if election_ms and seconds * 1000 > ELECTION_TIMEOUTS * election_ms:
        text = f"A stream that requires a leader stayed open while its member had none for {seconds:.0f} s."
        tally.fail(Finding("require_leader", Code.REQUIRE_LEADER_IGNORED, text, at_ns=fault.end_ns or 0))
