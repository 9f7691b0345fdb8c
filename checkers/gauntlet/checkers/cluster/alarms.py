"""Alarms.

- alarms: one that was raised is listed until it is disarmed, and not after that. While a member has NOSPACE,
  no key is put and no lease granted ("only accepts key reads and deletes", etcd's guide to maintenance).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from copy import deepcopy
from itertools import accumulate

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
from gauntlet.checkers.guarantees import Tally, seconds
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.alarms import ALL_ALARMS, alarm_of, alarms_of
from gauntlet.checkers.timeline.presence import Moment, Presence, moment
from porcupine.history import Operation


def judge_alarms(run: Run, tally: Tally) -> None:
    """Every request about alarms goes through the log, so its response is up to date."""
    known = alarms_of(run)
    raised = defaultdict(Presence, deepcopy(known.requested))
    told = [
        (operation, request, set(map(alarm_of, response.get("alarms", ()))))
        for operation, request, response in run.answered("Maintenance/Alarm")
    ]
    asked_for = {alarm for alarm, presence in raised.items() if presence.given}
    broken = any(environment(run).of({Effect.DAMAGE}))
    for operation, request, alarms in told:
        for member, kind in sorted(alarms - asked_for):
            if kind == "CORRUPT" and not broken:
                text = f"{who(operation)} saw that {member:x} reports its store as corrupt"
                fail(
                    tally,
                    "hashes",
                    Code.CORRUPT_ALARM,
                    text,
                    operation,
                    evidence=CalledCorrupt(run, operation),
                )
        begun, back = operation.call_time_ns, returned_at(operation)
        wanted = alarm_of(request)
        for member, kind in sorted(alarms):
            is_reported = kind == "CORRUPT" and (broken or (member, kind) not in asked_for)  # see above
            if not is_reported and not known.possible((member, kind), begun, back):
                why = "had been disarmed" if (member, kind) in asked_for else "nothing had raised"
                text = f"{who(operation)} listed the alarm {kind} of {member:x}, which {why}"
                fail(tally, "alarms", Code.ALARM_LISTED_WITHOUT_CAUSE, text, operation)
        for alarm, presence in raised.items():
            asked = request.get("action", "GET") == "GET" and wanted[1] in (ALL_ALARMS, alarm[1])
            due = (asked and presence.certain(begun, back)) or (
                request.get("action") == "ACTIVATE" and wanted == alarm
            )
            tally.saw("alarms", due)
            if due and alarm not in alarms:
                text = f"{who(operation)} did not list the alarm {alarm[1]} of {alarm[0]:x}"
                fail(tally, "alarms", Code.ALARM_NOT_LISTED, text, operation)
    if run.direct:  # else somebody else may lower them
        for operation, request, alarms in told:
            for alarm in alarms if request.get("action", "GET") == "GET" else ():
                raised[alarm].given.append(moment(operation))
        full = [span for (_, kind), each in raised.items() if kind == "NOSPACE" for span in each.spans()]
        others = [at for (_, kind), each in raised.items() if kind != "NOSPACE" for at in each.taken]
        _without_space(run.history, sorted(full), others, tally)


def _without_space(
    history: Iterable[Operation], full: Sequence[tuple[int, int]], others: Sequence[Moment], tally: Tally
) -> None:
    """full: from when to when an alarm was on for certain, in order. others: when others were lowered."""
    ends = list(accumulate((end for _, end in full), max))
    for operation in history:
        place = bisect_left(full, (operation.call_time_ns, 0))
        if not place or ends[place - 1] <= returned_at(operation):
            continue
        tally.saw("alarms", isinstance(operation.call, (Put, Txn, Grant)))
        depth = _takes_space(operation.response) if operation.is_ok else None
        if depth is not None:
            text = (
                f"{operation_words(operation)} was applied by {who(operation)}, although the alarm "
                f"NOSPACE was on since {seconds(full[place - 1][0])} at the latest"
            )
            evidence = TookSpace(operation, depth, others)
            fail(tally, "alarms", Code.WRITE_WITHOUT_SPACE, text, operation, evidence=evidence)


def _takes_space(answer: object) -> int | None:
    """Within how many txns, at the least, it tells of a put or a grant; None if it tells of none."""
    if isinstance(answer, TxnAnswer):
        inner = (depth for each in answer.answers or () if (depth := _takes_space(each)) is not None)
        return min((depth + 1 for depth in inner), default=None)
    return 0 if isinstance(answer, (PutAnswer, GrantAnswer)) else None
