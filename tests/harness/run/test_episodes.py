"""Episodes without traps, on our node. Those with traps are in tests/simulation/test_traps.py."""

import asyncio
from dataclasses import replace

import pytest
from gauntlet.harness.cli.root import call
from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.hunt.bug_report import write_report
from gauntlet.harness.hunt.findings import Finding, Findings
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from gauntlet.harness.run import run
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.workloads.workload import Workload, step
from porcupine.search import Verdict


class Mine(Workload):
    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())

    @step(1e-9)
    async def rare(self):
        await self.etcd.put(f"{self.prefix}/rare", self.fresh())

    @step(1e-9)
    async def never(self):
        self.pick()


def play(path, *episodes, **changes):
    plan = SIMULATED.changed(
        {"workload": "sizes", "faults": "none", "clients": 3, "episodes": episodes} | changes
    )
    return attempt(plan, path)


@pytest.mark.parametrize(
    "text",
    [
        "kill",
        "sizes.put,at=follower,trap=lock:mvcc.store.Write+3,on=other,visit=2,do=pause+sizes.read,then=power,load,seed=7",
        "restart,trap=sync:wal.WAL.sync+12:etcdserver.storage.SaveSnap",
        "sizes.put,trap=write:wal.encoder.flush+3:storage.storage.Save,do=fail+power",
    ],
)
def test_an_episode_is_written_as_it_is_read(text):
    assert str(Episode.parse(text)) == text


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--episode sizes.putt", "sizes.put"),
        ("--episode lease.grant", "needs --workload lease"),
        ("--episode my:Fault", "give my:Fault to --faults"),
        ("--episode kill,do=kill,do=power", "do is given twice"),
        ("--episode kill,visit=2", "needs a trap"),
        ("--episode kill,at=other --nodes 2", "at least 3 members"),
        ("--episode kill,do=", "step or fault ''"),
        ("--episode kill,at=m1", "leader"),
        ("--episode kill,than=kill", "then"),
        ("--episode kill,visit=0", "from 1 to 64"),
        ("--episode kill,load=no", "takes no value"),
        ("--episode kill,trap=lessor.go:120", "a site looks like"),
        ("--episode kill,trap=lock:mvcc.store.Write+3", "needs --target simulated:etcd"),
        ("--episode kill,do=fail", "fail needs a trap at a file operation (write, "),
        ("--episode kill,trap=lock:mvcc.store.Write+3,do=fail", "not at lock:mvcc.store.Write+3"),
        ("--episode kill,trap=sync:wal.WAL.sync+12,do=fail+fail", "only once"),
        ("--episode kill,trap=sync:wal.WAL.sync+12,then=fail", "belongs in do="),
        ("--episode kill,trap=sync:wal.WAL.sync+12,do=kill+fail", "has to come before it"),
        ("--episode fail", "belongs in do="),
        ("--episode snapshot-recovery --nodes 1", "at least 3 members"),
        ("--episode kill --until 3", "leave --until out"),
    ],
)
def test_what_cannot_be_played_is_refused(options, words, tmp_path, capsys):
    assert call(["simulate", "--seed", "1", *options.split(), "--out", str(tmp_path)]) == 3
    assert words in capsys.readouterr().err
    assert not [*tmp_path.iterdir()]


def test_steps_and_faults_hit_the_member_that_is_named_and_the_run_repeats(tmp_path):
    episodes = (
        "mine.rare,at=follower,do=kill",
        "no-space,do=mine.write+sizes.compact,load",
        "sizes.lease,then=power",
    )
    outcome, again = (play(tmp_path / name, *episodes, workload=Mine, rate=5, seed=1) for name in "ab")
    assert (outcome.verdict, outcome.digest) == (Verdict.VALID, again.digest), outcome
    directory = RunDirectory(outcome.directory)
    [rare] = (
        line
        for line in read_lines(directory.history_file)
        if line.get("rpc") == "KV/Put" and "rare" in str(line)
    )
    faults = directory.faults()
    assert [fault["name"] for fault in faults] == ["kill", "no-space", "power"]
    assert faults[0]["targets"] == [rare["member"]] == [outcome.episodes[0].member]
    assert rare["member"] != directory.leaders()[0]["member"]


def test_a_stimulus_with_nothing_to_do_proves_nothing(tmp_path):
    outcome = play(tmp_path, "mine.never", workload=Mine)
    assert outcome.verdict is Verdict.UNKNOWN
    assert "faults: no stimulus found anything to do" in outcome.reasons


def test_one_bug_is_one_damage_that_blames_the_member_and_the_crash(tmp_path):
    findings = Findings()
    for seed, nodes in enumerate((1, 1, 3, 3), 1):
        outcome = play(
            tmp_path / str(seed),
            *["sizes.put,then=kill"] * 6,
            mutant="reused-revisions",
            rate=5,
            nodes=nodes,
            seed=seed,
        )
        assert len(outcome.episodes) < 6, "the audit ends the run"
        findings.add(outcome)
    assert {finding.symptom.bare for finding in findings} == {
        "damage: a member loses revisions after a crash"
    }
    assert sum(finding.times for finding in findings) == 4
    write_report(Finding(outcome.symptoms[0], outcome), tmp_path)
    page, member = (tmp_path / "report.md").read_text(), outcome.episodes[-1].member
    assert page.startswith("# A member loses revisions after a crash")
    for words in (
        f"**The member:** {member} ",
        f"**The log of {member}**",
    ):
        assert words in page
    assert "stock etcd" not in page, "this store is not etcd"


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in (2, 3))])
def test_our_node_keeps_a_snapshot_through_a_loss_of_power(seed, tmp_path):
    """etcd can lose the renaming of the snapshot's file."""
    outcome = play(tmp_path, *["snapshot-recovery,at=follower,then=power"] * 3, seed=seed)
    assert outcome.verdict is Verdict.VALID, outcome
    assert "it received a snapshot" in RunDirectory(outcome.directory).faults_file.read_text()


@pytest.mark.integration
def test_episodes_on_processes_and_on_an_external_cluster(tmp_path):
    plan = Plan(
        nodes=1, workload="kv", clients=2, rate=50, episodes=("sizes.compact,do=kill", "kv.put,then=restart")
    )

    async def main():
        own = await run(plan, tmp_path / "own")
        async with create_target(
            "reference", TargetOptions(tmp_path / "other", nodes=1, proxied=False)
        ) as other:
            episodes = ("sizes.watch,do=sizes.put+sizes.lease", "client-cut,do=kv.put")
            target = f"endpoints:{other.members['m1'].direct}"
            return own, await run(replace(plan, target=target, episodes=episodes), tmp_path / "external")

    for result in asyncio.run(main()):
        result.check()
        assert len(result.directory.read_members()["episodes"]) == 2
