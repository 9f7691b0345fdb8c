"""Confidence intervals of ratios, computed as Student's t intervals of their logarithms.

Rules:
1. The probability that any interval of a benchmark misses its true value is at most ERROR_RATE (Bonferroni).
2. One share of that error rate is for the reported speeds. Another is for stopping early, because testing
   after every round and stopping at a difference would eventually find one by chance. So a cell gets no more
   rounds only when a wider interval decides it, and the tests after all rounds divide that share.
3. A third share is for tail latency, CPU and memory. The rest is a reserve for noise that is not normally
   distributed.
4. Against a baseline, both ends of an interval must rise with the value of every new round. So the noise is
   estimated from the baseline alone: a bad new round that widened the interval could hide the others.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from statistics import fmean, median, stdev
from typing import Final, NamedTuple, Self

ERROR_RATE: Final = 0.05
_SHOWN, _EARLY, _COSTS = 0.5, 0.2, 0.2  # shares of it
LEAST_ROUNDS: Final = 3  # that have an interval
WIDEST: Final = 1000.0  # factor to either side
_MEDIAN_ERROR: Final = 1.2  # the standard error of a median of few values, relative to that of their mean
_OWN_NOISE: Final = 0.05  # the share of the risk that goes to trusting a cell that is calmer than the others
# A round has stalled if it is further from the median than both a factor and so many median deviations.
_STALL_FACTOR, _STALL_DEVIATIONS = 1.25, 8
_STALL_FACTOR_OF_THREE: Final = 1.6  # Two rounds often agree by luck, so the third has to be further off.


class Spread(NamedTuple):
    """An estimate with its confidence interval. If created by `of`, it is instead the median and the range of
    some values.
    """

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
        """Returns the estimate and its bounds for JSON, with None for an unbounded interval or an infinite
        estimate.
        """
        low, high = (self.low, self.high) if self.bounded else (None, None)
        return {"estimate": self.middle if self.middle < math.inf else None, "low": low, "high": high}

    def __str__(self) -> str:
        decimals = 2 if self.high < 10 else 0
        bounds = f" ({self.low:.2f}-{self.high:.{decimals}f})" if self.bounded else ""
        return f"{self.middle:.2f}{bounds}"


def error_rate(comparisons: int, early_at: int = 0) -> float:
    """Returns the error probability allowed for one of `comparisons` confidence intervals.

    If `early_at` is given, returns the smaller probability for deciding to stop measuring after that round.
    """
    share = _EARLY * LEAST_ROUNDS / (early_at * (early_at + 1)) if early_at else _SHOWN
    return ERROR_RATE * share / max(comparisons, 1)


def cost_error_rate(comparisons: int) -> float:
    """Returns the error probability allowed for one of `comparisons` confidence intervals of tail latency,
    CPU or memory.
    """
    return ERROR_RATE * _COSTS / max(comparisons, 1)


def paired(ratios: Sequence[float], error: float, resolution: float = 0.0) -> Spread:
    """Returns the geometric mean of positive ratios, one from each round, with its confidence interval.

    `resolution` is a lower bound on the standard deviation of their logarithms, for quantized metrics whose
    values may agree by chance.
    """
    logs, count = [math.log(ratio) for ratio in ratios], len(ratios)
    if count < LEAST_ROUNDS:
        return _around(fmean(logs), math.inf)
    deviation = max(stdev(logs), resolution)
    return _around(fmean(logs), t_quantile(error, count - 1) * deviation / math.sqrt(count))


def without_stalls(values: Sequence[float]) -> list[float]:
    """Returns the values, which must be positive, without the outliers that lie far from their median."""
    middle = median(map(math.log, values))
    distances = [abs(math.log(value) - middle) for value in values]
    factor = _STALL_FACTOR if len(values) > LEAST_ROUNDS else _STALL_FACTOR_OF_THREE
    limit = max(math.log(factor), _STALL_DEVIATIONS * median(distances))
    return [value for value, distance in zip(values, distances, strict=True) if distance <= limit]


class Noise(NamedTuple):
    """The noise between benchmark rounds: the standard deviation of the logarithms of their values, and its
    degrees of freedom.
    """

    deviation: float
    degrees: int

    @classmethod
    def of(cls, *series: Sequence[float]) -> Self:
        """Pools the noise of several series of positive values. Rounds that have stalled are left out."""
        squares, degrees = 0.0, 0
        for values in series:
            kept = [math.log(value) for value in without_stalls(values)]
            mean = fmean(kept)
            squares += sum((log - mean) ** 2 for log in kept)
            degrees += len(kept) - 1
        return cls(math.sqrt(squares / max(degrees, 1)), degrees)


def baseline_reach(before: Sequence[float], rounds: int, error: float, pooled: Noise | None = None) -> float:
    """Returns how far noise alone can move the median of `rounds` new rounds from the median of `before`.

    The result is the logarithm of a factor. `pooled` is the noise of the same metric in all configurations of
    the baseline. A few rounds may agree by luck, and the other configurations show how much noise that may
    hide.
    """
    if min(len(before), rounds) < LEAST_ROUNDS:
        return math.inf
    own = Noise.of(before)
    if pooled is None or pooled == own:
        bound = t_quantile(error, own.degrees) * own.deviation
    else:
        bound = min(
            t_quantile(error * _OWN_NOISE, own.degrees) * own.deviation,
            t_quantile(error * (1 - _OWN_NOISE), pooled.degrees) * max(own.deviation, pooled.deviation),
        )
    return bound * _MEDIAN_ERROR * math.sqrt(1 / len(before) + 1 / rounds)


def unpaired(
    before: Sequence[float], now: Sequence[float], error: float, pooled: Noise | None = None
) -> Spread:
    """Compares a benchmark's new measurements with a saved baseline: returns the median of `now` divided by
    that of `before`, with a confidence interval that misses with probability `error`. All values are
    positive.

    The noise is estimated from the baseline alone; `pooled` is its noise across all configurations. The new
    rounds may be noisier, so the interval also spans the bounds that their ranks give for their median,
    measured from the opposite quartiles of the baseline.
    """
    found = _around(math.log(median(now) / median(before)), baseline_reach(before, len(now), error, pooled))
    old = sorted(without_stalls(before))
    quarter = len(old) // 4
    low, high = _median_bounds(now)
    return Spread(found.middle, min(found.low, low / old[-1 - quarter]), max(found.high, high / old[quarter]))


def _median_bounds(values: Sequence[float]) -> tuple[float, float]:
    """Returns two of the values, beyond each of which the true median lies with a chance of at most
    ERROR_RATE (the sign test). If there are too few for that, returns the least and the greatest."""
    ordered, count = sorted(values), len(values)
    outer = 0
    while sum(math.comb(count, below) for below in range(outer + 2)) / 2**count <= ERROR_RATE:
        outer += 1
    return ordered[outer], ordered[-1 - outer]


def _around(middle: float, reach: float) -> Spread:
    if reach > math.log(WIDEST):
        return Spread(math.exp(middle), 0.0, math.inf)
    return Spread(math.exp(middle), math.exp(middle - reach), math.exp(middle + reach))


@lru_cache(maxsize=4096)
def t_quantile(error: float, degrees: int) -> float:
    """Returns the two-sided critical value of Student's t distribution: |t| exceeds it with probability
    `error`.
    """
    low, high = 0.0, math.pi / 2
    for _ in range(50):
        angle = (low + high) / 2
        low, high = (angle, high) if 1 - _within(angle, degrees) > error else (low, angle)
    return math.sqrt(degrees) * math.tan(high)


def _within(angle: float, degrees: int) -> float:
    """Returns the probability that Student's |t| is below sqrt(degrees) * tan(angle), computed as a finite
    series in the cosine.
    """
    odd, cosine = degrees % 2, math.cos(angle)
    series, term = 0.0, cosine if odd else 1.0
    for power in range(odd, degrees - 1, 2):
        series += term
        term *= cosine**2 * (power + 1) / (power + 2)
    return (angle + math.sin(angle) * series) * 2 / math.pi if odd else math.sin(angle) * series
