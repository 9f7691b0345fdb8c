"""Verifies certificates of the `etcd` check in the format of release 00ec67c: an order of the operations, or
a contradiction.

An order is ``{"order": [ids]}``, split over several lines. The expiry of a lease is a negative number: -1 for
the expiry of the first grant. A contradiction is ``{"operations": [ids]}``, and the field ``by`` of the first
line gives its kind:
- "clash": the operations contradict each other whatever else happened; the history is checked again;
- "search": they contradict each other when the outcome of every other write is treated as unknown;
- "whole": nothing smaller than the whole history was found; the history is checked again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.compat.decide import considered
from gauntlet.checkers.compat.format1.names import check_store
from gauntlet.checkers.compat.model import Etcd, relaxed
from gauntlet.checkers.compat.start import beginning
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields, Run
from porcupine.history import Operation, Outcome
from porcupine.search import Budget, Verdict, search
from porcupine.shrink import UNREDUCED
from porcupine.verify import CertificateError, verify

_BUDGET = Budget(20_000)


def recheck(head: Fields, lines: Sequence[Fields], run: Run) -> str:
    """Verifies a certificate against the run, and returns a description of how it proves its verdict. Raises
    CertificateError if it does not.
    """
    operations = considered([each for each in run.history if not isinstance(each.call, c.Other)])
    operations, model = relaxed(operations), Etcd(beginning(operations).state())
    if head["certificate"] == "order":
        order = _named(lines, "order", operations)
        verify(operations, order, model.for_part(operations))
        if not order or check_store(run).verdict is Verdict.INVALID:  # by calls that no order covers
            raise CertificateError("the history, checked again, is not valid")
        return f"the verifier accepts the order of {len(order)} operations"
    by, named = head.get("by"), _named(lines, "operations", operations)
    if by not in ("clash", "search", "whole") or not (named or by == "whole"):
        raise CertificateError(f"{by!r} of these {len(named)} operations is no contradiction")
    if by != "search" and check_store(run).verdict is Verdict.INVALID:
        return "the whole history was checked again"
    if by != "whole" and _still_fails(operations, set(map(id, named)), model):
        return f"no order of the {len(named)} operations that it names, all others as of unknown outcome"
    raise CertificateError("the history, checked again, shows no such contradiction")


def _still_fails(operations: Sequence[Operation], chosen: set[int], model: Etcd) -> bool:
    kept = [_weaker(each, chosen) for each in operations if _stays(each, chosen, model)]
    return search(kept, model.for_part(kept), UNREDUCED, _BUDGET).verdict is Verdict.INVALID


def _stays(operation: Operation, chosen: set[int], model: Etcd) -> bool:
    if operation.outcome is Outcome.FAILED:
        return False
    return id(operation) in chosen or not model.is_read(operation)


def _weaker(operation: Operation, chosen: set[int]) -> Operation:
    if id(operation) in chosen or operation.is_unknown:
        return operation
    call: Any = operation.call
    if isinstance(call, c.Grant) and isinstance(operation.response, c.GrantAnswer):
        call = call._replace(id=operation.response.id)
    return replace(operation, call=call, outcome=Outcome.UNKNOWN, response=None, return_time_ns=None)


def _named(lines: Iterable[Fields], field: str, operations: Sequence[Operation]) -> list[Operation]:
    left = {each.id: each for each in operations if each.id >= 0}
    left |= {-1 - place: each for place, each in enumerate(each for each in operations if each.id < 0)}
    try:
        return [left.pop(number) for line in lines for number in line.get(field) or ()]
    except KeyError as error:
        raise CertificateError(f"operation {error} is named twice, or is not in the history") from error
