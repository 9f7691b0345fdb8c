"""What is decided without a cluster."""

import asyncio
from unittest.mock import ANY, Mock
from urllib.parse import urlsplit

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.draw import drawn
from gauntlet.harness.hunt.external_write_budget import Budget, Spent
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import read_lines
from gauntlet.harness.settings.external_limits import MIB, Terms
from gauntlet.harness.testing import ClusterUnderTest, Settings
from support import free_port


@pytest.mark.integration
@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("run -w api", "--disposable"),
        ("hunt -w auth", "--disposable"),
        ("bench --load snapshot", "--disposable"),
        ("bench --load gauntlet.workloads.api:Api", "--disposable"),
        ("conformance --case compact*", "--disposable"),
        *((f"{command} --prefix /", "key prefix") for command in ("run", "bench", "conformance", "cleanup")),
        *(
            (f"{command} --write-budget 0", "--write-budget")
            for command in ("run", "hunt", "bench", "conformance")
        ),
    ],
)
def test_refusals(words, said, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert call([*words.split(), "--target", f"endpoints:127.0.0.1:{free_port()}"]) == 3
    assert said in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


def test_the_projects_file_makes_only_its_own_target_disposable(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pyproject.toml").write_text(
        '[tool.gauntlet]\ntarget = "endpoints:a:1"\ndisposable = true\nprefix = "/team/"'
    )
    monkeypatch.setattr("gauntlet.harness.cli.commands.run.execute", run := Mock())
    monkeypatch.setattr(
        "gauntlet.harness.targets.target_from_options.attach", attach := Mock(side_effect=OSError)
    )
    for words in ("run", "run --target endpoints:b:1", "run --target endpoints:b:1 --disposable"):
        assert call(words.split()) == 0
    assert [each.args[0].disposable for each in run.call_args_list] == [True, False, True]
    assert call(["cleanup"]) == 3
    attach.assert_called_once_with("endpoints:a:1", Terms("/team"), say=ANY)


def test_a_hunt_chooses_what_can_be_confined():
    def workloads(**given):
        return {drawn(seed, "endpoints:a:1", {"faults": "none", **given}, []).workload for seed in range(40)}

    assert workloads(disposable=True) - workloads() == {"api", "auth", "heavy", "membership", "overload"}


def test_all_runs_of_a_hunt_share_one_budget():
    budget = Budget(8.0, at_once=2)

    async def run(plan):
        await asyncio.sleep(0)
        return Outcome(plan, written=int(plan.write_budget * MIB / 2) if plan.seed % 2 else None)

    async def main():
        runs = (budget.spend(Plan(seed=seed), run) for seed in range(30))
        return await asyncio.gather(*runs, return_exceptions=True)

    ran = [each for each in asyncio.run(main()) if not isinstance(each, Spent)]
    assert 7 < sum(1.0 if each.written is None else 0.5 for each in ran) == budget.used <= 8


@pytest.mark.parametrize(
    ("values", "compacted"),
    [
        ({}, False),
        ({"flags": ["--auto-compaction-retention=0"]}, False),
        ({"flags": ["m2:--auto-compaction-retention=5m"]}, True),
        ({"env": ["ETCD_AUTO_COMPACTION_RETENTION=1"]}, True),
        ({"flags": ["--config-file=etcd.yml"]}, True),
        ({"target": "command:kine {port}"}, True),
    ],
)
def test_a_plan_knows_whether_its_members_compact(values, compacted):
    plan = Plan().changed(values)
    assert (plan.others_compact, plan.others_write) == (compacted, False)


@pytest.mark.integration
def test_members_are_told_to_dial_only_reserved_ports(tmp_path):
    calls = "Cluster/MemberList,Cluster/MemberAdd"
    plan = Plan(
        nodes=1, workload="api", faults="none", duration=1.0, clients=1, calls=calls, timeout=10.0, seed=3
    )
    with ClusterUnderTest(Settings(plan), tmp_path) as cluster:
        lines = read_lines(cluster.run().directory.history_file)
        urls = [urlsplit(url) for line in lines for url in line.get("request", {}).get("peerURLs", ())]
        dialled = {url.netloc for url in urls if url.netloc and url.port != 0}
        assert set() < dialled <= set(cluster.target.reserved_addresses(8))
