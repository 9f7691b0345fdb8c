"""The `stats` check: counts, latencies and availability, and whether enough succeeded for a valid verdict.

A cluster that refuses everything never contradicts itself. So when fewer than half of the operations that ran
clear of every fault succeeded, the run is unknown, whatever the other checks say. A write without a response
counts as successful if a watch saw its effect, since it was then judged like the others. The workload's own
calls must reach the same share, so that successful administrative calls cannot make up for them. Refusals
count as successes only for a while (`refusals`), and no member may keep refusing what others serve. And every
kind of call that the workload declares it needs must have succeeded in its own steps. A scenario's own calls
may fail any number of times, because its test has seen their errors.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from gauntlet.checkers.check import checker
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd.calls import Other, Put, Refused, Txn
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import CARRIED, UNLIMITED, Load, Run, error_of
from gauntlet.checkers.service import downtime
from gauntlet.checkers.service.refusals import ANSWERS, Refusals
from gauntlet.checkers.timeline.writers import observed_writes
from gauntlet.checkers.verdict import CheckResult, UnknownCause
from porcupine.history import Operation, Outcome
from porcupine.search import Verdict

QUANTILES = (0.5, 0.9, 0.99, 0.999, 1.0)
LEAST_SUCCESS = 0.5
LACKS_ONLY_CALLS = (
    "lacks_only_calls"  # in the details of an unknown result: all but some kinds of calls worked
)
ENOUGH = 20  # calls of the workload outside faults, to tell anything of their share
FEW_FOR_A_CLIENT = 50  # calls: among fewer, a client may never come to a rare one
_CAUSES = {
    "DEADLINE_EXCEEDED": UnknownCause.CALLS_TIMED_OUT,
    "UNAVAILABLE": UnknownCause.STORE_UNAVAILABLE,
    "UNIMPLEMENTED": UnknownCause.CALL_NOT_IMPLEMENTED,
}


def quantiles(latencies_ns: Sequence[int]) -> dict[str, float]:
    """Latency quantiles in ms by nearest rank; empty for no latencies."""
    ordered = sorted(latencies_ns)
    if not ordered:
        return {}
    last = len(ordered) - 1
    return {f"p{100 * q:g}": ordered[min(last, int(q * len(ordered)))] / 1e6 for q in QUANTILES}


def _latency(operation: Operation) -> int:
    """Returns the ns from call to return. That is 0 for a record without a duration, such as a message to an
    election's observer, which must stay out of the quantiles."""
    return (operation.return_time_ns or operation.call_time_ns) - operation.call_time_ns


def _latency_quantiles(latencies_ns: Sequence[int]) -> dict[str, float]:
    """Returns the quantiles of the records that have a duration, or zeros if none has one."""
    timed = [latency for latency in latencies_ns if latency]
    return quantiles(timed or [0])


def _service(run: Run, operations: Sequence[Operation]) -> dict[str, float]:
    """Returns the run's overall service figures: successful operations per second, 99th percentile latency,
    and outages. Empty if nothing succeeded.
    """
    succeeded = [each for each in operations if each.is_ok]
    ends = sorted(each.return_time_ns or each.call_time_ns for each in succeeded)
    if not ends:
        return {}
    latencies = [_latency(each) for each in succeeded]
    return {
        "ok_per_second": round(len(ends) / max((ends[-1] - run.begin_ns) / 1e9, 1e-9), 1),
        "p99_ms": round(_latency_quantiles(latencies)["p99"], 3),
        **downtime.figures(run),
    }


def _name(operation: Operation) -> str:
    call = operation.call
    return call.rpc if isinstance(call, Other) else type(call).__name__.lower()


FAILURES = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL")
VACANT_ELECTION = "election: no leader"  # what `Leader` responds; the check `election` says if it was right


