"""A run holds its leader until another serves, and a cluster that cannot fail over does not pass."""

import asyncio
import json
from collections import Counter
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from gauntlet.harness.cli.terminal.result import body, headline
from gauntlet.harness.engine.liveness.failover_check import FailoverWatch
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults.kinds.network import Isolate
from gauntlet.harness.faults.kinds.process import Kill
from gauntlet.harness.faults.planning.ensure_failover import HOLDING
from gauntlet.harness.faults.planning.plan_generator import FailoverFault
from gauntlet.harness.records.schema import faults_of, members_of
from gauntlet.harness.testing import ClusterUnderTest, HarnessError, Plan, RunFailed, Settings, run_once
from gauntlet.reference.node import Node
from gauntlet.reference.raft.log import Log
from gauntlet.reference.raft.raft import Raft, Role
from gauntlet.workloads.client import Client

LIGHT = {"target": "simulated", "workload": "register", "rate": 4, "clients": 3, "seed": 1}
HOLDERS = sorted({kind.name() for kind in HOLDING} - {"crash-at"})  # the simulator has no failpoints


def run(folder, **options):
    return run_once(Settings.of(LIGHT | options), folder)


def run_file(folder, *faults, **options):
    """Each fault is a name, its members and its seconds, and gets a phase."""
    text = "".join(
        f"[[phase]]\n[[phase.fault]]\nname = {name!r}\nmembers = {members}\nseconds = {seconds}\n"
        for name, members, seconds in faults
    )
    (folder / "schedule.toml").write_text(text)
    return run(folder, phases=str(folder / "schedule.toml"), duration=2, **options)


def timing(election_ms):
    return [f"--election-timeout={election_ms}", f"--heartbeat-interval={election_ms // 10}"]


def seconds_in_force(fault):
    return (fault.end_ns - fault.in_force_ns) / 1e9


@pytest.fixture
def no_second_election(monkeypatch):
    """Once any member has led, none campaigns again."""
    campaign, become_leader, leaders = Raft.campaign, Raft.become_leader, []
    monkeypatch.setattr(Raft, "become_leader", lambda raft: (leaders.append(raft), become_leader(raft)))
    monkeypatch.setattr(Raft, "campaign", lambda raft: None if leaders else campaign(raft))


@pytest.mark.integration
@pytest.mark.parametrize("election_ms", [500, 1000, 5000])
@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.nightly) for n in range(2, 11))])
def test_every_default_schedule_has_a_failover(tmp_path, election_ms, seed):
    result = run(tmp_path, flags=timing(election_ms), seed=seed)
    result.check()
    assert [trial.served for trial in members_of(result.directory).quorums] == [True]
    happened = result.results["went_through"]
    assert min(happened["failovers"], happened["crashes"], happened["snapshots_installed"]) >= 1
    assert happened["longest_failover_seconds"] > 0.5 * election_ms / 1000


@pytest.mark.integration
@pytest.mark.parametrize("name", HOLDERS)
def test_each_fault_that_can_hold_a_leader_does(tmp_path, name):
    result = run(tmp_path, faults=name, duration=1, rate=3, flags=timing(5000))
    result.check()
    assert [trial.served for trial in members_of(result.directory).quorums] == [True]
    line = str(result.record.went_through)
    assert ("(longest " in line) == (name != "restart")  # whose leader hands over
    assert f"went through {line}" in body(result, None, verbose=True)
    assert line in result.report.read_text()


@pytest.mark.parametrize("faults", ["all", "process", "restart,kill", "latency", "client"])
@pytest.mark.parametrize("nodes", [2, 3, 5])
def test_a_schedule_has_one_such_fault_if_a_quorum_can_be_left(faults, nodes):
    for seed in range(8):
        plan = Plan(
            "simulated",
            workload="kv",
            faults=faults,
            nodes=nodes,
            seed=seed,
            duration=3.0 * seed + 1,
            allow_missing_faults=True,
        )
        drawn = prepare(plan, Path()).faults.faults
        expected = 0 if nodes < 3 or faults in ("latency", "client") else 1
        assert sum(isinstance(fault, FailoverFault) for fault in drawn) == expected
        assert not [fault for fault in drawn if isinstance(fault, FailoverFault) and fault.name == "restart"]
        assert len({fault.id for fault in drawn}) == len(drawn)


class BriefKill(Kill):
    """Kills for a moment."""

    seconds = (0.2, 0.2)


