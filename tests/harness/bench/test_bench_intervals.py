"""The benchmark's conclusions on synthetic noise, with further rounds added as in a real comparison."""

import asyncio
import math
from collections import Counter
from random import Random

import pytest
from gauntlet.harness.bench import baseline, run_rounds
from gauntlet.harness.bench.conclusion import FASTER, NOISY, SAME, SLOWER, Ratio, ratios, svg_chart
from gauntlet.harness.bench.confidence_intervals import Spread, error_rate, paired, t_quantile, unpaired
from gauntlet.harness.bench.plan import NONE, BenchPlan
from gauntlet.harness.bench.results import Results, Sample
from gauntlet.harness.bench.setting_combinations import Cell, cell_of

NOISES = {
    "calm": lambda random: math.exp(random.gauss(0, 0.015)),
    "busy": lambda random: math.exp(random.gauss(0, 0.2)),
    "stalls": lambda random: math.exp(random.gauss(0, 0.03)) * (0.4 if random.random() < 0.15 else 1),
    "skewed": lambda random: 1 / (1 + random.expovariate(5)),
}
PLAN = BenchPlan(targets=("reference", "reference"), loads=("put",), in_flight=(1, 10, 100), rates=NONE)
NAMES = tuple(PLAN.names)


class Synthetic(run_rounds.Comparison):
    """The machine drifts, and the second target has `speed`. The budget allows `most` rounds."""

    def __init__(self, seed, noise, speed, most=12):
        super().__init__(PLAN, None, None)
        self.random, self.noise, self.speed, self.most = Random(seed), NOISES[noise], speed, most

    async def _compare(self, part, number, generators, only=()):
        self._took[part] = 0 if number < self.most else math.inf
        for cell in only or [cell_of(part.load, 1, part.sizes, callers) for callers in PLAN.in_flight]:
            machine = self.random.uniform(500, 1000)
            for name, speed in zip(NAMES, (1, self.speed), strict=True):
                self._samples.append(
                    Sample(cell, name, number, {"rate": machine * speed * self.noise(self.random)})
                )

    async def concluded(self):
        for number in range(1, PLAN.rounds + 1):
            await self._compare(self._parts[0], number, None)
        await self._add_rounds(asyncio.get_running_loop().time() + 3600, None)
        return ratios(Results({}, NAMES, self._samples))["reference #2"]


def comparisons(count, noise, speed):
    async def every():
        return [await Synthetic(f"{noise} {seed}", noise, speed).concluded() for seed in range(count)]

    return asyncio.run(every())


@pytest.mark.integration
@pytest.mark.parametrize("noise", NOISES)
@pytest.mark.parametrize("count", [150, pytest.param(500, marks=pytest.mark.nightly)])
def test_at_most_one_in_twenty_comparisons_of_a_target_with_itself_claims_any_difference(noise, count):
    found = comparisons(count, noise, 1.0)
    assert sum(any(ratio.word in (FASTER, SLOWER) for ratio in its) for its in found) <= count / 20


@pytest.mark.parametrize("noise", NOISES)
@pytest.mark.parametrize("count", [20, pytest.param(100, marks=pytest.mark.nightly)])
def test_a_fifth_slower_is_never_the_same(noise, count):
    words = Counter(ratio.word for its in comparisons(count, noise, 0.8) for ratio in its)
    assert not words[SAME] + words[FASTER]
    assert words[SLOWER] == 3 * count if noise == "calm" else words[SLOWER] and words[NOISY]


def test_only_undecided_cells_get_further_rounds():
    def rounds(noise, speed):
        return [ratio.rounds for its in comparisons(10, noise, speed) for ratio in its]

    assert set(rounds("calm", 0.5)) == {5}
    assert set(rounds("busy", 1.0)) == {12}
    assert min(rounds("calm", 1.0)) < max(rounds("calm", 1.0))
    assert Counter(ratio.word for its in comparisons(10, "calm", 1.0) for ratio in its)[SAME] >= 27


@pytest.mark.parametrize("rounds", [3, 10])
def test_a_baseline_gate_rarely_fails_on_noise(rounds):
    random, cells = Random(rounds), [Cell("put", 1, (), callers) for callers in range(1, 7)]

    def measured():
        rates = ((cell, number, NOISES["busy"](random)) for cell in cells for number in range(rounds))
        return Results({}, ["a"], [Sample(cell, "a", number, {"rate": rate}) for cell, number, rate in rates])

    gates = [{change.verdict for change in baseline.changes(measured(), measured(), 0.1)} for _ in range(200)]
    assert sum(baseline.WORSE in verdicts for verdicts in gates) <= 10
    assert all(baseline.UNDECIDED in verdicts for verdicts in gates)


@pytest.mark.parametrize(
    ("error", "degrees", "quantile"),
    [
        (0.05, 1, 12.706),
        (0.05, 2, 4.303),
        (0.01, 3, 5.841),
        (0.001, 4, 8.610),
        (0.01, 9, 3.250),
        (0.05, 120, 1.980),
    ],
)
def test_quantiles_are_those_of_the_tables(error, degrees, quantile):
    assert t_quantile(error, degrees) == pytest.approx(quantile, abs=0.001)


def test_intervals_cover_as_often_as_they_say():
    random = Random(1)

    def some(count, middle, deviation):
        return [middle * math.exp(random.gauss(0, deviation)) for _ in range(count)]

    within = [paired(some(4, 0.7, 0.1), 0.1) for _ in range(2000)]
    between = [unpaired(some(8, 10, 0.05), some(5, 7, 0.2), 0.1) for _ in range(2000)]
    for found, most in ((within, 0.93), (between, 0.98)):  # Ranks come in steps, so they cover more.
        assert 0.88 < sum(spread.low < 0.7 < spread.high for spread in found) / 2000 < most


def test_all_looks_together_stay_within_the_error_rate():
    assert 9 * (error_rate(9) + sum(error_rate(9, rounds) for rounds in range(3, 10_000))) < 0.05


@pytest.mark.parametrize(("low", "high", "arrows"), [(0.9, 1.2, 0), (0.1, 1.2, 1), (0.9, 9, 1), (0.1, 9, 2)])
def test_an_interval_that_leaves_the_chart_ends_in_an_arrow(low, high, arrows):
    chart = svg_chart([Ratio(None, "put", Spread(1.1, low, high), 3)])
    assert chart.count('z" fill=') == arrows
