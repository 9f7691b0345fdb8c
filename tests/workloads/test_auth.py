"""Auth in simulated time."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import read_lines
from gauntlet.workloads.auth import USERS, Auth
from gauntlet.workloads.workload import Swarm
from porcupine.search import Verdict


@pytest.mark.integration
def test_members_that_began_again_are_compared(tmp_path: Path) -> None:
    """They know no token of before."""
    plan = replace(SIMULATED, workload="auth", faults="peer,process", duration=8.0, seed=6004)
    attempt(plan, tmp_path / "run")
    checks = json.loads((tmp_path / "run" / "results.json").read_text())["checks"]
    (hashes,) = (each["summary"] for each in checks if each["name"] == "hashes")
    assert hashes.startswith("all members are equal")


def test_users_are_made_although_an_answer_is_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    administer, losses = Auth.administer, [RpcError(Code.UNAVAILABLE, "gone")]

    async def unanswered_once(workload: Auth, call: str, request: object) -> None:
        await administer(workload, call, request)
        if losses:
            raise losses.pop()

    monkeypatch.setattr(Auth, "administer", unanswered_once)
    plan = replace(SIMULATED, workload="auth", faults="none", nodes=1, duration=3.0, seed=1)
    attempt(plan, tmp_path / "run")
    assert any(each.get("user") in USERS for each in read_lines(tmp_path / "run" / "history.jsonl"))


@pytest.mark.parametrize(
    "size",
    [
        pytest.param({"nodes": 1, "clients": 2, "duration": 5.0, "rate": 100.0}, id="one member"),
        pytest.param({"duration": 20.0}, id="three members", marks=pytest.mark.nightly),
    ],
)
def test_clients_go_on_while_authentication_is_switched_off_and_on(
    size: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until a run has switched: a seed decides that. At its own weight the step comes in few short runs."""
    monkeypatch.setattr(Auth.switch_off_and_on, "weight", 2.0)
    switching = (seed for seed in range(1, 30) if Swarm(seed).share("switch authentication", (0.0, 0.0, 1.0)))
    for seed in switching:
        plan = replace(SIMULATED, workload="auth", faults="none", seed=seed, **size)
        assert attempt(plan, tmp_path / str(seed)).verdict is Verdict.VALID
        lines = [each for each in read_lines(tmp_path / str(seed) / "history.jsonl") if "outcome" in each]
        on = [
            each["return_ns"] for each in lines if (each["rpc"], each["outcome"]) == ("Auth/AuthEnable", "ok")
        ]
        later = [each for each in lines if len(on) > 1 and each["call_ns"] > on[1]]
        if any(each["outcome"] == "ok" and each.get("user") in USERS for each in later):
            return
    pytest.fail("no user was answered after authentication had been off")
