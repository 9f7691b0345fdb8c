"""Checks `gauntlet bench` on targets whose true difference is known (altered_node.py).

    python benchmarks/calibration.py --nodes 1 3 --in-flight 1

Each altered node is compared with the plain one under puts, by the default method and in long turns, which
alternate every two rounds. A figure is right if its interval by the default method contains the known value,
or overlaps the interval of the long turns. The exit code is 1 if one is wrong. It needs an idle machine, and
about a minute and a half for each alteration and cell.
"""

from __future__ import annotations

import argparse
import asyncio
import shlex
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import altered_node
from gauntlet.harness.bench.confidence_intervals import ERROR_RATE, Spread, paired
from gauntlet.harness.bench.plan import AUTO, LONG, NONE, BenchPlan
from gauntlet.harness.bench.results import Results
from gauntlet.harness.bench.run_rounds import Comparison
from gauntlet.harness.bench.setting_combinations import Cell, members

LEAST_STALL_MS = 480
AFFECTED = {
    "more-cpu": ("rate", "p50", "cpu"),
    "slower-sync": ("rate", "p50", "cpu"),
    "stalls": ("rate", "max"),
    "deferred-briefly": ("rate", "cpu"),
    "deferred-long": ("rate", "cpu"),
    "timer": ("rate", "max", "cpu"),
    "more-memory": ("rate", "memory"),
    "reacts-to-suspension": ("rate", "cpu"),
}


def target_with(alteration: str, folder: Path) -> str:
    program = folder / alteration
    command = shlex.join([sys.executable, altered_node.__file__, alteration])
    program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    program.chmod(0o755)
    return f"etcd:{program}"


def measure(plan: BenchPlan, rounds: int, folder: Path) -> dict[str, Results]:
    """Returns the results of each method. Their `about` lists the turns that each pair of rounds had."""
    found = {turns: Results({"had": []}, tuple(plan.names), []) for turns in (AUTO, LONG)}
    for first in range(0, rounds, plan.rounds):
        for turns, so_far in found.items():
            results = asyncio.run(Comparison(replace(plan, turns=turns), folder, lambda _line: None).run())
            if results.about["failures"]:
                sys.exit(results.about["failures"][0])
            samples = [replace(sample, round=first + sample.round) for sample in results.samples]
            had = [*so_far.about["had"], LONG if results.about["long_turns"] else results.about["turns"]]
            found[turns] = Results({"had": had}, results.targets, [*so_far.samples, *samples])
    return found


def known_ratio(alteration: str, figure: str, results: Results, cell: Cell) -> float | None:
    """Returns the ratio that follows from the alteration and the plain node's figures, where one does."""
    plain = median(results.values(cell, results.targets[0], figure))
    if alteration in ("more-cpu", "deferred-briefly", "deferred-long") and figure == "cpu":
        return 1 + cell.nodes * altered_node.MORE_CPU * 1e6 / plain
    if alteration == "timer" and figure == "rate" and cell.nodes == 1:
        return 1 - altered_node.TIMER_WORK / altered_node.TIMER_PERIOD
    if alteration == "more-memory" and figure == "memory":
        return 1 + cell.nodes * altered_node.MORE_MEMORY / 1e6 / plain
    return 1.0 if alteration in ("more-memory", "reacts-to-suspension") else None


def rows(alteration: str, found: dict[str, Results]) -> Iterator[tuple[str, bool]]:
    """Yields a row of the table for each affected figure, and whether the figure is right."""
    default, long = found[AUTO], found[LONG]
    target, turns = default.targets[1], ", ".join(sorted(set(default.about["had"])))

    def interval(results: Results, cell: Cell, figure: str) -> Spread:
        return paired(results.ratios(cell, target, figure), ERROR_RATE)

    for cell in default.cells:
        begin = f"| {alteration} | {members(cell.nodes)}, {cell.callers} in flight | {turns}"
        for figure in AFFECTED[alteration]:
            ours, theirs = interval(default, cell, figure), interval(long, cell, figure)
            known = known_ratio(alteration, figure, default, cell)
            is_right = ours.low <= theirs.high and theirs.low <= ours.high
            is_right |= known is not None and ours.low <= known <= ours.high
            yield (
                f"{begin} | {figure} | {ours} | {theirs} | {'' if known is None else f'{known:.2f}'}",
                is_right,
            )
        if alteration == "stalls":
            ours_ms, theirs_ms = (min(one.values(cell, target, "max")) for one in (default, long))
            known_ms = altered_node.STALL * 1000
            row = f"{begin} | the least max, ms | {ours_ms:.0f} | {theirs_ms:.0f} | {known_ms:.0f}"
            yield row, ours_ms >= LEAST_STALL_MS


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--alterations", nargs="+", choices=AFFECTED, default=list(AFFECTED))
    parser.add_argument("--nodes", nargs="+", type=int, default=[1, 3])
    parser.add_argument("--in-flight", nargs="+", type=int, default=[1])
    parser.add_argument("--rounds", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=BenchPlan().seconds)
    options = parser.parse_args()
    print("| alteration | cell | turns | figure | default method | long turns | known | |")
    print("|---|---|---|---|---:|---:|---:|---|")
    is_all_right = True
    with TemporaryDirectory(prefix="gauntlet-calibration-", dir=".") as name:
        folder = Path(name).resolve()
        for alteration in options.alterations:
            for nodes in options.nodes:
                plan = BenchPlan(
                    targets=(target_with("none", folder), target_with(alteration, folder)),
                    loads=("put",),
                    nodes=(nodes,),
                    in_flight=tuple(options.in_flight),
                    rates=NONE,
                    keys=(100,),
                    rounds=2,
                    seconds=options.seconds,
                )
                for row, is_right in rows(alteration, measure(plan, options.rounds, folder)):
                    print(f"{row} | {'right' if is_right else '**wrong**'} |", flush=True)
                    is_all_right &= is_right
    return 0 if is_all_right else 1


if __name__ == "__main__":
    sys.exit(main())