def _served(operation: Operation, lasting: Collection[int] = ()) -> bool:
    """Returns whether the operation counts as served: it succeeded, or a working member rejected it.

    `lasting` holds the IDs of rejections that have gone on for too long to count.
    """
    error = error_of(operation)
    if error.get("message") == VACANT_ELECTION:
        return True
    return (operation.is_ok or error.get("code") in ANSWERS) and operation.id not in lasting


def _availability(operations: Sequence[Operation], lasting: Collection[int] = ()) -> dict[str, Any]:
    succeeded = sum(_served(operation, lasting) for operation in operations)
    share = succeeded / len(operations) if operations else None
    return {"operations": len(operations), "ok": succeeded, "share": share}


@checker("stats", "Enough operations succeeded outside faults for the run to prove anything.")
def check_stats(run: Run, tally: Tally) -> CheckResult:
    """Computes the run's statistics. The verdict is valid, or unknown if too few operations succeeded for the
    other checks to mean anything.
    """
    windows = environment(run).windows(Effect)
    inside: list[Operation] = []
    outside: list[Operation] = []
    counts: dict[str, dict[Outcome, int]] = defaultdict(lambda: dict.fromkeys(Outcome, 0))
    latencies: dict[str, list[int]] = defaultdict(list)
    errors: dict[str, int] = {}
    probes = run.load.probes if run.load else ()
    own = [each for each in run.history if CARRIED not in each.tags]
    history = [each for each in own if each.client not in probes]
    foreseen = _failures_of_the_test(run)
    for operation in history:
        end = operation.return_time_ns if operation.return_time_ns is not None else operation.call_time_ns
        if operation.is_ok or not operation.tags.get("hurried"):
            if windows.touches(operation.call_time_ns, end):
                inside.append(operation)
            elif operation.id not in foreseen:
                outside.append(operation)
        name = _name(operation)
        counts[name][operation.outcome] += 1
        if operation.is_ok:
            latencies[name].append(_latency(operation))
        if error := error_of(operation):
            text = f"{error.get('code')}: {error.get('message')}"
            errors[text] = errors.get(text, 0) + 1
    on_purpose = _grants_permissions(run.load, run.history)
    of_load = [operation for operation in outside if not run.load or operation.client in run.load.clients]
    refusals = Refusals(own, of_load, on_purpose)
    lasting = refusals.lasting()
    clear, faulty = _availability(outside, lasting), _availability(inside)
    seen = observed_writes(run)
    clear["seen"] = sum(operation.id in seen for operation in outside)
    details = {
        "operations": len(history),
        "probes": len(own) - len(history),
        "counts": {
            name: {outcome.value: count for outcome, count in by_outcome.items()}
            for name, by_outcome in sorted(counts.items())
        },
        "latency_ms": {name: _latency_quantiles(values) for name, values in sorted(latencies.items())},
        "service": _service(run, history),
        "elections": _elections(run),
        "outside_faults": clear,
        "inside_faults": faulty,
        "faults": environment(run).own_faults,
        "errors": dict(sorted(errors.items(), key=lambda item: -item[1])[:20]),
    }
    verdict, summary = _judge(clear, faulty, bool(run.faults))
    missing = cause = None
    if verdict is Verdict.VALID and (load := run.load):
        unforeseen = [operation for operation in history if operation.id not in foreseen]
        why = _unserved(load, outside, seen, lasting) or (
            None if on_purpose else _no_write(load, unforeseen, seen)
        )
        if not why and (why := _never(outside, inside, seen)):
            cause = UnknownCause.ONE_MEMBER_FAILS
        if why:
            verdict, summary = Verdict.UNKNOWN, why + _usual_error(load, history)
        elif missing := _missing(load, run, seen):
            cause = _cause_of_missing(load, run, history)
    if verdict is Verdict.VALID and run.knows_members and (refusing := refusals.of_one_member()):
        verdict, summary, cause = Verdict.UNKNOWN, missing or refusing, UnknownCause.ONE_MEMBER_FAILS
    if verdict is Verdict.UNKNOWN or missing:
        details[LACKS_ONLY_CALLS] = verdict is Verdict.VALID
        details |= (cause or _cause_of_failures(outside or inside)).details
    if verdict is Verdict.VALID and missing:
        verdict, summary = Verdict.UNKNOWN, missing
    lacking = run.load and run.load.missing
    chances = len(of_load)
    idle = (
        verdict is Verdict.UNKNOWN
        and (run.continued or run.end_ns < UNLIMITED)
        and chances < ENOUGH
        and not lacking
    )
    return CheckResult("stats", verdict, summary, details, exercised=not idle)