def test_lengths_that_a_user_wrote_stay(tmp_path):
    result = run_file(tmp_path, ("isolate", ["leader"], 2), flags=timing(5000))
    assert list(map(seconds_in_force, faults_of(result.directory))) == [pytest.approx(2, abs=0.01)]
    assert (
        str(result.record.went_through)
        == "0 failovers (no leader was replaced), 0 crashes, 0 snapshots installed"
    )
    own = prepare(Plan("simulated", faults=f"{__name__}:BriefKill"), Path()).faults.faults
    assert {round(fault.end - fault.start, 3) for fault in own} == {0.2}
    assert not any(isinstance(fault, FailoverFault) for fault in own)


def test_a_fault_that_comes_late_lasts_as_long_as_planned(tmp_path, monkeypatch):
    async def apply_late(fault, apply=Isolate.apply):
        await asyncio.sleep(2.5)
        await apply(fault)

    monkeypatch.setattr(Isolate, "apply", apply_late)
    result = run_file(tmp_path, ("isolate", ["leader"], 3))
    (fault,) = faults_of(result.directory)
    assert fault.in_force_ns - fault.start_ns >= 2.5e9
    assert seconds_in_force(fault) == pytest.approx(3, abs=0.01)
    assert result.record.went_through.failovers == 1


@pytest.fixture
def lost_logins(monkeypatch):
    """As the quorum is awaited, Gauntlet has no token, and its logins get no response for 20 s."""
    await_quorum, authenticate = FailoverWatch.await_quorum, Client._authenticate

    async def await_quorum_without_tokens(watch, *arguments, **options):
        now = asyncio.get_running_loop().time
        until = now() + 20

        async def authenticate_late(client, *credentials):
            await asyncio.sleep(until - now())
            return await authenticate(client, *credentials)

        monkeypatch.setattr(Client, "_authenticate", authenticate_late)
        for client in watch._trials.connections.watchers.values():
            client.refused("etcdserver: invalid auth token")
            client._connection.token = None
        await await_quorum(watch, *arguments, **options)

    monkeypatch.setattr(FailoverWatch, "await_quorum", await_quorum_without_tokens)


@pytest.mark.integration
@pytest.mark.usefixtures("lost_logins")
def test_a_quorum_is_not_blamed_for_gauntlets_lost_logins(tmp_path):
    result = run(tmp_path, faults="isolate", duration=1, rate=3, auth=True, flags=timing(500))
    result.check()
    (trial,) = members_of(result.directory).quorums
    assert trial.served
    assert trial.seconds >= 20


def test_a_transfer_is_no_failover_and_a_graceful_stop_no_crash(tmp_path):
    result = run_file(
        tmp_path, ("move-leader", ["follower"], 2), ("restart", ["leader"], 1), ("kill", ["follower"], 1)
    )
    assert str(result.record.went_through).startswith("0 failovers, 1 crash,")


