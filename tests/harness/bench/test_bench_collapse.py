"""The node beside upstream's etcd in one short run: no cell may fall under half of its recorded speed.

The yardstick is Debian's etcd 3.4, which CI has without a build. When the node has become faster, copy the
speeds that the test prints into RECORDED.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import psutil
import pytest
from gauntlet.harness.bench.plan import NONE, BenchPlan
from gauntlet.harness.bench.run_rounds import Comparison
from gauntlet.harness.bench.terminal import as_text
from support.tiers import tries
from support.v2_servers import witness

pytestmark = pytest.mark.integration  # tox runs it first, with nothing beside it

BUSY = 50  # percent of all cores; then a speed says how soon the scheduler wakes a process
RECORDED = {  # by members, load and callers; one caller's rate is the inverse of its latency
    (1, "put", 1): 0.7,
    (1, "put", 100): 1.0,
    (1, "range", 1): 2.2,
    (1, "range", 100): 3.1,
    (1, "kubernetes", 1): 0.7,
    (1, "kubernetes", 100): 0.9,
    (1, "watch", 1): 0.7,
    (1, "watch", 100): 0.9,
    (1, "lease", 1): 1.3,
    (1, "lease", 100): 1.4,
    (3, "put", 1): 0.8,
    (3, "put", 100): 1.4,
}


def slow_cells(nodes: int, loads: set[str], folder: Path) -> dict[tuple[str, int], float]:
    """Measures one round. Returns the speeds that are under half of the recorded, by load and callers."""
    plan = BenchPlan(
        targets=(f"etcd:{witness()[0]}", "reference"),
        loads=tuple(sorted(loads)),
        nodes=(nodes,),
        in_flight=(1, 100),
        rates=NONE,
        keys=(100,),
        watchers=(10,),
        leases=(100,),
        rounds=1,
        seconds=0.25,
    )
    results = asyncio.run(Comparison(plan, folder, lambda _: None).run())
    print(as_text(results, None))
    assert not results.about["failures"]
    assert len(results.cells) == 2 * len(loads)
    slow = {}
    for cell in results.cells:
        speeds = results.ratios(cell, "reference", "rate")
        assert speeds, f"{cell.words()}: nothing was answered"
        if max(speeds) < RECORDED[nodes, cell.load, cell.callers] / 2:
            slow[cell.load, cell.callers] = max(speeds)
    return slow


@pytest.mark.parametrize("nodes", [1, 3])
def test_nothing_has_collapsed(nodes: int, tmp_path_factory: pytest.TempPathFactory) -> None:
    """A collapse shows in all three rounds, and a hiccup of the machine in one."""
    doubtful = {(load, callers) for members, load, callers in RECORDED if members == nodes}
    for _ in tries(3):
        slow = slow_cells(nodes, {load for load, _ in doubtful}, tmp_path_factory.mktemp("round"))
        doubtful &= slow.keys()
        if not doubtful:
            return
    if (busy := psutil.cpu_percent(interval=1.0)) > BUSY:
        pytest.skip(f"{doubtful} is slow, but other programs keep the cores {busy:.0f} % busy")
    pytest.fail(f"{doubtful} is slow in every round; the last had these shares of etcd's speed: {slow}")