def _usual_cause(codes: Iterable[str]) -> UnknownCause:
    """Returns the cause of an unknown verdict that corresponds to the most common of these gRPC status
    codes.
    """
    [(code, _)] = Counter(codes).most_common(1)
    return _CAUSES.get(code, UnknownCause.CALLS_REFUSED)


def _cause_of_failures(operations: Sequence[Operation]) -> UnknownCause:
    """Returns why too few of these operations succeeded. If none failed, too few were made."""
    failed = [
        operation
        for operation in operations
        if not operation.is_ok or isinstance(operation.response, Refused)
    ]
    if not failed:
        return UnknownCause.TOO_FEW_CALLS
    return _usual_cause(str(error_of(operation).get("code")) for operation in failed)


def _cause_of_missing(load: Load, run: Run, history: Sequence[Operation]) -> UnknownCause:
    """Returns why a call that the workload needs never succeeded. Its failures during faults say nothing, and
    neither do a few timeouts, since a lock or an election may make a client wait."""
    lacking, faults = {rpc for _, rpc in load.missing}, environment(run).windows(Effect)
    failures = [failure for failure in run.failures if failure.rpc in lacking]
    codes = [
        failure.code
        for failure in failures
        if failure.code != "CANCELLED" and not failure.request.get("provoked")
        if not faults.touches(failure.called, failure.back)
    ]
    if len(codes) >= ENOUGH // 2 or any(code != "DEADLINE_EXCEEDED" for code in codes):
        return _usual_cause(codes)
    calls = sum(operation.client in load.clients for operation in history)
    if failures or calls < FEW_FOR_A_CLIENT * len(load.clients):
        return UnknownCause.TOO_FEW_CALLS
    return UnknownCause.CALL_NOT_MADE


def _failures_of_the_test(run: Run) -> set[int]:
    """Returns the IDs of a scenario's own calls that did not succeed."""
    if run.scenario is None:
        return set()
    own = set(map(str, run.scenario.own))
    return {
        operation.id
        for operation in run.history
        if not operation.is_ok or isinstance(operation.response, Refused)
        if str(operation.client).partition("/")[0] in own
    }


def _elections(run: Run) -> int | None:
    """Returns the number of leader changes in this run or epoch, not counting the first leader, or None if
    they were not recorded.
    """
    if run.leader_changes is None:
        return None
    return sum(run.begin_ns <= at < run.end_ns for at in run.leader_changes[1:])


def _usual_error(load: Load, history: Sequence[Operation]) -> str:
    said = (
        each.response.message if isinstance(each.response, Refused) else error_of(each).get("message")
        for each in history
        if each.client in load.clients
    )
    return "".join(f" (most often: {text})" for text, _ in Counter(filter(None, said)).most_common(1))


def _grants_permissions(load: Load | None, history: Sequence[Operation]) -> bool:
    """Returns whether the workload grants roles to users itself, in which case its "permission denied" errors
    are intended.
    """
    grants = (operation for operation in history if _name(operation) == "Auth/UserGrantRole")
    return any(load is None or operation.client in load.clients for operation in grants)


def _unserved(
    load: Load, outside: Sequence[Operation], seen: Collection[int], lasting: Collection[int]
) -> str | None:
    if not load.answered:
        return f"no call of the workload {load.name} succeeded"
    own = [_served(each, lasting) or each.id in seen for each in outside if each.client in load.clients]
    if len(own) >= ENOUGH and sum(own) / len(own) < LEAST_SUCCESS:
        return f"only {sum(own)} of {len(own)} calls of the workload {load.name} outside faults succeeded"
    return None


