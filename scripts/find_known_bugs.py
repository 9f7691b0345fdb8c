"""Prints which known bugs a workload finds in a release, without faults.

    python scripts/find_known_bugs.py                       all rows
    python scripts/find_known_bugs.py 3.5.0:lease 3.7.4:api

Each pair gets five hunts with different first seeds. A hunt is run after run, as `gauntlet hunt --strict
--faults none` draws them, until their loads add up to --seconds. What is no known bug goes to stderr.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import sys
from collections import defaultdict
from collections.abc import Iterator
from itertools import count
from pathlib import Path

from gauntlet.harness.hunt.draw import drawn, settable
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan

PAIRS = (
    *("3.7.4:api", "3.7.4:lease", "3.6.17:api", "3.5.16:watch"),
    *(f"3.5.0:{workload}" for workload in ("api", "auth", "watch", "lease", "membership")),
)
FIRST_SEEDS = (1000, 2000, 3000, 4000, 5000)


def say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def plans(pair: str, first: int) -> Iterator[Plan]:
    release, _, workload = pair.partition(":")
    target = f"etcd:{release}"
    settings = settable(target, say)
    given = {"workload": workload, "faults": "none", "strict": True}
    return (drawn(seed, target, given, settings) for seed in count(first))


async def hunt(workers: Workers, pair: str, first: int, seconds: float, out: Path) -> dict[str, float]:
    """Known bug -> seconds of load up to the end of the first run that showed it."""
    findings, found, load = Findings(), {}, 0.0
    for plan in plans(pair, first):
        outcome = await workers.run(plan, out / f"{pair}-{plan.seed}")
        load += plan.duration
        for finding in findings.add(outcome):
            say(f"{pair}, seed {plan.seed}: {finding.symptom}")
            if finding.symptom.known:
                found[finding.symptom.label] = load
        if outcome.failed:
            say(f"{pair}, {outcome}")
        if load >= seconds:
            break
    return found


async def table(pairs: list[str], seconds: float, out: Path) -> None:
    print("| bug | release | workload | in 5 hunts | seconds of load: least, median |\n|---|---|---|---|---|")
    async with Workers(len(FIRST_SEEDS)) as workers:
        for pair in pairs:
            times = defaultdict(list)
            for found in await asyncio.gather(*(hunt(workers, pair, n, seconds, out) for n in FIRST_SEEDS)):
                for bug, load in found.items():
                    times[bug].append(load)
            release, _, workload = pair.partition(":")
            for bug, loads in sorted(times.items()):
                after = f"{min(loads):.0f}, {statistics.median(loads):.0f}"
                print(f"| {bug} | {release} | `{workload}` | {len(loads)} | {after} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("pairs", nargs="*", default=PAIRS, metavar="RELEASE:WORKLOAD")
    parser.add_argument("--seconds", type=float, default=60.0, help="of load in one hunt (60)")
    parser.add_argument("--out", type=Path, default=Path("gauntlet-runs"), help="for runs that show anything")
    asked = parser.parse_args()
    asyncio.run(table(asked.pairs, asked.seconds, asked.out))


if __name__ == "__main__":
    main()