@pytest.mark.integration
@pytest.mark.usefixtures("no_second_election")
class TestANodeThatNeverCampaignsAgain:
    @pytest.mark.parametrize(
        "options", [{"faults": "pause"}, {"faults": "isolate", "nodes": 5}, {"faults": "pause", "auth": True}]
    )
    def test_it_is_invalid_and_its_quorum_is_named(self, tmp_path, options):
        result = run(tmp_path, duration=1, seed=2, unattended=True, **options)
        assert result.verdict == "invalid", result.describe()
        (trial,) = members_of(result.directory).quorums
        assert len(trial.members) == options.get("nodes", 3) - 1
        assert all(word in headline(result) for word in ("no failover", *trial.members))

    @pytest.mark.parametrize(("serve_timeout", "deadline"), [(0, 6), (20, 20)])
    def test_the_fault_is_healed_at_the_deadline_and_none_follows(self, tmp_path, serve_timeout, deadline):
        result = run_file(
            tmp_path, ("pause", ["leader"], 60), ("kill", ["m1"], 1), serve_timeout=serve_timeout
        )
        (fault,) = faults_of(result.directory)
        assert deadline <= seconds_in_force(fault) < deadline + 1.5
        assert (result.verdict, fault.evidence.took_effect) == ("invalid", True)

    @pytest.mark.usefixtures("lost_logins")
    def test_lost_logins_only_delay_the_verdict(self, tmp_path):
        result = run(tmp_path, faults="pause", duration=1, rate=3, seed=2, auth=True)
        assert result.verdict == "invalid", result.describe()
        assert "no failover" in headline(result)

    def test_a_compaction_beside_the_fault_is_no_excuse(self, tmp_path):
        fault = "[[phase.fault]]\nmembers = ['leader']\nseconds = 14\n"
        (tmp_path / "schedule.toml").write_text(
            f"[[phase]]\n{fault}name = 'pause'\n{fault}name = 'compact'\n"
        )
        assert run(tmp_path, phases=str(tmp_path / "schedule.toml"), duration=2).verdict == "invalid"

    def test_a_slow_control_makes_it_unknown(self, tmp_path, monkeypatch):
        monkeypatch.setattr(
            "gauntlet.harness.engine.liveness.slow_machine_detection.Control.was_prompt", False
        )
        result = run_file(tmp_path, ("pause", ["leader"], 60), rate=2)
        assert result.verdict == "unknown"
        assert headline(result).startswith("UNKNOWN: no failover: with m")
        assert seconds_in_force(faults_of(result.directory)[0]) < 40

    def test_a_scenario_fails_and_gets_no_further_fault(self, tmp_path):
        with ClusterUnderTest(Settings.of(LIGHT), tmp_path) as cluster:
            scenario = cluster.scenario()

            def play():
                with scenario, scenario.fault("pause", "leader"):
                    scenario.sleep(10)
                    assert not any(member.paused for member in cluster.target.members.values())
                    with scenario.fault("kill", "m1"):
                        pytest.fail("it was injected")

            with pytest.raises(HarnessError, match="no failover"):
                play()
            assert scenario.result.verdict == "invalid"


@pytest.fixture
def drop_proposals(monkeypatch):
    """Returns a function that makes every node drop the named requests while a member is killed."""
    propose, take_down, bring_back, down = Node.propose, Kill.take_down, Kill.bring_back, set()
    monkeypatch.setattr(Kill, "take_down", lambda fault, name: (down.add(name), take_down(fault, name))[1])
    monkeypatch.setattr(Kill, "bring_back", lambda fault, name: (down.clear(), bring_back(fault, name))[1])

    def drop(*names):
        def unless_dropped(node, name, *more, **options):
            if not (down and name in names):
                propose(node, name, *more, **options)

        monkeypatch.setattr(Node, "propose", unless_dropped)

    return drop


def own_writes(result):
    """Returns the recorded lines of the writes that were to prove a failover."""
    lines = result.directory.history_file.read_text().splitlines()
    return [line for line in map(json.loads, lines) if "/failover/m" in str(line.get("request"))]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("dropped", "victim", "options"),
    [
        (["put", "txn", "delete_range"], "leader", {}),
        (["put"], "leader", {}),
        (["put"], "follower", {"auth": True}),
        (["txn"], "leader", {"workload": "kubernetes", "profile": "kubernetes"}),
    ],
)
def test_a_quorum_that_takes_no_write_has_not_failed_over(tmp_path, drop_proposals, dropped, victim, options):
    drop_proposals(*dropped)
    schedule = (
        f"[[phase]]\nquiet = 1.5\n[[phase.fault]]\nname = 'kill'\nmembers = [{victim!r}]\nseconds = 20\n"
    )
    (tmp_path / "schedule.toml").write_text(schedule)
    result = run(tmp_path, phases=str(tmp_path / "schedule.toml"), duration=20, **options)
    assert result.verdict == "invalid", result.describe()
    assert "served reads but took no write" in headline(result)
    assert result.record.went_through.failovers == 0


@pytest.mark.integration
def test_our_own_writes_hide_no_outage_of_the_workloads(tmp_path, monkeypatch):
    propose, times = Node.propose, []

    def only_ours(node, name, body, *more, **options):
        times.append(asyncio.get_running_loop().time())
        is_stuck = name in ("put", "txn") and 2 < times[-1] - times[0] < 10
        if not is_stuck or "/outage/" in str(body):
            propose(node, name, body, *more, **options)

    monkeypatch.setattr(Node, "propose", only_ours)
    result = run(tmp_path, faults="none", duration=12, max_outage=3)
    assert "/outage/m" in result.directory.history_file.read_text()
    assert result.record.stats["service"]["longest_outage_seconds"] > 3
    assert "outage too long" in headline(result)