def _no_write(load: Load, history: Sequence[Operation], seen: Collection[int]) -> str | None:
    """Returns a message if the workload attempted writes and none succeeded, otherwise None.

    A run needs a minimum share of served requests, which reads and rejected writes alone could otherwise
    reach. `seen` has the IDs of unanswered writes whose effect a watch saw; they count as successes.
    """
    writes = [each for each in history if each.client in load.clients and _puts(each.call)]
    done = (each.id in seen or (each.is_ok and not isinstance(each.response, Refused)) for each in writes)
    return f"none of the workload's {len(writes)} writes succeeded" if writes and not any(done) else None


def _missing(load: Load, run: Run, seen: Collection[int]) -> str | None:
    """Returns a message naming the RPCs that a workload requires but that never succeeded, or None.

    A put that timed out counts as successful if its ID is in `seen`, the writes whose effect a watch saw.
    """
    late = any(each.id in seen and each.client in load.clients and _puts(each.call) for each in run.history)
    needs: dict[str, list[str]] = defaultdict(list)
    for workload, rpc in load.missing:
        if not (late and rpc == "KV/Put"):
            needs[workload].append(rpc)
    said = (
        f"no {' or '.join(rpcs)} succeeded in a step of the workload {name}" for name, rpcs in needs.items()
    )
    lacking = {rpc for rpcs in needs.values() for rpc in rpcs}
    errors = Counter(each.message for each in run.failures if each.rpc in lacking and each.message)
    return "; ".join(said) + "".join(f" (most often: {text})" for text, _ in errors.most_common(1)) or None


def _never(outside: Sequence[Operation], inside: Sequence[Operation], seen: Collection[int]) -> str | None:
    """Returns a message if a member that served writes kept failing one kind of KV or lease call and never
    served it, otherwise None.

    `outside` are the operations that overlapped no fault, and `inside` the others. `seen` has the IDs of
    unanswered writes whose effect a watch saw; they count as served. Requiring served writes excludes
    learners. Errors that say that the call is unsupported, or that an alarm forbids it, do not count.
    """
    good = [each for each in (*outside, *inside) if _served(each) or each.id in seen]
    served = {(each.tags.get("member"), _name(each)) for each in good}
    voters = {each.tags.get("member") for each in good if each.is_ok and _puts(each.call)}
    failed = Counter(
        (each.tags.get("member"), _name(each))
        for each in outside
        if not isinstance(each.call, Other) and error_of(each).get("code") in FAILURES
    )
    for (member, name), times in failed.items():
        if times >= ENOUGH // 2 and member in voters and (member, name) not in served:
            return f"{member} served no {name} request, and failed {times} outside faults"
    return None


def _puts(call: object) -> bool:
    return isinstance(call, Put) or (isinstance(call, Txn) and any(map(_puts, call.success + call.failure)))


def _judge(outside: Mapping[str, Any], inside: Mapping[str, Any], faults: bool) -> tuple[Verdict, str]:
    total, ok, seen = outside["operations"], outside["ok"], outside["seen"]
    if total + inside["operations"] == 0:
        return Verdict.UNKNOWN, "no operation was recorded"
    if ok + seen + inside["ok"] == 0:
        return Verdict.UNKNOWN, "no operation succeeded"
    late = f", {seen} of them without a response" if seen else ""
    if total and (ok + seen) / total < LEAST_SUCCESS:
        return Verdict.UNKNOWN, f"only {ok + seen} of {total} operations outside faults succeeded{late}"
    during = f"{inside['ok']} of {inside['operations']} during faults" if faults else "no faults"
    return Verdict.VALID, f"{ok + seen} of {total} operations outside faults succeeded{late}; {during}"
