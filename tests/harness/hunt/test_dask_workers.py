"""Runs of a hunt on a dask cluster, which here is one worker of this machine behind a real scheduler."""

from __future__ import annotations

import asyncio
import stat
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import dask
import pytest
from distributed import KilledWorker, LocalCluster
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.dask_workers import Machines, run_on_worker
from gauntlet.harness.hunt.send_user_modules import pack
from gauntlet.harness.hunt.workers import WorkersLost
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from support.tiers import retried

MUTANTS = Path(__file__).resolve().parents[2] / "mutants"


@pytest.mark.integration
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
                if seconds > 3:
                    retried(f"for {seconds} s")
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


@pytest.mark.integration
@pytest.mark.filterwarnings("default")
@pytest.mark.parametrize("lost", ["workers", "scheduler"])
def test_an_error_costs_a_run_and_a_lost_cluster_ends_the_hunt(lost, monkeypatch):
    monkeypatch.setattr("gauntlet.harness.hunt.dask_workers.ABSENT_SECONDS", 1.0)
    monkeypatch.setattr("gauntlet.harness.hunt.dask_workers.CONNECT_SECONDS", 5)

    async def main():
        options = {"n_workers": 0, "host": "127.0.0.1", "dashboard_address": "127.0.0.1:0"}
        async with (
            LocalCluster(asynchronous=True, **options) as cluster,
            Machines(cluster.scheduler_address) as machines,
        ):
            for error in (KilledWorker("run", Mock(), 3), ImportError()):
                with monkeypatch.context() as patch:
                    patch.setattr(machines._client, "submit", Mock(side_effect=error))
                    assert "dask worker" in (await machines.run(Plan())).failed
            waiting = asyncio.create_task(machines.run(Plan()))
            if lost == "scheduler":
                await cluster.scheduler.close()
            with pytest.raises(WorkersLost):
                await asyncio.wait_for(waiting, 60)

    with dask.config.set({"distributed.comm.timeouts.connect": "3s"}):  # a closed scheduler is dialled again
        asyncio.run(main())


@pytest.mark.integration
def test_the_machines_close_although_a_cancellation_is_swallowed(monkeypatch) -> None:
    """On Python 3.11 that happens when the scheduler responds just as the hunt ends."""
    asked = asyncio.Event()

    async def swallowing(request, _seconds):
        request.close()
        if not asked.is_set():
            asked.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
        return {"worker": 1}

    async def open_and_close() -> None:
        async with asyncio.timeout(20), Machines("tcp://127.0.0.1:1", size=1):
            await asked.wait()

    client = AsyncMock(run=AsyncMock(return_value={}))
    monkeypatch.setattr("gauntlet.harness.hunt.dask_workers.Client", AsyncMock(return_value=client))
    monkeypatch.setattr(asyncio, "wait_for", swallowing)
    asyncio.run(open_and_close())
    client.close.assert_awaited_once()


def test_the_machines_that_lack_gauntlet_are_named(monkeypatch) -> None:
    absent = ModuleNotFoundError("No module named 'gauntlet'")
    workers = {"tcp://a:1": run_on_worker, "tcp://b:1": AttributeError(), "tcp://c:1": ImportError("no grpc")}
    client = AsyncMock(run=AsyncMock(return_value=workers), run_on_scheduler=AsyncMock(side_effect=absent))
    monkeypatch.setattr("gauntlet.harness.hunt.dask_workers.Client", AsyncMock(return_value=client))
    with pytest.raises(HarnessError) as raised:
        asyncio.run(Machines("tcp://s:1").__aenter__())
    assert str(raised.value) == (
        "the dask scheduler at tcp://s:1 lacks Gauntlet; the dask worker tcp://b:1 has an older Gauntlet;"
        " the dask worker tcp://c:1 cannot import Gauntlet: no grpc"
    )
    client.close.assert_awaited_once()


@pytest.fixture
def failure_on_a_worker(monkeypatch):
    monkeypatch.setattr("gauntlet.harness.hunt.dask_workers.get_worker", lambda: Mock(address="tcp://a:1"))
    return lambda plan, modules=b"", **files: run_on_worker(plan.to_json(), modules, files)[0]["failed"]


def test_a_worker_names_the_file_that_it_lacks(failure_on_a_worker, tmp_path) -> None:
    failed = failure_on_a_worker(Plan(), **{"--credentials": f"{tmp_path}/login.toml"})
    assert failed.startswith(
        f"the dask worker tcp://a:1 lacks the file {tmp_path}/login.toml of --credentials"
    )


def test_a_worker_is_named_when_its_run_does_not_end(failure_on_a_worker, monkeypatch) -> None:
    monkeypatch.setattr(
        "gauntlet.harness.hunt.dask_workers.run", Mock(side_effect=subprocess.TimeoutExpired("", 1))
    )
    assert failure_on_a_worker(Plan()) == "a run on the dask worker tcp://a:1 did not end in time"


@pytest.mark.integration
def test_a_worker_gets_own_modules_and_names_what_they_lack(
    failure_on_a_worker, tmp_path, monkeypatch
) -> None:
    (tmp_path / "own_fault.py").write_text("import own_library")
    (tmp_path / "own_library.py").write_text("import third_party")
    with monkeypatch.context() as patch:
        patch.chdir(tmp_path)
        modules = pack(["own_fault"])
    failed = failure_on_a_worker(Plan("simulated", faults="own_fault:Mine"), modules)
    assert failed.startswith("the dask worker tcp://a:1 lacks the module third_party: ")
