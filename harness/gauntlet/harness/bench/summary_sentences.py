"""The sentences that summarize a benchmark, at the end of its terminal output and the top of its pages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from gauntlet.harness.bench.conclusion import (
    FASTER,
    HIGHER,
    LOWER,
    MARGIN,
    NOISY,
    SAME,
    SLOWER,
    Ratio,
    costs,
    ratios,
)
from gauntlet.harness.bench.confidence_intervals import LEAST_ROUNDS
from gauntlet.harness.bench.results import Results, in_digits
from gauntlet.harness.bench.setting_combinations import Cell, members
from gauntlet.harness.text.target_names import for_people

MOST_NAMED: Final = 3  # cells in one clause; of more, the clause gives the range
_PREDICATES: Final = {
    FASTER: "was faster",
    SLOWER: "was slower",
    LOWER: "used less CPU",
    HIGHER: "used more CPU",
}
_NOUNS: Final = {
    "rate": "throughput",
    "seconds": "duration",
    "p50": "p50 latency",
    "p99": "p99 latency",
    "cpu": "CPU",
}
_COSTS: Final = {
    "p99": "its p99 latency",
    "max": "its longest wait",
    "seconds": "the activity's duration",
    "cpu": "its CPU use",
    "memory": "its memory use",
}


class _Finding(NamedTuple):
    """The comparison of one metric between two targets, in one benchmark configuration (`cell`).

    `ratio` is the target's value divided by the first target's. `word` is the conclusion, such as "faster".
    """

    cell: Cell
    figure: str
    ratio: float
    word: str


def answers(results: Results) -> list[str]:
    """Returns the benchmark's summary sentences, without full stops.

    There is one for each target but the first, or one for the only target.
    """
    if len(results.targets) == 1:
        return _alone(results)
    return list(conclusions(results).values())


def conclusions(results: Results) -> dict[str, str]:
    """Returns, for each target but the first, a sentence that compares it with the first.

    If the machine was busy, the sentence compares only CPU use.
    """
    return {target: _conclusion(results, target, its) for target, its in ratios(results).items()}


def _conclusion(results: Results, target: str, its: Sequence[Ratio]) -> str:
    name, first = for_people(target), for_people(results.targets[0])
    if max(ratio.rounds for ratio in its) < LEAST_ROUNDS:
        return f"Too few rounds to compare {name} with {first}: at least {LEAST_ROUNDS} are needed"
    if results.was_busy:
        findings, same = _costs(results, target, its, "cpu"), "used the same CPU"
    else:
        findings, same = _speeds(results, target, its), "was as fast"
    if not findings:
        return f"{name} cannot be compared with {first}: the machine was busy, and CPU was not measured"
    decided = [
        f"{predicate} {_where(results, findings, word)}"
        for word, predicate in (_PREDICATES | {SAME: f"{same} within {MARGIN:.0%}"}).items()
        if any(finding.word == word for finding in findings)
    ]
    if decided:
        clauses = [f"Compared with {first}, {name} {_listed(decided, ', and ')}"]
        if any(finding.word == NOISY for finding in findings):
            clauses.append(f"it is too noisy to tell {_where(results, findings, NOISY)}")
    else:
        clauses = [f"Too noisy to tell {name} from {first} {_where(results, findings, NOISY)}"]
    if not results.was_busy:
        clauses += _contrary_costs(results, target, its)
    return "; ".join(clauses)


def _speeds(results: Results, target: str, its: Sequence[Ratio]) -> list[_Finding]:
    findings = []
    for speed in its:
        figure = results.speed_figure(speed.cell)
        if ratio := results.ratio(speed.cell, target, figure):
            findings.append(_Finding(speed.cell, figure, ratio.middle, speed.word))
    return findings


def _costs(results: Results, target: str, its: Sequence[Ratio], figure: str) -> list[_Finding]:
    return [
        _Finding(speed.cell, cost.figure, cost.ratio.middle, cost.word)
        for speed in its
        for cost in costs(results, speed.cell, target)
        if cost.figure == figure
    ]


def _contrary_costs(results: Results, target: str, its: Sequence[Ratio]) -> list[str]:
    """Returns a clause for each cost, such as CPU or memory, that differs from the first target's in a way
    that the speeds do not suggest: for example, a faster target that uses more memory.
    """
    speeds = {speed.word for speed in its}
    expected = {cost for speed, cost in ((FASTER, LOWER), (SLOWER, HIGHER)) if speed in speeds}
    if len(expected) > 1:  # Mixed speeds fill the sentence, and the table has the costs.
        return []
    clauses = []
    for figure, noun in _COSTS.items():
        findings = _costs(results, target, its, figure)
        for word in (HIGHER, LOWER):
            if word not in expected and any(finding.word == word for finding in findings):
                clauses.append(f"{noun} was {word} {_where(results, findings, word)}")
    return clauses


def _where(results: Results, findings: Sequence[_Finding], word: str) -> str:
    """Returns a phrase for a benchmark's summary that says in which configurations the comparison came out as
    `word`, such as "faster", and by what ratios.

    A few configurations are named. Of more, it gives the number and the range of the ratios.
    """
    chosen = [finding for finding in findings if finding.word == word]

    def of(figure: str) -> str:
        """Returns the words that name a benchmark metric after its ratio, as in "1.20x the throughput".

        Returns "" if the sentence says "higher" or "lower", because it has then named the metric already.
        """
        return "" if word in (HIGHER, LOWER) else f" the {_NOUNS[figure]}"

    if len(chosen) > MOST_NAMED:
        by_figure: dict[str, list[float]] = {}
        for finding in chosen:
            by_figure.setdefault(finding.figure, []).append(finding.ratio)
        spans = ", ".join(_span(values) + of(figure) for figure, values in by_figure.items())
        count = "all" if len(chosen) == len(findings) else f"{len(chosen)} of"
        return f"in {count} {len(findings)} measurements ({spans})"
    named, previous = [], ""
    for finding in chosen:
        noun = "" if finding.figure == previous else of(finding.figure)
        named.append(f"{_short_name(results, finding.cell)} ({finding.ratio:.2f}x{noun})")
        previous = finding.figure
    return f"for {_listed(named)}"


def _alone(results: Results) -> list[str]:
    """Returns the summary sentence of a benchmark with a single target, or an empty list.

    It gives the highest throughput of each load, or else the durations of the one-time operations. Rates that
    the user gave have sentences of their own.
    """
    (target,) = results.targets
    fastest: dict[Cell, Cell] = {}
    closed_loops = [cell for cell in results.compared if cell.callers]
    for cell in sorted(closed_loops, key=lambda cell: results.shown(cell, target, "rate") or 0):
        fastest[cell.series] = cell
    cells = [cell for cell in closed_loops if cell in fastest.values()]
    if results.was_busy:
        verb, figure, unit = "used", "cpu", "us of CPU a request"
    elif cells:
        verb, figure, unit = "served", "rate", "a second"
    else:
        verb, figure, unit = "took", "seconds", "s"
        cells = [cell for cell in results.compared if cell.once]
    values = {cell: value for cell in cells if (value := results.shown(cell, target, figure)) is not None}
    if not values:
        return []
    if len(values) > MOST_NAMED:
        least, most = (in_digits(figure, pick(values.values())) for pick in (min, max))
        return [f"{for_people(target)} {verb} {least} to {most} {unit}, depending on the load"]
    named: list[str] = []
    for cell, value in values.items():
        amount = in_digits(figure, value) if named else f"{in_digits(figure, value)} {unit}"
        named.append(f"{amount} for {_short_name(results, cell)}")
    return [f"{for_people(target)} {verb} {_listed(named, ', and ')}"]


def _short_name(results: Results, cell: Cell) -> str:
    """Returns the name of a benchmark configuration (`cell`) for use in a sentence, without the settings that
    all configurations have in common.
    """
    name = replace(cell, callers=0).words(results.varied)
    if cell.callers and len({other.callers for other in results.compared} - {0}) > 1:
        name += f" with {cell.callers:,} in flight"
    if len({other.nodes for other in results.compared}) > 1:
        name += f" on {members(cell.nodes)}"
    return name


def _span(values: Sequence[float]) -> str:
    return " to ".join(dict.fromkeys(f"{value:.2f}x" for value in (min(values), max(values))))


def _listed(parts: Sequence[str], before_last: str = " and ") -> str:
    return before_last.join(filter(None, (", ".join(parts[:-1]), parts[-1])))
