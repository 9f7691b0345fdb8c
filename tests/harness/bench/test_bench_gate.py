"""The comparison with a baseline is monotonic, is not fooled by stalls, and covers every figure."""

import math
from dataclasses import replace
from random import Random

import pytest
from gauntlet.harness.bench import baseline
from gauntlet.harness.bench.baseline import NOT_WORSE, UNDECIDED, WORSE
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import FIGURES, NEVER_MS, Results, Sample
from gauntlet.harness.bench.setting_combinations import cell_of
from gauntlet.harness.cli.commands.bench import _judge

CLOSED = cell_of("put", 1, Sizes(), callers=100)
OPEN = cell_of("put", 1, Sizes(), rate=500, beside="compaction")
TODAY, EARLIER = {"turns": "long", "given_rates": True}, {}
STEADY = (1000, 1010, 990, 1005, 995)


def results(about=TODAY, cell=CLOSED, target="reference", **figures):
    rounds = enumerate(zip(*figures.values(), strict=True), 1)
    samples = [Sample(cell, target, number, dict(zip(figures, row, strict=True))) for number, row in rounds]
    return Results(about, [target], samples)


def exit_code(before, now, strict=False):
    return _judge(before, now, 0.1, strict, quietly=False)[0]


def scaled(values, factor):
    return [value * factor for value in values]


def generated(random, about, targets):
    noise, rounds = random.choice((0.002, 0.03, 0.3)), random.randint(1, 9)
    samples = []
    for cell in (CLOSED, OPEN):
        for target in targets:
            for number in range(1, rounds + 1):
                names = ("rate", "p99", "max", "cpu", "memory", "seconds")
                figures = {name: 100 * math.exp(random.gauss(0, noise)) for name in names}
                samples.append(Sample(cell, target, number, figures | {"errors": 0}))
    return Results(about, targets, samples)


def worsened(random, found, name):
    """Makes one figure of the last target worse in some rounds."""
    samples = []
    for sample in found.samples:
        value = sample.figures[name]
        if sample.target == found.targets[-1] and random.random() < 0.4:
            factor = random.choice((1.01, 1.1, 1.2, 2, math.inf))
            value = min((value or 1) * factor, NEVER_MS) if FIGURES[name].lower else value / factor
        samples.append(replace(sample, figures={**sample.figures, name: value}))
    return replace(found, samples=samples)


@pytest.mark.parametrize("seeds", [30, pytest.param(600, marks=pytest.mark.nightly)])
def test_a_worse_measurement_improves_no_verdict_and_no_exit_code(seeds):
    seen = set()
    for seed in range(seeds):
        random = Random(seed)
        targets = random.choice((["b"], ["a", "b"]))
        before = generated(random, random.choice((TODAY, EARLIER)), targets)
        now = generated(random, TODAY, targets)
        name = random.choice(sorted(now.samples[0].figures))
        last = {}
        for _ in range(6):
            ranks = {"exit code": [0, 2, 1].index(exit_code(before, now, strict=True))}
            for change in baseline.changes(before, now, 0.1):
                ranks[change.cell, change.figure] = [NOT_WORSE, UNDECIDED, WORSE].index(change.verdict)
            assert all(ranks[key] >= rank for key, rank in last.items()), seed
            seen.add(ranks["exit code"])
            last, now = ranks, worsened(random, now, name)
    assert seen == {0, 1, 2}


@pytest.mark.parametrize("stalls", [0, 0.05])
@pytest.mark.parametrize("rounds", [3, 4, 5])
def test_half_the_speed_fails_and_the_same_speed_passes(rounds, stalls):
    random = Random(rounds)

    def measured(speed):
        samples = []
        for target, rate in (("a", 1), ("b", speed)):
            rates = [rate * math.exp(random.gauss(0, 0.07)) for _ in range(rounds)]
            rates = [value / 2 if random.random() < stalls else value for value in rates]
            samples += results(target=target, rate=rates).samples
        return Results(TODAY, "ab", samples)

    def failures(speed):
        return sum(
            baseline.changes(measured(1), measured(speed), 0.1)[0].verdict == WORSE for _ in range(200)
        )

    assert failures(0.5) >= 190
    assert failures(1) <= 10


