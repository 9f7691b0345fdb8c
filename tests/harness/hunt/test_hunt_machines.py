"""Runs of a hunt on a dask cluster, which here is one worker of this machine behind a real scheduler."""

from __future__ import annotations

import asyncio
import stat
import sys
from pathlib import Path

import pytest
from distributed import LocalCluster
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.machines import Machines
from gauntlet.harness.plan import Plan
from gauntlet.harness.rundir import RunDirectory

MUTANTS = Path(__file__).resolve().parents[2] / "mutants"


@pytest.mark.chaos
@pytest.mark.filterwarnings("default")  # of what dask itself does
def test_what_another_machine_finds_comes_back_with_its_files(tmp_path: Path) -> None:
    program = tmp_path / "etcd"
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{MUTANTS}/one_rule.py" write_lost "$@"\n')
    program.chmod(program.stat().st_mode | stat.S_IXUSR)
    plan = Plan(
        f"etcd:{program}",
        nodes=1,
        workload="kv",
        faults="none",
        seed=1,
        rate=200.0,
        clients=3,
        toxiproxy="embedded",
    )

    async def run(address: str) -> Outcome:
        async with Machines(address) as machines:
            assert machines.size == 1
            for seconds in (3, 6, 12, 24):  # a busy machine may not get to a put that is lost
                outcome = await machines.run(plan.changed({"duration": seconds}), tmp_path / "run")
                if outcome.symptoms:
                    break
            return outcome

    options = {"n_workers": 1, "threads_per_worker": 1, "processes": False, "dashboard_address": None}
    with LocalCluster(protocol="tcp", **options) as cluster:
        outcome = asyncio.run(run(cluster.scheduler_address))
    assert outcome.symptoms, outcome
    assert outcome.directory == tmp_path / "run"
    assert RunDirectory.open(tmp_path / "run").read_results()["verdict"] == "invalid"
