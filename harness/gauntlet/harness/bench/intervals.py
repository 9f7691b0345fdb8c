"""Confidence intervals of ratios: Student's, of their logarithms.

Rules:
1. All intervals of a benchmark together miss with a chance of at most ERROR_RATE (Bonferroni).
2. One share of that is for the intervals that are shown. Another is for stopping early: whoever looks after
   every round and stops at a difference would find one in the end. So a cell gets no more rounds only when a
   wider interval decides it, and all looks divide that share.
3. The rest is a reserve for noise that is not normally distributed.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from statistics import fmean, median, stdev, variance
from typing import Final, NamedTuple, Self

ERROR_RATE: Final = 0.05
_SHOWN, _EARLY = 0.5, 0.2  # shares of it
LEAST_ROUNDS: Final = 3  # that have an interval
WIDEST: Final = 1000.0  # factor to either side


class Spread(NamedTuple):
    """An estimate and its interval; or, from `of`, the median and the range of some rounds."""

    middle: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Iterable[float]) -> Self:
        found = sorted(values)
        return cls(median(found), found[0], found[-1])

    @property
    def bounded(self) -> bool:
        return self.high < math.inf

    def inverse(self) -> Spread:
        return Spread(1 / self.middle, 1 / self.high, 1 / self.low if self.low else math.inf)

    def to_json(self) -> dict[str, float | None]:
        """Null for what has no bound."""
        low, high = (self.low, self.high) if self.bounded else (None, None)
        return {"estimate": self.middle if self.middle < math.inf else None, "low": low, "high": high}

    def __str__(self) -> str:
        bounds = f" ({self.low:.2f}-{self.high:.{2 * (self.high < 10)}f})" if self.bounded else ""
        return f"{self.middle:.2f}{bounds}"


def error_rate(comparisons: int, early_at: int = 0) -> float:
    """For one of so many comparisons. early_at: the round after which it may get no more."""
    share = _EARLY * LEAST_ROUNDS / (early_at * (early_at + 1)) if early_at else _SHOWN
    return ERROR_RATE * share / max(comparisons, 1)


def paired(ratios: Sequence[float], error: float, resolution: float = 0.0) -> Spread:
    """The geometric mean of positive ratios, one from each round. resolution: the least standard deviation of
    their logarithms, for figures that come in steps and may agree by chance."""
    logs, count = [math.log(ratio) for ratio in ratios], len(ratios)
    if count < LEAST_ROUNDS:
        return _around(fmean(logs), math.inf)
    deviation = max(stdev(logs), resolution)
    return _around(fmean(logs), t_quantile(error, count - 1) * deviation / math.sqrt(count))


def unpaired(before: Sequence[float], now: Sequence[float], error: float) -> Spread:
    """`now` over `before`, both positive, from rounds that have nothing to do with each other (Welch)."""
    old, new = ([math.log(value) for value in values] for values in (before, now))
    middle = fmean(new) - fmean(old)
    if min(len(old), len(new)) < LEAST_ROUNDS:
        return _around(middle, math.inf)
    shares = [(variance(logs) / len(logs), len(logs) - 1) for logs in (old, new)]
    if not (total := sum(share for share, _ in shares)):
        return _around(middle, 0.0)
    degrees = 1 / sum((share / total) ** 2 / own for share, own in shares)
    return _around(middle, t_quantile(error, int(degrees + 1e-9)) * math.sqrt(total))


def _around(middle: float, reach: float) -> Spread:
    if reach > math.log(WIDEST):
        return Spread(math.exp(middle), 0.0, math.inf)
    return Spread(math.exp(middle), math.exp(middle - reach), math.exp(middle + reach))


@lru_cache(maxsize=4096)
def t_quantile(error: float, degrees: int) -> float:
    """What Student's t exceeds, to either side, with this chance."""
    low, high = 0.0, math.pi / 2
    for _ in range(50):
        angle = (low + high) / 2
        low, high = (angle, high) if 1 - _within(angle, degrees) > error else (low, angle)
    return math.sqrt(degrees) * math.tan(high)


def _within(angle: float, degrees: int) -> float:
    """The chance that |t| is below sqrt(degrees) * tan(angle): a finite series in the cosine."""
    odd, cosine = degrees % 2, math.cos(angle)
    series, term = 0.0, cosine if odd else 1.0
    for power in range(odd, degrees - 1, 2):
        series += term
        term *= cosine**2 * (power + 1) / (power + 2)
    return (angle + math.sin(angle) * series) * 2 / math.pi if odd else math.sin(angle) * series
