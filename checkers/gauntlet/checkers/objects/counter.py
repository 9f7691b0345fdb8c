"""Checks a counter's history by comparing each read with the sums that were possible. O(n log n).

    ["add", amount]    answered by the new sum, or by nothing
    ["get"]            answered by the sum; ["read"] is the same

Rules:
1. A read lies between two sums. It must include the adds that returned before it was called. It may include
   any of those called before it returned, also those of unknown outcome. The least sum takes the negative of
   the possible ones, the greatest the positive ones. An add that returns the new sum is a read that includes
   itself.
2. Where no amount is negative (or none is positive), the sum never goes back: a read called after another one
   returned is not smaller (not greater).
3. Where no amount is zero either, no two adds return the same new sum.

No order of the operations can explain a reported violation. The rules miss sums within the bounds that no
choice of the possible adds makes (bounds 0 to 10 made of one add of 10, and a read of 3), and reads that
contradict each other without going back (two reads during the same two adds, one showing only the first, one
only the second). The linearizability search in `judge_objects` decides these.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from gauntlet.checkers.check import STRICT, checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.objects import Op, Report, by_end, judge_objects, say
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from porcupine.models import Counter

NAME = "counter"
NAMES = ("add", "get", "read")


@checker(NAME, "Every number read is a sum of adds that were possible by then.", STRICT)
def check_counters(run: Run, tally: Tally) -> CheckResult:
    """Checks every counter of the run. Raises ValueError if an amount or a value is not an integer."""
    return judge_objects(NAME, run, tally, NAMES, check_counter, lambda ops: Counter())


class _Sums(NamedTuple):
    """A counter's adds sorted by call or return time, with separate running sums of the positive and the
    negative amounts.
    """

    times: list[float]
    positive: list[int]
    negative: list[int]
    adds: list[Op]

    @classmethod
    def of(cls, adds: Sequence[Op], times: Sequence[float]) -> _Sums:
        order = sorted(range(len(adds)), key=times.__getitem__)
        amounts = [adds[i].argument for i in order]
        positive = accumulate((max(0, each) for each in amounts), initial=0)
        negative = accumulate((min(0, each) for each in amounts), initial=0)
        return cls([times[i] for i in order], list(positive), list(negative), [adds[i] for i in order])


def check_counter(ops: Sequence[Op]) -> Report:
    """Checks the history of one counter. `ops` must be sorted by call time."""
    report = Report()
    adds = [op for op in ops if op.name == "add" and (op.ok or op.unknown)]
    for add in adds:
        _integer(add, add.argument)
    readings = [op for op in ops if op.ok and (op.name != "add" or op.answer is not None)]
    for reading in readings:
        _integer(reading, reading.answer)
    known = [add for add in adds if add.ok]
    ended = _Sums.of(known, [add.end for add in known])
    called = _Sums.of(adds, [add.call for add in adds])
    failed = [op for op in ops if op.name == "add" and not (op.ok or op.unknown)]
    widest = 0
    for reading in readings:
        widest = max(widest, _within(report, reading, ended, called, failed))
    amounts = [add.argument for add in adds]
    for sign in (1, -1):
        if all(sign * amount >= 0 for amount in amounts):
            _forward(report, readings, sign)
        if all(sign * amount > 0 for amount in amounts):
            _distinct(report, readings)
    report.details = {
        "adds": len(known),
        "unknown_adds": len(adds) - len(known),
        "reads": len(readings),
        "certain_sum": ended.positive[-1] + ended.negative[-1],
        "widest_bounds": widest,
    }
    return report


def _integer(op: Op, value: object) -> None:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"operation {op.operation.id}: {say(op.operation)}: {value!r} is no integer")


def _within(report: Report, reading: Op, ended: _Sums, called: _Sums, failed: Sequence[Op]) -> int:
    """Reports a violation if a read of a counter is outside the smallest and largest sums possible then.

    Returns the distance between those bounds. `ended` and `called` are the running totals of the adds, by
    return time and by call time. If one of the `failed` adds would explain the read, the message names it.
    """
    certain = bisect_left(ended.times, reading.call)
    possible = bisect_right(called.times, reading.end)
    own = reading.argument if reading.name == "add" else 0
    least = ended.positive[certain] + called.negative[possible] + max(0, own)
    greatest = ended.negative[certain] + called.positive[possible] + min(0, own)
    if least <= reading.answer <= greatest:
        return greatest - least
    operation = reading.operation
    small = reading.answer < least
    word = "at least" if small else "at most"
    bound = least if small else greatest
    others = _to_blame(reading, ended.adds[:certain] if small else called.adds[:possible], small)
    why = (
        f"{certain} adds had returned before it was called"
        if small
        else f"{possible} adds had been called before it returned"
    )
    told = f", the last of them {say(others[-1].operation)}" if others else ""

    def suspect() -> str:
        for add in reversed(failed):
            is_possible = add.call <= reading.end and isinstance(add.argument, int)
            if is_possible and least <= reading.answer - add.argument <= greatest:
                return f" The failed {say(add.operation)} would explain it."
        return ""

    report.add(
        Code.SUM_TOO_SMALL if small else Code.SUM_TOO_LARGE,
        lambda: f"{say(operation)}: the sum was {word} {bound}; {why}{told}.{suspect()}",
        *(each.operation for each in others),
        operation,
    )
    return greatest - least


def _to_blame(reading: Op, adds: Sequence[Op], small: bool) -> list[Op]:
    """Picks the adds to cite for an out-of-bounds read: up to two recent ones whose sign could explain the
    error, or else the last add.
    """
    others = [add for add in adds[-8:] if add is not reading]
    return [add for add in others if (add.argument > 0) == small][-2:] or others[-1:]


def _forward(report: Report, readings: Sequence[Op], sign: int) -> None:
    """Reports a violation for each read of a counter that shows an older sum than a read that returned before
    it was called. `sign` is 1 if the counter only grows, and -1 if it only shrinks.
    """
    ends = sorted(readings, key=by_end)
    position = 0
    best: Op | None = None
    for reading in readings:
        while position < len(ends) and ends[position].end < reading.call:
            if best is None or sign * ends[position].answer > sign * best.answer:
                best = ends[position]
            position += 1
        own = reading.argument if reading.name == "add" else 0
        if best is not None and sign * (reading.answer - own) < sign * best.answer:
            _went_back(report, best, reading)


def _went_back(report: Report, earlier: Op, later: Op) -> None:
    one, other = earlier.operation, later.operation
    report.add(
        Code.STALE_READ,
        lambda: f"{say(one)} had returned; {say(other)}, called after that, returned an older sum.",
        one,
        other,
    )


def _distinct(report: Report, readings: Sequence[Op]) -> None:
    """Reports a violation if two adds to a counter returned the same new sum.

    That is impossible if all amounts are positive, or all are negative.
    """
    told: dict[int, Op] = {}
    for reading in readings:
        if reading.name == "add":
            other = told.setdefault(reading.answer, reading)
            if other is not reading:
                _same(report, other, reading)


def _same(report: Report, first: Op, second: Op) -> None:
    one, other = first.operation, second.operation
    report.add(
        Code.DUPLICATE_SUM,
        lambda: f"{say(one)} and {say(other)} both made the sum {first.answer}.",
        one,
        other,
    )
