"""What a run makes of workloads that get in its way, or do nothing."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.run import RunResult
from gauntlet.harness.testing import Settings, run_once
from gauntlet.simulation.target import SimulatedMember
from gauntlet.workloads.client import Client
from gauntlet.workloads.register import Register
from gauntlet.workloads.workload import Workload, step
from porcupine.search import Verdict

NOWHERE = "http://127.0.0.1:1"


class Refused(Workload):
    @step(1)
    async def put(self) -> None:
        await self.etcd.put(self.a_key(), lease=4711)


class Administered(Register):
    """Lends a client to the test."""

    etcd_of_m2: Client

    async def begin(self) -> None:
        await super().begin()
        Administered.etcd_of_m2 = self.place.connect("m2")


def run(kind: type[Workload], path: Path, **changes: Any) -> RunResult:
    plan = SIMULATED.changed({"workload": kind, "faults": "none", **changes})
    return run_once(Settings(plan), path)


def test_a_workload_of_which_nothing_succeeds_proves_nothing(tmp_path: Path) -> None:
    result = run(Refused, tmp_path, nodes=1, duration=2)
    assert result.verdict is Verdict.UNKNOWN
    assert "no call of the workload" in result.results["undecided"]["reason"]


def test_a_check_that_saw_nothing_asks_for_another_workload(tmp_path: Path) -> None:
    undecided = run(Register, tmp_path, nodes=1, duration=2, checks=["queue"]).results["undecided"]
    assert undecided["advice"][0] == "a workload whose calls it checks"


def test_a_newcomer_that_is_turned_away_starts_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Just before it first starts, somebody adds a learner, with one URL twice."""
    join, lists = SimulatedMember.join, []

    async def overtaken(member: SimulatedMember, cluster: str) -> None:
        lists.append(cluster)
        if len(lists) == 1:
            learner = pb.MemberAddRequest(peerURLs=[NOWHERE, NOWHERE], isLearner=True)
            await Administered.etcd_of_m2.call("Cluster/MemberAdd", learner)
            await asyncio.sleep(0.5)  # until all know
        await join(member, cluster)

    monkeypatch.setattr(SimulatedMember, "join", overtaken)
    phases = tmp_path / "plan.toml"
    phases.write_text('[[phase]]\n[[phase.fault]]\nname = "lost-disk"\nmembers = ["m1"]\n')
    flags = ["--strict-reconfig-check=false"]
    run(Administered, tmp_path / "run", phases=str(phases), flags=flags, duration=2, rate=10).check()
    assert [each.count(NOWHERE) for each in lists] == [0, 1]
