"""The jobs and durations of the loads that run beside the measured one."""

from __future__ import annotations

from dataclasses import replace

from gauntlet.harness.bench.beside_option import Companion
from gauntlet.harness.bench.cells import MOST_UNITS, units_of
from gauntlet.harness.bench.generator_job import Job
from gauntlet.harness.bench.generators import Load


def job_beside(companion: Companion, job: Job, connections: int) -> Job:
    """Returns the companion's job beside that of the measured load, on at most so many connections."""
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
    """Returns the figure `seconds` of a load that has callers of its own: how long its operations take
    together if they are limited, or else how long one of them usually takes."""
    if not (companion.callers and load.rate):
        return None
    if companion.limit:
        return companion.limit / load.rate
    return load.latencies.get_value_at_percentile(50) / 1e6