@pytest.mark.integration
def test_a_brief_time_without_writes_is_an_outage(tmp_path, drop_proposals):
    drop_proposals("put", "txn")
    result = run_file(tmp_path, ("kill", ["follower"], 4), max_outage=3)
    assert "outage too long" in headline(result)
    assert result.record.stats["service"]["longest_outage_seconds"] == pytest.approx(4, abs=0.7)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("options", "rpcs", "refusal"),
    [
        ({}, {"KV/Put"}, ""),
        ({"calls": "KV/Range,KV/Txn"}, {"KV/Txn"}, ""),
        ({"calls": "KV/Range"}, set(), "the run may send no write"),
    ],
)
def test_the_write_is_recorded_and_of_a_kind_that_the_run_may_send(tmp_path, options, rpcs, refusal):
    result = run(tmp_path, faults="isolate", duration=2, **options)
    result.check()
    (trial,) = members_of(result.directory).quorums
    assert (trial.served, trial.refusal) == (True, refusal)
    assert {line["rpc"] for line in own_writes(result)} == rpcs


@pytest.mark.parametrize("is_broken", [False, True])
def test_a_scenario_without_a_workload_keeps_its_revisions(tmp_path, drop_proposals, is_broken):
    if is_broken:
        drop_proposals("txn")
    with ClusterUnderTest(Settings.of({"target": "simulated", "seed": 1}), tmp_path) as cluster:
        scenario = cluster.scenario(max_outage=30)
        with suppress(HarnessError, RunFailed), scenario:
            before = scenario.client("m1").put("a", "1")
            with scenario.fault("kill", "follower"):
                scenario.sleep(9 if is_broken else 3)
            assert scenario.client("m1").put("a", "2") == before + 1
    assert scenario.result.verdict == ("invalid" if is_broken else "valid")
    assert own_writes(scenario.result)


def test_a_lack_of_space_that_the_run_has_asked_for_is_no_outage(tmp_path):
    result = run_file(tmp_path, ("no-space", ["m1"], 1.5), max_outage=1, nodes=1)
    result.check()
    assert "database space exceeded" in result.directory.history_file.read_text()


@pytest.mark.parametrize("name", ["kill", "isolate"])
def test_a_minority_owes_nothing(tmp_path, name):
    result = run_file(tmp_path, (name, ["leader", "follower"], 15), rate=3)
    assert seconds_in_force(faults_of(result.directory)[0]) >= 15
    assert not members_of(result.directory).quorums


@pytest.mark.integration
def test_a_real_leader_that_stands_still_without_a_fault_is_named(tmp_path):
    settings = Settings.of(LIGHT | {"target": "reference"})
    with ClusterUnderTest(settings, tmp_path) as cluster, cluster.scenario(workload="register") as scenario:
        leader = scenario.wait_for_leader()
        process = psutil.Process(cluster.target.members[leader].pid)
        process.suspend()
        try:
            scenario.wait_for_leader(other_than=leader)
        finally:
            process.resume()
    happened = scenario.result.record.went_through
    assert leader in happened.stalled
    assert happened.failovers >= 1
    assert happened.longest_absence_seconds[leader] > 0.5
    assert not faults_of(scenario.result.directory)
    assert "/probe/" in scenario.result.directory.history_file.read_text()


def test_a_node_that_hangs_by_itself_does_not_pass(tmp_path, monkeypatch):
    """The leader's Raft stops for good after some seconds, and the others take over."""
    tick, step, ticks = Raft.tick, Raft.step, Counter()

    def hangs(raft):
        return ticks[raft.id] > 30 and raft.id == next(iter(ticks))

    def counted_tick(raft):
        if raft.role is Role.LEADER:
            ticks[raft.id] += 1
        if not hangs(raft):
            tick(raft)

    monkeypatch.setattr(Raft, "tick", counted_tick)
    monkeypatch.setattr(Raft, "step", lambda raft, message: None if hangs(raft) else step(raft, message))
    result = run(tmp_path, faults="none", duration=10, rate=3, unattended=True)
    assert result.verdict != "valid"
    assert members_of(result.directory).unserved_member == result.directory.leaders()[0]["member"]


def test_each_installed_snapshot_counts_once(tmp_path, monkeypatch):
    installed, restore = [], Log.restore
    monkeypatch.setattr(
        Log, "restore", lambda log, snapshot: (installed.append(snapshot), restore(log, snapshot))
    )
    result = run(tmp_path, faults="snapshot-recovery", duration=5)
    assert result.record.went_through.snapshots_installed == len(installed) > 0
