"""Verifies an order or a contradiction of the check `etcd`.

An order is ``{"order": [ids]}``, in pieces. The expiry of a lease is a negative number: -1 for that of the
first grant. A contradiction is ``{"operations": [ids]}``, and its head says ``by`` what:

- "clash": they contradict each other whatever else happened;
- "search": they do when every other write is taken as of unknown outcome;
- "whole": nothing smaller than the history was found.

For the last two the check judges the whole history again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from gauntlet.checkers.certificates.clash import clash, contradict
from gauntlet.checkers.certificates.replay import certify
from gauntlet.checkers.certificates.start import beginning
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.check import check_etcd
from gauntlet.checkers.history import Fields, Run
from porcupine.history import Operation, Outcome
from porcupine.search import Verdict
from porcupine.verify import CertificateError

_UNORDERED = (c.KeepAlive, c.TimeToLive, c.Leases, c.Other)


def recheck(head: Fields, lines: Sequence[Fields], run: Run) -> str:
    """How the lines prove their verdict; CertificateError where they do not."""
    operations = [each for each in run.history if not isinstance(each.call, _UNORDERED)]
    operations += _expiries(operations)
    if head["certificate"] == "order":
        order = _named(lines, "order", operations)
        flaw = certify(
            operations, order, beginning(operations), lambda each: c.is_serializable(c.call_of(each))
        )
        if flaw is not None:
            whose = f" (operation {flaw.operation.id})" if flaw.operation is not None else ""
            raise CertificateError(f"the order explains nothing: {flaw.reason}{whose}")
        if not order or check_etcd(run).verdict is Verdict.INVALID:  # by watches, which no order covers
            raise CertificateError("the history, judged again, is not valid")
        return f"the verifier accepts the order of {len(order)} operations"
    by, named = head.get("by"), _named(lines, "operations", operations)
    if by == "clash":
        if not (len(named) == 2 and contradict(*named)) and clash(named) is None:
            raise CertificateError("the operations that it names do not contradict each other")
        return f"the {len(named)} operations that it names contradict each other, whatever else happened"
    if by != "whole" and (by != "search" or not named):
        raise CertificateError(f"{by!r} of these {len(named)} operations is no contradiction")
    again = check_etcd(run)
    if again.verdict is not Verdict.INVALID:
        raise CertificateError("the history, judged again, is not invalid")
    blamed = (again.explanation or {}).get("operations")
    if by == "search" and blamed and all(each.id not in blamed for each in named) and _explained(named, run):
        raise CertificateError("the operations that it names do not contradict each other")
    return "the whole history was judged again"


def _explained(named: Sequence[Operation], run: Run) -> bool:
    """Are they valid when the responses of all others are lost?"""
    kept = {each.id for each in named}
    weaker = [
        replace(each, outcome=Outcome.UNKNOWN, response=None) if each.is_ok and each.id not in kept else each
        for each in run.history
    ]
    result = check_etcd(Run(weaker))
    return result.verdict is Verdict.VALID and not result.details["not_judged"]


def _expiries(operations: Iterable[Operation]) -> list[Operation]:
    """One for each lease that may have been granted; it comes at any later time, or never."""
    found: list[Operation] = []
    for each in operations:
        call, answer = each.call, each.response
        if not isinstance(call, c.Grant) or each.outcome is Outcome.FAILED or isinstance(answer, c.Refused):
            continue
        if lease := answer.id if isinstance(answer, c.GrantAnswer) else call.id:
            found.append(
                Operation("", c.Expire(lease), each.call_time_ns, None, Outcome.UNKNOWN, id=-1 - len(found))
            )
    return found


def _named(lines: Iterable[Fields], field: str, operations: Sequence[Operation]) -> list[Operation]:
    left = {each.id: each for each in operations}
    try:
        return [left.pop(number) for line in lines for number in line.get(field) or ()]
    except KeyError as error:
        raise CertificateError(f"operation {error} is named twice, or is not in the history") from error
