"""Converts the benchmark's result tables to JSON for other programs. `Results.save` writes the individual
rounds.
"""

from __future__ import annotations

from typing import Any

from gauntlet.harness.bench.conclusion import MARGIN, SAME, costs, ratios
from gauntlet.harness.bench.confidence_intervals import ERROR_RATE
from gauntlet.harness.bench.requested_rate_check import given_rates
from gauntlet.harness.bench.results import FIGURES, Results
from gauntlet.harness.bench.summary_sentences import conclusions
from gauntlet.harness.bench.tables import warnings
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT


def _comparisons(results: Results) -> list[dict[str, Any]]:
    return [
        {
            "target": target,
            "cell": ratio.cell.to_json(),
            "name": ratio.name,
            "speed": ratio.speed.to_json(),
            "rounds": ratio.rounds,
            "conclusion": "same" if ratio.word == SAME else ratio.word,
            "figures": {
                cost.figure: {
                    "ratio": cost.ratio.to_json(),
                    "conclusion": "same" if cost.word == SAME else cost.word,
                }
                for cost in costs(results, ratio.cell, target)
            },
        }
        for target, its in ratios(results).items()
        for ratio in its
    ]


def _measurements(results: Results) -> list[dict[str, Any]]:
    return [
        {
            "target": target,
            "cell": cell.to_json(),
            "rounds": len(samples),
            "figures": {
                name: value for name in FIGURES if (value := results.shown(cell, target, name)) is not None
            },
        }
        for cell in results.cells
        for target in results.targets
        if (samples := results.of(cell, target))
    ]


def as_json(results: Results) -> dict[str, Any]:
    return OUTPUT_FORMAT.stamped(
        {
            "targets": list(results.targets),
            "conclusions": conclusions(results),
            "warnings": warnings(results),
            "confidence": 1 - ERROR_RATE,
            "margin": MARGIN,
            "comparisons": _comparisons(results),
            "measurements": _measurements(results),
            "by_kind": {
                "comparisons": _comparisons(results.by_kind),
                "measurements": _measurements(results.by_kind),
            },
            "given_rates": [rate.to_json() for rate in given_rates(results)],
            "about": dict(results.about),
        }
    )
