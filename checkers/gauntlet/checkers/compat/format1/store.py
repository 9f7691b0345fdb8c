"""Checks key-value responses (the check `etcd`) in histories that were saved in the old file format 1.

The check's rules rely on a recorded watch of the whole store, which such a history lacks, so they detect less
than a search for a linearization does. The search decides the verdict where it can; the rules explain a
failure if they find it too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.codes import Code
from gauntlet.checkers.compat.decide import Judgement, decide
from gauntlet.checkers.compat.start import Start
from gauntlet.checkers.compat.values import check_values
from gauntlet.checkers.etcd.calls import (
    Grant,
    GrantAnswer,
    KeepAliveAnswer,
    LeasesAnswer,
    Other,
    TimeToLiveAnswer,
)
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation
from porcupine.search import Verdict


def search_store(run: Run) -> CheckResult:
    result = check_etcd(run)
    operations = [each for each in run.history if not isinstance(each.call, Other)]
    if not any(each.is_ok for each in operations):
        return result
    seconds = run.seconds / 2 if run.clock is not None and run.seconds is not None else None
    judgement = decide(operations, clock=run.clock, seconds=seconds)
    placed, details = len(judgement.order), _details(judgement) | result.details
    details["certificate"] |= {"kernel": judgement.kernel, "explained": placed, "operations": placed}
    result = replace(result, details=details)
    finding = _stray_lease(operations, judgement.start)
    if judgement.verdict is Verdict.UNKNOWN:
        return result
    if judgement.verdict is Verdict.VALID and finding is None:
        summary = f"{placed} operations on the whole store have an order that explains every answer"
        return replace(result, verdict=Verdict.VALID, summary=summary, explanation=None, exercised=True)
    if result.explanation is None:
        finding = finding or _no_order(judgement)
        result = replace(result, summary=finding.label, explanation=finding.to_json())
    assert result.explanation is not None
    details["values_alone"] = check_values(operations, clock=run.clock, seconds=seconds).value
    details["certificate"]["operations"] = len(result.explanation["operations"])
    result.explanation |= {"values_alone": details["values_alone"], "explained_operations": placed}
    return replace(result, verdict=Verdict.INVALID, exercised=True)


def _no_order(judgement: Judgement) -> Finding:
    placed = {each.id for each in judgement.order}
    left = [each.id for each in judgement.operations if each.is_ok and each.id not in placed]
    text = f"No order explains all responses; the search was stuck after {len(judgement.order)} operations."
    return Finding("reads", Code.NO_ORDER, text, (), left[:1])


def _details(judgement: Judgement) -> dict[str, Any]:
    witness = judgement.witness
    outcomes = Counter(operation.outcome.value for operation in judgement.operations)
    return {
        "operations": len(judgement.operations),
        "outcomes": dict(outcomes),
        "decided_by": judgement.how,
        "first_revision": judgement.start.revision,
        "last_revision": max(witness.writes, default=judgement.start.revision),
        "gaps": len(witness.gaps),
        "gaps_filled": len(witness.filled),
        "gone_back": int(judgement.how == "search"),
        "explained_operations": len(judgement.order),
        "reason": judgement.reason,
    }


def _stray_lease(operations: Sequence[Operation], start: Start) -> Finding | None:
    """Returns a violation if a keep-alive, TTL read or list of leases shows a lease that had not been
    granted, or else None. These calls need not be linearizable, so the search leaves them out.
    """
    granted: dict[int, int] = dict.fromkeys(start.leases, -1)
    nameless = False
    for operation in operations:
        call, answer = operation.call, operation.response
        if isinstance(call, Grant) and not (operation.is_ok and not isinstance(answer, GrantAnswer)):
            number = answer.id if isinstance(answer, GrantAnswer) else call.id
            nameless = nameless or not number
            granted.setdefault(number, operation.call_time_ns)
    for operation in operations:
        answer = operation.response
        shown: tuple[int, ...] = ()
        if isinstance(answer, LeasesAnswer):
            shown = answer.ids
        elif isinstance(answer, (KeepAliveAnswer, TimeToLiveAnswer)) and answer.ttl > 0:
            shown = (answer.id,)
        if not operation.is_ok or nameless or start.revision != 1:
            continue
        for number in shown:
            begun = granted.get(number)
            if begun is None or (operation.return_time_ns or 0) < begun:
                text = f"{operation_words(operation)}: nobody had been granted the lease {number:x}."
                return Finding("reads", "phantom lease", text, (), [operation.id])
    return None
