"""Disaster recovery is VALID on a correct store, and INVALID on one that loses something in it."""

import asyncio
import json
import sys

import pytest
import support
from gauntlet.harness.faults import FaultSpecError, make_plan, parse_faults
from gauntlet.harness.faults.kinds.disaster_recovery import Disaster
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.base import LOCAL_FILES, PROCESS
from gauntlet.harness.testing import Settings, run_once
from porcupine.search import Verdict

BOTH = ("force-new-cluster", "restore")
LOSSY = """
from gauntlet.reference import backend as buckets
from gauntlet.reference.server import bootstrap
from gauntlet.reference.server.main import main

def reopen(*files, correct=bootstrap.reopen):
    recovered, backend = correct(*files)
    for key, value in list(backend.range(buckets.{0}, b"", b"\\xff" * 20, 0)):
        if {1!r} in value:
            backend.delete(buckets.{0}, key)
    return recovered, backend

bootstrap.reopen = reopen
raise SystemExit(main())
"""
LOSSES = {  # the bucket, what the lost records contain, and the check that notices
    "keys": ("KEY", b"disaster", "etcd"),
    "revisions": ("KEY", b"f1 old", "etcd"),
    "leases": ("LEASE", b"", "lease"),
    "users": ("AUTH_USERS", b"", "auth"),
}


def plan_file(folder, *phases):
    text = (
        "[[phase]]\n" + "".join(f'[[phase.fault]]\nname = "{name}"\n' for name in each.split())
        for each in phases
    )
    (folder / "plan.toml").write_text("".join(text))
    return folder / "plan.toml"


def recover(folder, target, nodes, *faults):
    phases = str(plan_file(folder, *faults))
    plan = Plan(
        target=target,
        nodes=nodes,
        workload="register",
        phases=phases,
        duration=2.0,
        rate=50.0,
        clients=3,
        seed=1,
    )
    return run_once(Settings(plan), folder)


def test_a_recovery_has_a_phase_of_its_own(tmp_path):
    for seed in range(30):
        plan = make_plan(parse_faults("all,disaster"), ["m1", "m2", "m3"], str(seed), 120.0)
        assert {len(phase.faults) for phase in plan.phases for each in phase.faults if each.name in BOTH} == {
            1
        }
    with pytest.raises(FaultSpecError, match="restore cannot overlap"):
        read_plan(plan_file(tmp_path, "kill restore"), ["m1"], "1", [LOCAL_FILES, PROCESS])


@pytest.mark.integration
@pytest.mark.parametrize("program", ["reference", pytest.param("etcd", marks=pytest.mark.nightly)])
def test_a_correct_store_is_valid(program, tmp_path):
    result = recover(tmp_path, f"etcd:{support.etcd()}" if program == "etcd" else program, 2, *BOTH)
    assert result.verdict is Verdict.VALID, result.describe()
    records = map(json.loads, result.directory.faults_file.read_text().splitlines())
    assert [each["evidence"]["took_effect"] for each in records] == [True, True]


@pytest.mark.nightly
@pytest.mark.parametrize("fault", BOTH)
@pytest.mark.parametrize("loss", LOSSES)
def test_a_loss_is_invalid(fault, loss, tmp_path):
    bucket, content, check = LOSSES[loss]
    (tmp_path / "etcd").write_text(f"#!{sys.executable}{LOSSY.format(bucket, content)}")
    (tmp_path / "etcdutl").write_text(f'#!/bin/sh\nexec {sys.executable} -m gauntlet.harness utl "$@"')
    for name in ("etcd", "etcdutl"):
        (tmp_path / name).chmod(0o755)
    result = recover(tmp_path, f"etcd:{tmp_path}/etcd", 1, fault)
    assert result.verdict is Verdict.INVALID, result.describe()
    assert check in {each["name"] for each in result.results["checks"] if each["verdict"] == "invalid"}


@pytest.mark.nightly
@pytest.mark.parametrize(("fault", "step"), [("restore", "_stop"), *((each, "_serve") for each in BOTH)])
def test_a_cancelled_recovery_leaves_one_whole_cluster(
    fault, step, run, lines, carried_out, tmp_path, monkeypatch
):
    async def main():
        async with create_target("reference", TargetOptions(tmp_path, nodes=2)) as target:
            plan = read_plan(plan_file(tmp_path, fault), target.member_names, "1", target.capabilities)
            task, original = asyncio.create_task(carried_out(plan, target, lines)), getattr(Disaster, step)
            monkeypatch.setattr(Disaster, step, lambda *given: task.cancel() and original(*given))
            with pytest.raises(asyncio.CancelledError):
                await task
            await target.wait_healthy(support.DEADLINE)
            assert not await target.links.unclean()
            async with target.connect(target.endpoints["m2"], support.DEADLINE) as client:
                members = (await client.member_list(linearizable=True)).members
            assert sorted(each.name for each in members if not each.isLearner) == ["m1", "m2"]

    run(main())
