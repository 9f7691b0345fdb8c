"""Stretches of time in which a fault was active."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from typing import Any


class Windows:
    """The moments at which at least one fault was active or the cluster had not recovered from it, merged."""

    def __init__(self, faults: Sequence[Mapping[str, Any]]) -> None:
        spans = sorted(
            (fault["start_ns"], fault.get("served_ns") or fault.get("end_ns") or float("inf"))
            for fault in faults
            if isinstance(fault.get("start_ns"), int)
        )
        self.starts: list[float] = []
        self.ends: list[float] = []
        for start, end in spans:
            if self.ends and start <= self.ends[-1]:
                self.ends[-1] = max(self.ends[-1], end)
            else:
                self.starts.append(start)
                self.ends.append(end)

    def touches(self, start: float, end: float) -> bool:
        """Does [start, end] meet any fault?"""
        return bisect_left(self.ends, start) < bisect_right(self.starts, end)

    def within(self, start: float, end: float) -> float:
        """How much of [start, end] they cover."""
        met = range(bisect_left(self.ends, start), bisect_right(self.starts, end))
        return sum(min(end, self.ends[each]) - max(start, self.starts[each]) for each in met)