@pytest.mark.parametrize("stalled", ["old a", "old b", "new a", "new b"])
def test_a_stalled_round_hides_no_regression(stalled):
    def measured(when, speed):
        samples = []
        for target, rates in (("a", list(STEADY)), ("b", scaled(STEADY[::-1], speed))):
            if f"{when} {target}" == stalled:
                rates[2] /= 3
            samples += results(target=target, rate=rates).samples
        return Results(TODAY, "ab", samples)

    assert exit_code(measured("old", 1), measured("new", 0.8)) == 1
    assert exit_code(measured("old", 1), measured("new", 1)) == 0


@pytest.mark.parametrize(("cell", "figure"), [(CLOSED, "memory"), (CLOSED, "p99"), (OPEN, "max")])
def test_an_old_baseline_reports_the_figures_that_it_did_not_gate(cell, figure, capsys):
    now = results(cell=cell, cpu=STEADY, **{figure: scaled(STEADY, 2)})
    assert exit_code(results(TODAY, cell, cpu=STEADY, **{figure: STEADY}), now) == 1
    assert exit_code(results(EARLIER, cell, cpu=STEADY, **{figure: STEADY}), now, strict=True) == 0
    said = f"worse, not gated: Gauntlet's Python node, {cell.words()}: {figure} 2,000"
    assert said in capsys.readouterr().out


def test_an_old_baseline_is_not_failed_for_what_it_did_not_count():
    deferring = results(cpu=scaled(STEADY, 1.3), deferred=scaled(STEADY, 0.3))
    assert [exit_code(results(about, cpu=STEADY), deferring) for about in (EARLIER, TODAY)] == [0, 1]
    refusing = results(cell=OPEN, p99=[NEVER_MS] * 5, errors=STEADY)
    codes = [
        exit_code(results(about, OPEN, p99=STEADY, errors=STEADY), refusing) for about in (EARLIER, TODAY)
    ]
    assert codes == [0, 1]


def test_the_gate_detects_what_it_says_beforehand():
    rates = (1000, 1080, 920, 1040, 960)
    sentence = baseline.sensitivity(results(rate=rates), BenchPlan(), 0.1)
    least = int(sentence.partition("rate ")[2].removesuffix("%")) / 100
    assert 0.1 < least < 0.3
    for loss, code in ((least - 0.01, 0), (least + 0.01, 1)):
        assert exit_code(results(rate=rates), results(rate=scaled(rates, 1 - loss))) == code


def test_climbing_rates_are_gated_and_measured_again_up_to_most_of_the_saturation():
    samples = []
    for rate in (300, 500, 700, 1000, 1500):
        cell = replace(OPEN, rate=rate)
        samples += results(cell=cell, rate=[min(rate, 1100)] * 5, p99=STEADY).samples
    before = Results({"turns": "long"}, ["reference"], samples)
    required = baseline.required_cells(before, BenchPlan())
    assert {cell.rate for cell in required} == {300, 500, 700}
    assert {change.cell for change in baseline.changes(before, before, 0.1)} == required


@pytest.mark.parametrize(("memory", "code"), [(1.4, 0), (1.7, 1)])
def test_a_faster_store_may_hold_as_much_more_as_it_wrote(memory, code):
    now = results(rate=scaled(STEADY, 1.4), memory=scaled(STEADY, memory))
    assert exit_code(results(rate=STEADY, memory=STEADY), now) == code


@pytest.mark.parametrize(("longer", "code"), [(1, 0), (3, 1)])
def test_an_outage_is_gated_by_its_duration(longer, code):
    cell, refused = replace(CLOSED, beside="kill"), dict.fromkeys(("p50", "p99", "max"), [NEVER_MS] * 5)
    before = results(cell=cell, rate=[3] * 5, seconds=STEADY, **refused)
    assert (
        exit_code(before, results(cell=cell, rate=[0] * 5, seconds=scaled(STEADY, longer), **refused)) == code
    )


def test_new_errors_in_some_rounds_are_named():
    (change,) = baseline.changes(results(errors=[0] * 3), results(errors=[0, 9, 0]), 0.1)
    assert (change.verdict, change.now) == (UNDECIDED, 9)
