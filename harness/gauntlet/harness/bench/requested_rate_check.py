"""Decides whether each target of a benchmark sustained the request rates given with --rates."""

from __future__ import annotations

from dataclasses import replace
from statistics import median
from typing import Any, Final, NamedTuple

from gauntlet.harness.bench.background_loads_option import NAMED_LOADS
from gauntlet.harness.bench.generator_job import histogram
from gauntlet.harness.bench.results import CLIENT_BOUND, CUT_SHORT, Results, Sample
from gauntlet.harness.bench.setting_combinations import KEEPS_UP, Cell
from gauntlet.harness.errors import counted
from gauntlet.harness.text.target_names import for_people

SUSTAINED, NOT_SUSTAINED, UNDECIDED = "sustained", "not sustained", "undecided"
_FEWEST: Final = 10  # requests in a round that say anything
_WORST_FIRST: Final = (NOT_SUSTAINED, UNDECIDED, SUSTAINED)


class GivenRate(NamedTuple):
    """The verdict on whether a target sustained one rate of --rates.

    `served` is the number of operations a second in the median round.
    """

    cell: Cell
    target: str
    verdict: str
    served: float
    sentence: str

    def to_json(self) -> dict[str, Any]:
        return self._asdict() | {"cell": self.cell.to_json()}


def given_rates(results: Results) -> list[GivenRate]:
    """Returns, for each rate of --rates and each target, whether it was sustained. The worst round
    decides.
    """
    if not results.about.get("given_rates"):
        return []
    return [
        _judge(results, cell, target)
        for cell in results.cells
        for target in results.targets
        if cell.rate and results.values(cell, target, "rate")
    ]


def _judge(results: Results, cell: Cell, target: str) -> GivenRate:
    rounds = [
        _judge_round(sample, results.about.get("seconds") or 1.0) for sample in results.of(cell, target)
    ]
    verdict, why = min(rounds, key=lambda judged: _WORST_FIRST.index(judged[0]))
    served = median(results.values(cell, target, "rate")) / cell.units
    sentence = f"{for_people(target)}, {results.name_of(cell)}: {verdict}"
    if (count := [judged for judged, _ in rounds].count(verdict)) < len(rounds):
        sentence += f" in {count} of {len(rounds)} rounds"
    return GivenRate(
        cell, target, verdict, served, f"{sentence}; {why or f'{served:,.0f} a second were served'}"
    )


def _judge_round(sample: Sample, seconds: float) -> tuple[str, str]:
    """Returns the verdict on whether one round sustained its rate, and the reason if it did not.

    Background loads must be sustained too.
    """
    verdict, why = _judge_load(sample, seconds)
    for name in sorted(sample.kinds.keys() & sample.cell.beside.split("+")):
        cell = replace(sample.cell, load=name, rate=0.0 if name in NAMED_LOADS else sample.cell.rate)
        its_verdict, its_reason = _judge_load(Sample(cell, sample.target, 0, *sample.kinds[name]), seconds)
        if verdict == SUSTAINED and its_verdict == NOT_SUSTAINED:
            verdict, why = its_verdict, f"of {name}, {its_reason}"
    return verdict, why


def _judge_load(sample: Sample, planned_seconds: float) -> tuple[str, str]:
    figures, cell = sample.figures, sample.cell
    seconds = figures.get(CUT_SHORT, planned_seconds)
    served = figures.get("rate", 0.0) / cell.units
    # However idle the target, the requests of the last moments cannot return within the measurement.
    fastest = histogram(sample.latencies).get_value_at_percentile(0) / 1e6 if sample.count else 0.0
    possible = cell.rate * (seconds - min(fastest, seconds / 2))
    is_behind = served * seconds < KEEPS_UP * possible - 1
    errors = int(figures.get("errors", 0))
    if is_behind or errors:
        if figures.get("busy", 0) > CLIENT_BOUND:
            return UNDECIDED, "the client was the limit, so give more --processes"
        why = f"{served:,.0f} a second were served"
        return NOT_SUSTAINED, f"{why}, and {counted(errors, 'request')} failed" if errors else why
    if CUT_SHORT in figures:
        return UNDECIDED, f"the write budget ended it after {seconds:.2f} s"
    if 0 < cell.rate * seconds < _FEWEST or not served or fastest > seconds / 2:
        return UNDECIDED, "too few responses came in time, so give more --seconds"
    return SUSTAINED, ""
