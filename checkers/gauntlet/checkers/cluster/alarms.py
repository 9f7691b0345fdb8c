"""Checks etcd's alarms.

- alarms: an alarm that was raised is listed until it is disarmed, and not after that. While a member has
  NOSPACE, no key is put and no lease granted ("only accepts key reads and deletes", etcd's guide to
  maintenance).
"""

from __future__ import annotations

from gauntlet.checkers.cluster.evidence import CalledCorrupt, TookSpace
from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd.calls import (
    Grant,
    GrantAnswer,
    Put,
    PutAnswer,
    Txn,
    TxnAnswer,
)
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Fields, Run
from gauntlet.checkers.timeline.alarms import ALARM, ALL_ALARMS, alarm_of, alarms_in, alarms_of, asks_for
from gauntlet.checkers.timeline.attempts import Attempt
from gauntlet.checkers.timeline.presence import Truth, Window
from porcupine.history import Operation


def judge_alarms(run: Run, tally: Tally) -> None:
    """Checks that Alarm responses list the right alarms, and that no put or grant succeeds under NOSPACE.

    Every Alarm request goes through the Raft log, so its response must be up to date.
    """
    for operation, request, response in run.answered(ALARM):
        _judge_list(run, operation, request, response, tally)
    if run.direct and alarms_of(run).raised:  # else somebody else may disarm them
        _without_space(run, tally)


def _judge_list(run: Run, operation: Operation, request: Fields, response: Fields, tally: Tally) -> None:
    """Checks that one Alarm response lists the alarms that were raised at the time, and no others.

    The response to a request that raises or disarms an alarm lists that alarm, if it was raised.
    """
    alarms, listed, window = alarms_of(run), alarms_in(response), Attempt.of(operation).window
    for alarm, fact in alarms.raised.items():
        member, kind = alarm
        is_raised = fact.holds(window) & Truth.of(asks_for(request, alarm))
        if request.get("action") == "ACTIVATE" and alarm_of(request) == alarm and kind != ALL_ALARMS:
            is_raised = Truth.YES
        tally.saw("alarms", is_raised is not Truth.MAYBE)
        if alarm not in listed:
            if is_raised.is_certain:
                text = f"{who(operation)} did not list the alarm {kind} of {member:x}"
                fail(tally, "alarms", Code.ALARM_NOT_LISTED, text, operation)
        elif kind == "CORRUPT" and environment(run).windows({Effect.DAMAGE}).touches(0, window.end):
            continue
        elif kind == "CORRUPT" and alarm not in alarms.requested:
            text = f"{who(operation)} saw that {member:x} reports its store as corrupt"
            fail(tally, "hashes", Code.CORRUPT_ALARM, text, operation, evidence=CalledCorrupt(run, operation))
        elif not is_raised.is_possible:
            why = "had been disarmed" if alarm in alarms.requested else "nothing had raised"
            if not asks_for(request, alarm):
                why = "the request was not about"
            text = f"{who(operation)} listed the alarm {kind} of {member:x}, which {why}"
            fail(tally, "alarms", Code.ALARM_LISTED_WITHOUT_CAUSE, text, operation)


def _without_space(run: Run, tally: Tally) -> None:
    alarms = alarms_of(run)
    others = [
        at
        for (_, kind), at in alarms.disarmed
        if kind != "NOSPACE" and alarms.any_raised("NOSPACE", Window(at.call, at.back)).is_possible
    ]
    for operation in run.history:
        if not isinstance(operation.call, (Put, Txn, Grant)):
            continue
        if not alarms.any_raised(
            "NOSPACE", Window(operation.call_time_ns, returned_at(operation))
        ).is_certain:
            continue
        tally.saw("alarms")
        depth = _takes_space(operation.response) if operation.is_ok else None
        if depth is not None:
            text = (
                f"{operation_words(operation)} was applied by {who(operation)}, although the alarm "
                "NOSPACE was on"
            )
            evidence = TookSpace(operation, depth, others)
            fail(tally, "alarms", Code.WRITE_WITHOUT_SPACE, text, operation, evidence=evidence)


def _takes_space(answer: object) -> int | None:
    """Returns the smallest txn nesting depth at which a response shows a put or lease grant, or None if none.

    A plain put or grant has depth 0.
    """
    if isinstance(answer, TxnAnswer):
        inner = (depth for each in answer.answers or () if (depth := _takes_space(each)) is not None)
        return min((depth + 1 for depth in inner), default=None)
    return 0 if isinstance(answer, (PutAnswer, GrantAnswer)) else None
