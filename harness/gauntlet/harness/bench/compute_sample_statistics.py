"""Computes a benchmark sample's figures from the reports of the load generators and the resource meter.

results.py defines the figures.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final

from gauntlet.harness.bench.histogram import LONGEST_US, Histogram
from gauntlet.harness.bench.load_generator_pool import Load
from gauntlet.harness.bench.request_loops import SLOT
from gauntlet.harness.bench.resource_meter import Cost
from gauntlet.harness.bench.results import NEVER_MS, PERCENTILES, Kind, Timeline

TIMELINE_POINTS: Final = 150


def load_figures(load: Load, units: int) -> dict[str, float]:
    """Returns the figures measured by the clients: latencies, rate, errors and the clients' own CPU use.

    One operation counts as `units` units in the rate, such as watch events.
    """
    return latency_figures(load.latencies) | {
        "rate": load.rate * units,
        "client": load.cpu / max(load.operations * units, 1) * 1e6,
        "busy": load.busy * 100,
        "errors": float(load.errors.total()),
    }


def kinds_of(load: Load, units: int, name: str = "") -> dict[str, Kind]:
    """Returns the measurements of each kind of request in the load, if it has several kinds.

    `name` is given for a background load, which as a whole is reported as one more kind.
    """
    kinds = {}
    if name:
        figures = latency_figures(load.latencies) | {"rate": load.rate * units, "errors": load.errors.total()}
        kinds[name] = Kind(figures, load.latencies.encode())
    if len(load.kinds) > 1:
        served = {kind: latencies.count_below(LONGEST_US) for kind, latencies in load.kinds.items()}
        for kind, latencies in load.kinds.items():
            rate = load.rate * served[kind] / max(sum(served.values()), 1)
            figures = latency_figures(latencies) | {"rate": rate}
            kinds[f"{name}.{kind}" if name else kind] = Kind(figures, latencies.encode())
    return kinds


def latency_figures(latencies: Histogram) -> dict[str, float]:
    if not latencies.get_total_count():
        return {}
    return {
        name: min(latencies.get_value_at_percentile(percentile) / 1000, NEVER_MS)
        for name, percentile in PERCENTILES.items()
    }


def cost_figures(before: Cost, after: Cost, deferred: float, requests: int) -> dict[str, float]:
    """Returns the members' peak memory, and their CPU time, written bytes and syncs per request.

    `deferred` is the part of their CPU time, in seconds, that they used after the load had ended.
    """
    figures = {}
    if before.cpu is not None and after.cpu is not None:
        figures["cpu"] = (after.cpu - before.cpu) / requests * 1e6
    if deferred > 0:
        figures["deferred"] = deferred / requests * 1e6
    if after.memory is not None:
        figures["memory"] = after.memory / 1e6
    if before.written is not None and after.written is not None:
        figures["written"] = (after.written - before.written) / requests
    if before.syncs is not None and after.syncs is not None:
        figures["syncs"] = (after.syncs - before.syncs) / requests
    return figures


def timeline_of(slowest: Mapping[int, float]) -> Timeline:
    """Reduces the longest latency of each time slot to about TIMELINE_POINTS points at most, keeping
    peaks.
    """
    if not slowest:
        return ()
    width = math.ceil((max(slowest) - min(slowest) + 1) / TIMELINE_POINTS)
    merged: dict[int, float] = {}
    for slot, latency in slowest.items():
        first = slot // width * width
        merged[first] = max(latency, merged.get(first, 0.0))
    return tuple(
        (round(slot * SLOT, 3), round(latency * 1000, 3)) for slot, latency in sorted(merged.items())
    )
