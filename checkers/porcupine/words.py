"""Formats a check's result as text: the verdict, its explanation, and the operations involved with times."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from porcupine.escape import printable
from porcupine.explain import explain
from porcupine.history import Operation
from porcupine.labels import describe_briefly, moment, with_failure
from porcupine.search import Verdict

if TYPE_CHECKING:
    from porcupine.checking import Part, Result

UNITS = (("ns", 1), ("µs", 10**3), ("ms", 10**6), ("s", 10**9))


def in_words(result: Result) -> str:
    """Returns the verdict and its explanation as a few lines of text.

    Times are relative to the first call of the history.
    """
    if result.verdict is Verdict.VALID:
        return f"VALID: an order explains every response of {result.stats.operations:,} operations"
    if result.verdict is Verdict.UNKNOWN:
        return f"UNKNOWN: not decided: {result.reason}"
    part = next((part for part in result.failed if part.explanation is not None), None)
    if part is None:
        return "INVALID: no order explains the responses"
    told = explain(part.operations, part.model, part.found, part.shrunk, part.key, describe_briefly)
    where = f" in {part.key!r}" if part.key is not None else ""
    return "\n".join(
        (f"INVALID: {told.label}{where}", printable(told.text), *table(told.operations, part, result.parts))
    )


def table(named: Sequence[Operation], part: Part, parts: Sequence[Part]) -> list[str]:
    """Returns an aligned text line for each operation in `named`: its times, client and description."""
    begin = min(operation.call_time_ns for part in parts for operation in part.operations)
    when = clock(named, begin)
    rows = [
        (when(each), printable(f"client {each.client}"), printable(with_failure(each, part.model.describe)))
        for each in named
    ]
    wide = [max(len(row[column]) for row in rows) for column in (0, 1)]
    return [f"  {time:<{wide[0]}}  {client:<{wide[1]}}  {call}" for time, client, call in rows]


def clock(named: Sequence[Operation], begin: int) -> Callable[[Operation], str]:
    """Returns a function that formats an operation's call and return times, relative to `begin`.

    It uses the largest unit in which the shortest operation of `named` lasts at least 1.
    """
    lasted = [each.return_time_ns - each.call_time_ns for each in named if each.return_time_ns is not None]
    shortest = min(filter(None, lasted), default=1)
    unit, size = next((each for each in reversed(UNITS) if each[1] <= shortest), UNITS[0])

    def when(operation: Operation) -> str:
        if "times" in operation.tags:  # lines or events of a file that had no clock
            called = moment(operation, operation.call_time_ns)
            returned = operation.return_time_ns
            return called if returned is None else f"{called} to {moment(operation, returned)}"
        called = _number((operation.call_time_ns - begin) / size)
        if not operation.is_ok or operation.return_time_ns is None:
            return f"from {called} {unit}"
        return f"{called} to {_number((operation.return_time_ns - begin) / size)} {unit}"

    return when


def _number(value: float) -> str:
    return f"{value:,.3f}".rstrip("0").rstrip(".")
