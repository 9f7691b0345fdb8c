#!/usr/bin/env python3
"""Measures what a request costs the node and etcd as one thing grows, for docs/evidence/speed.md.

python scripts/draw_growth.py [NAME ...]

All pictures take nine minutes on two cores that do nothing else.
"""

from __future__ import annotations

import asyncio
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.bench.compare import Comparison
from gauntlet.harness.bench.page import growth
from gauntlet.harness.bench.plan import NONE, BenchPlan
from gauntlet.harness.bench.text import as_text
from gauntlet.harness.report.chart import draw

ASSETS = Path(__file__).resolve().parents[1] / "docs" / "assets"
USUAL = BenchPlan(
    targets=("reference", "etcd:3.7.4"), in_flight=(100,), rates=NONE, keys=(1000,), rounds=2, seconds=1
)
PICTURES = {
    "keys": [replace(USUAL, keys=(1000, 10_000, 100_000, 1_000_000), seconds=3)],
    "values": [replace(USUAL, value_size=(16, 256, 4096, 65_536))],
    "members": [replace(USUAL, nodes=(1, 3, 5, 7))],
    "streams": [
        replace(USUAL, loads=("watch",), in_flight=(10,), watchers=(1, 10, 100, 1000, 10_000)),
        replace(USUAL, loads=("lease",), leases=(100, 1000, 10_000, 30_000)),
    ],
}


def main(names: list[str]) -> None:
    if unknown := set(names) - PICTURES.keys():
        sys.exit(f"no such picture: {', '.join(unknown)}; there are {', '.join(PICTURES)}")
    for name in names or PICTURES:
        panels = []
        for plan in PICTURES[name]:
            with TemporaryDirectory() as directory:
                results = asyncio.run(
                    Comparison(plan, Path(directory), partial(print, file=sys.stderr)).run()
                )
            if failures := results.about["failures"]:
                sys.exit(failures[0])
            print(as_text(results, None), flush=True)
            panels += growth(results)
        (ASSETS / f"growth-{name}.svg").write_text(draw(panels, alone=True), encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
