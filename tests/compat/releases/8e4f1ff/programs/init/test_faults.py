"""Run with `pytest chaos`. The store is named in pyproject.toml; reports go to chaos/runs.

`gauntlet workloads` and `gauntlet faults` list what the mark can name.
"""

import pytest


@pytest.mark.gauntlet(workload="register", faults="isolate,client-latency", duration=10, clients=6, rate=100)
def test_registers_stay_linearizable(gauntlet_run):
    gauntlet_run.check()


# Needs strace. Skipped, with the reason, on targets whose disks Gauntlet cannot reach.
@pytest.mark.gauntlet(workload="register", faults="power", duration=15, clients=6, rate=100)
def test_writes_survive_power_loss(gauntlet_shared_run):
    gauntlet_shared_run.check()
