"""Creates the load generator's jobs for a benchmark's background loads, and calculates their durations."""

from __future__ import annotations

from dataclasses import replace

from gauntlet.harness.bench.background_loads_option import Companion
from gauntlet.harness.bench.generator_job import Job
from gauntlet.harness.bench.load_generator_pool import Load
from gauntlet.harness.bench.setting_combinations import MOST_UNITS, units_of


def job_beside(companion: Companion, job: Job, connections: int) -> Job:
    """Returns the load generator's job for a background load, derived from the measured load's `job`. It uses
    at most `connections` connections.
    """
    most = max(1, MOST_UNITS // units_of(companion.load, job.sizes))
    callers = companion.callers or min(job.callers, most)
    return replace(
        job,
        load=companion.load,
        callers=callers,
        connections=min(connections, callers),
        rate=0.0 if companion.callers else job.rate,
        limit=companion.limit,
    )


def duration_of(companion: Companion, load: Load) -> float | None:
    """Returns the duration of a background load, in seconds: the total time if it has a fixed number of
    operations, and otherwise the median latency.

    Returns None if the load has no callers of its own, or completed nothing.
    """
    if not (companion.callers and load.rate):
        return None
    if companion.limit:
        return companion.limit / load.rate
    return load.latencies.get_value_at_percentile(50) / 1e6
