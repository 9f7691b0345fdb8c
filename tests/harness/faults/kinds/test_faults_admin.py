"""Faults of administrators in whole runs, beside other faults and workloads that administer too."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from gauntlet.harness.engine.planning.prepare import prepare, standing_target
from gauntlet.harness.faults import make_plan, parse_faults
from gauntlet.harness.faults.admin_client import SECONDS, NotYet
from gauntlet.harness.faults.kinds.machine import TornFile
from gauntlet.harness.faults.kinds.membership import Newcomer
from gauntlet.harness.faults.kinds.process import until_it_serves
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.run import RunResult
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import MemberDied
from gauntlet.harness.targets.target_from_options import can_replace
from gauntlet.harness.testing import Settings, run_once
from gauntlet.simulation.target import SimulatedMember
from porcupine.search import Verdict
from support import DEADLINE, conclusive_run, wait_until

pytestmark = pytest.mark.integration

QUIET = replace(SIMULATED, workload="register", duration=2.0, clients=3, rate=10.0)


def written(folder: Path, *phases: list[dict[str, Any]]) -> str:
    lines = []
    for phase in phases:
        lines.append("[[phase]]")
        for fault in phase:
            lines += ["[[phase.fault]]", *(f"{name} = {json.dumps(value)}" for name, value in fault.items())]
    (path := folder / "plan.toml").write_text("\n".join(lines))
    return str(path)


def simulate(folder: Path, *phases: list[dict[str, Any]], **changes: Any) -> RunResult:
    return run_once(Settings(replace(QUIET, phases=written(folder, *phases), **changes)), folder)


def answered(result: RunResult, rpc: str) -> list[dict[str, Any]]:
    lines = map(json.loads, result.directory.history_file.read_text().splitlines())
    return [each for each in lines if (each.get("rpc"), each.get("outcome")) == (rpc, "ok")]


def test_one_member_grows_to_five_and_shrinks_when_the_other_faults_are_over(tmp_path: Path) -> None:
    grow = {"name": "grow", "newcomers": 4, "seconds": 0.5}
    wrong_time = {"name": "clock", "members": ["m1"], "start": 3, "seconds": 35}
    result = simulate(tmp_path, [grow, wrong_time], nodes=1, rate=2.0)
    result.check()
    sizes = [len(each["response"]["members"]) for each in answered(result, "Cluster/MemberList")]
    assert (sizes[0], max(sizes), sizes[-1]) == (1, 5, 1)
    assert {each["member"] for each in answered(result, "Maintenance/HashKV")} >= {"m2", "m3", "m4", "m5"}
    clock, _ = result.directory.faults()
    assert answered(result, "Cluster/MemberRemove")[0]["call_ns"] > clock["end_ns"] > 35e9


def test_a_member_is_replaced_when_its_links_are_up_again(tmp_path: Path) -> None:
    """A new member that reaches no other ends at once."""
    lost = {"name": "lost-disk", "members": ["m3"], "seconds": 1}
    result = simulate(tmp_path, [lost, {"name": "isolate", "members": ["m3"], "seconds": 20}], rate=2.0)
    result.check()
    assert answered(result, "Cluster/MemberAdd")[0]["call_ns"] > 20e9


def test_a_newcomer_that_ends_is_no_pass(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    join = SimulatedMember.join

    async def and_end(member: SimulatedMember, cluster: str) -> None:
        await join(member, cluster)
        asyncio.get_running_loop().call_later(0.001, member.simulated.kill)

    monkeypatch.setattr(SimulatedMember, "join", and_end)
    result = simulate(tmp_path, [{"name": "grow"}], rate=2.0)
    assert result.verdict is Verdict.UNKNOWN
    assert "m4 exited after it was added" in result.reasons[0]
    assert len(answered(result, "Cluster/MemberList")[-1]["response"]["members"]) == 3


@pytest.mark.integration
@pytest.mark.parametrize(
    ("nodes", "after", "does", "said"),
    [
        (1, "_join", "pause", "m2 does not serve"),
        (2, "add", "pause", "m3 does not serve"),
        (2, "compare", "kill", "m3 exited"),
        pytest.param(3, "_join", "pause", "m4 does not serve", marks=pytest.mark.nightly),
        pytest.param(3, "add", "pause", "m4 does not serve", marks=pytest.mark.nightly),
        pytest.param(3, "compare", "kill", "m4 exited", marks=pytest.mark.nightly),
    ],
)
def test_a_newcomer_has_to_serve_until_it_is_removed(
    nodes: int, after: str, does: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    step = getattr(Newcomer, after)

    async def and_fail(newcomer: Newcomer, *arguments: object) -> object:
        done = await step(newcomer, *arguments)
        await getattr(newcomer.member, does)()
        return done

    monkeypatch.setattr(Newcomer, after, and_fail)
    result = simulate(tmp_path, [{"name": "grow", "newcomers": 1}], nodes=nodes, rate=2.0)
    assert result.verdict is Verdict.UNKNOWN
    assert said in result.reasons[0]


def test_only_the_first_try_to_remove_a_newcomer_waits_long(tmp_path, monkeypatch):
    tried_at = []

    async def never_removed(newcomer):
        tried_at.append(asyncio.get_running_loop().time())
        raise NotYet("no response")

    monkeypatch.setattr(Newcomer, "_remove", never_removed)
    result = simulate(tmp_path, [{"name": "grow", "newcomers": 1}], nodes=1, rate=2.0)
    assert result.verdict is Verdict.UNKNOWN
    assert "m2 cannot be removed" in result.reasons[0]
    assert SECONDS < tried_at[-1] - tried_at[0] < 2 * SECONDS


def test_a_newcomer_is_compared_although_clients_were_cut_off(tmp_path: Path) -> None:
    cut = {"name": "client-cut", "members": ["m1", "m2"], "start": 6, "seconds": 3}
    result = simulate(tmp_path, [{"name": "grow", "newcomers": 1}, cut], seed=1)
    asked = [(each["member"], each["request"]) for each in answered(result, "Maintenance/HashKV")]
    assert any(member != "m4" and ("m4", request) in asked for member, request in asked)


def test_a_newcomer_does_not_bridge_a_split(tmp_path: Path) -> None:
    split = {"name": "split", "sides": [["m1", "m2"], ["m3", "m4"]], "start": 12, "seconds": 6}
    result = simulate(tmp_path, [{"name": "grow", "newcomers": 1, "seconds": 13}, split], nodes=4, rate=2.0)
    record, _ = result.directory.faults()
    assert record["evidence"]["took_effect"]
    assert {"m1>m5", "m5>m2"} <= {*record["targets"]}


def test_a_store_that_answers_without_a_login_is_invalid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gauntlet.reference.auth.store.AuthStore._check_range", Mock())
    result = simulate(tmp_path, [{"name": "switch-auth"}], nodes=1)
    assert result.verdict is Verdict.INVALID
    assert "answered without a login" in result.describe()


@pytest.mark.parametrize(
    ("fault", "workload", "what"), [("grow", "membership", "members"), ("switch-auth", "auth", "users")]
)
def test_what_the_workload_changes_is_left_to_it(
    fault: str, workload: str, what: str, tmp_path: Path
) -> None:
    result = simulate(tmp_path, [{"name": fault}], workload=workload, nodes=1)
    (refused,) = result.results["faults"]["refused"]
    assert result.verdict == "unknown"
    assert refused["reason"] == f"the workload changes the {what}"


@pytest.mark.parametrize("auth", [False, True])
def test_one_fault_at_a_time_switches_authentication(auth: bool, tmp_path: Path) -> None:
    switch = {"name": "switch-auth", "seconds": 1}
    result = simulate(tmp_path, [switch, switch], [switch], auth=auth, nodes=1)
    result.check()
    assert [each["id"] for each in result.results["faults"]["refused"]] == ["f2"]
    assert result.results["faults"]["took_effect"] == 2
    on, off = (answered(result, f"Auth/Auth{switched}")[-1]["call_ns"] for switched in ("Enable", "Disable"))
    assert (on > off) == auth


def test_no_plan_has_two_faults_change_the_members_at_once() -> None:
    plan = make_plan(parse_faults("grow,lost-disk,torn-file"), ["m1", "m2", "m3"], "1", 200.0)
    assert {len(phase.faults) for phase in plan.phases} == {0, 1}


def test_a_shared_cluster_serves_every_seed(tmp_path: Path) -> None:
    plans = [
        replace(QUIET, target="reference", faults="admin", duration=12, seed=seed) for seed in range(1, 9)
    ]
    standing = standing_target(plans[0], tmp_path)
    runs = [prepare(plan, standing) for plan in plans]
    assert {any(planned.fault.name() == "grow" for planned in run.faults.faults) for run in runs} == {
        True,
        False,
    }
    assert not any(run.unmet for run in runs)
    assert all(can_replace(standing, standing_target(plan, tmp_path)) for plan in plans)


@pytest.mark.integration
def test_clients_with_certificates_log_in_when_authentication_comes_on(tmp_path: Path) -> None:
    """They are not asked for a user: their certificate names one, who has no rights."""
    phases = written(tmp_path, [{"name": "switch-auth", "seconds": 3}])
    plan = Plan(workload="register", phases=phases, duration=3.0, clients=3, rate=100.0, tls=True)
    result = conclusive_run(plan, tmp_path)
    result.check()
    assert result.results["faults"]["took_effect"] == 1
    assert any(each.get("token") for each in answered(result, "KV/Put"))


@pytest.mark.integration
def test_a_single_member_keeps_its_writes_through_torn_files(tmp_path: Path) -> None:
    """It repairs its log, and gets the database back that it refuses."""
    torn = ([{"name": "torn-file", "file": file, "seconds": 0.5}] for file in ("log", "database"))
    plan = Plan(
        workload="register", phases=written(tmp_path, *torn), nodes=1, duration=3.0, clients=3, rate=100.0
    )
    result = conclusive_run(plan, tmp_path)
    result.check()
    log, database = (each["evidence"]["proof"] for each in result.directory.faults())
    assert "bytes of a record" in log
    assert log.endswith("m1 went on")
    assert database.endswith("bytes left; m1 ended")


@pytest.mark.integration
def test_a_crash_counts_although_the_member_is_restarted_at_once(tmp_path):
    async def main():
        async with create_target("reference", TargetOptions(tmp_path, nodes=1, proxied=False)) as target:
            member = target.members["m1"]
            os.kill(member.pid, signal.SIGKILL)
            wait_until(lambda: member.pid is None)  # without a turn of the event loop
            await member.restart()
            with pytest.raises(MemberDied, match="signal 9"):
                target.check()

    asyncio.run(main())


@pytest.mark.integration
def test_a_torn_file_is_no_excuse_for_a_member_that_has_served(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(fault: TornFile) -> bool:
        member = fault.target.members["m1"]
        assert member.pid is not None
        os.kill(member.pid, signal.SIGKILL)
        await until_it_serves(member)
        return True

    pretended = Mock(file=Path("db"))  # so that it starts
    monkeypatch.setattr("gauntlet.harness.targets.local.member.cut_short", lambda *_: pretended)
    monkeypatch.setattr(TornFile, "seconds", (0.5, DEADLINE))
    monkeypatch.setattr(TornFile, "took_effect", crash)
    phases = written(tmp_path, [{"name": "torn-file", "file": "database", "seconds": 0.5}])
    result = run_once(Settings(replace(QUIET, target="reference", phases=phases, nodes=1)), tmp_path)
    assert result.verdict == "invalid"
    assert "died with signal 9" in result.describe()
