"""The steps of a scenario, on simulated clusters."""

import asyncio
import json
import time

import pytest
from gauntlet.api.errors import COMPACTED, PERMISSION_DENIED
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.faults import Effect, Fault
from gauntlet.harness.plan import NotPossible, Plan, PlanError
from gauntlet.harness.scenario import Event, RpcError, ScenarioError, compare, get, put
from gauntlet.harness.scenario.typed_keywords import RunOptions, ScenarioOptions
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.testing import OF_THE_CLUSTER, ClusterUnderTest, Settings


def history(scenario):
    return [json.loads(line) for line in scenario.result.directory.history_file.read_text().splitlines()]


def test_every_call_of_the_client_is_in_the_history(start):
    with start(nodes=1).scenario() as cluster:
        client = cluster.client()
        watch = client.watch("a/", prefix=True)
        lease = client.grant(60)
        first = client.put("a/1", "é", lease=lease)
        client.put(b"b", b"\xff")
        assert (client.get("a/1"), client.get("b"), client.get("c")) == ("é", "\\xff", None)
        assert not client.txn([compare("a/1", "value", "=", "x")], [put("a/2", "y")], [get("a/1")]).succeeded
        assert client.get_prefix("a/") == {"a/1": "é"}
        assert client.get_prefix("").keys() == {"a/1", "b"}
        assert 0 < client.time_to_live(lease) <= client.keep_alive(lease) == 60
        client.revoke(lease)
        assert watch.take(2) == [Event("a/1", "é", first), Event("a/1", None, first + 2)]
        assert client.get("a/1", revision=first, serializable=True) == "é"
        assert (client.delete("b", prefix=True), client.delete("b")) == (1, 0)
        assert [member.name for member in client.call("Cluster/MemberList").members] == ["m1"]
        client.compact(first + 2)
        with pytest.raises(RpcError) as raised:
            client.watch("a/1", start_revision=first).take()
        assert raised.value == COMPACTED
    rpcs = {line.get("rpc") for line in history(cluster)}
    assert rpcs >= {"KV/DeleteRange", "KV/Compact", "Lease/LeaseKeepAlive", "Lease/LeaseRevoke"}
    assert {check.name for check in cluster.result.record.checks if check.exercised} >= {
        "etcd",
        "watch",
        "lease",
    }


@pytest.mark.gauntlet_expect("invalid")
def test_the_tests_own_calls_are_checked(start):
    """The test asserts nothing about the stale value, and there is no workload."""

    def steps(cluster):
        isolated = cluster.client(cluster.followers()[0])
        isolated.put("k", "1")  # so that it need not connect, and its read follows the next write at once
        with cluster.fault("isolate", "follower"):
            cluster.client("leader").put("k", "2")
            isolated.get("k")

    with pytest.raises(RunFailed, match="stale answer"), start(mutant="stale-reads").scenario() as cluster:
        steps(cluster)
    *_, write, read = (line for line in history(cluster) if line.get("request", {}).get("key") == "k")
    assert write["return_ns"] < read["call_ns"]


def test_blocks_nest_and_heal_when_the_body_raises(start):
    running = start()

    def steps():
        with scenario as cluster, cluster.fault("isolate", "m1"):
            cluster.wait_for_leader()
            with cluster.fault("isolate", "m2"), cluster.fault("kill", "m3"):
                assert cluster.leader() is None
                raise ZeroDivisionError

    scenario = running.scenario()
    with pytest.raises(ZeroDivisionError):
        steps()
    assert scenario.result.verdict == "valid"
    inner, middle, outer = scenario.result.directory.faults()
    assert [fault["words"] for fault in (outer, middle, inner)] == ["m1 isolated", "m2 isolated", "m3 killed"]
    assert outer["start_ns"] <= middle["start_ns"] <= inner["start_ns"] < inner["end_ns"] <= outer["end_ns"]
    with running.scenario() as cluster:
        assert cluster.client("m3").put("k", "1")


@pytest.mark.gauntlet_expect("invalid")
def test_an_invalid_history_is_added_to_the_bodys_error(start):
    def steps():
        with start(mutant="stale-reads").scenario() as cluster, cluster.fault("isolate", "follower") as cut:
            cluster.client().put("k", "1")
            assert cluster.client(cut.members[0]).get("k") == "1"

    with pytest.raises(AssertionError) as raised:
        steps()
    assert raised.value.__notes__[0].startswith("The history is INVALID too: ")


@pytest.mark.gauntlet_expect("unknown")
def test_a_fault_of_the_users_own_and_one_without_effect(start):
    class Freeze(Fault):
        """Pauses a member, if it is asked to."""

        kind, needs, causes = "process", "process", (Effect.PAUSE,)

        @classmethod
        def draw(cls, random, members):
            return {**super().draw(random, members), "really": True}

        async def start(self):
            await super().start()
            if self.params["really"]:
                await self.pause(self.members[0])

        async def took_effect(self):
            return self.target.members[self.members[0]].paused

        async def heal(self):
            if await self.took_effect():
                await self.target.members[self.members[0]].resume()

        def words(self):
            return f"{self.who} frozen"

    running = start()
    with running.scenario() as cluster, cluster.fault(Freeze, "m2"), pytest.raises(RpcError):
        cluster.client("m2").get("k")
    assert cluster.result.directory.faults()[0]["effects"] == ["pause"]

    def one_of_two_in_vain():
        with (
            running.scenario() as cluster,
            cluster.fault("kill", "m1"),
            cluster.fault(Freeze, "m2", really=False),
        ):
            pass

    with pytest.raises(RunFailed, match="the fault freeze took no effect"):
        one_of_two_in_vain()


def test_a_toxic_between_members_and_one_that_a_request_cannot_show(start):
    with start().scenario() as cluster:
        with cluster.toxic("m1", "m2", type="timeout", attributes={"timeout": 0}, stream="upstream") as toxic:
            assert toxic.members == ["m1", "m2"]
        with cluster.toxic("m3", type="latency", attributes={"latency": 300}):
            began = cluster.now()
            cluster.client("m3").get("k", serializable=True)
            assert cluster.now() - began > 0.3
        with cluster.toxic("m3", type="bandwidth", attributes={"rate": 10_000}) as toxic:
            pass
    assert toxic.proof == ["Toxiproxy lists it; one request cannot show it"]
    recorded = [(fault["targets"], fault["effects"]) for fault in cluster.result.directory.faults()]
    assert recorded == [(["m1>m2"], ["partition"]), *[(["client>m3"], ["clients"])] * 2]


def enter(block):
    with block:
        pass


def under(outer, step):
    with outer:
        step()


MISTAKES = {
    "did you mean isolate": lambda cluster: enter(cluster.fault("isolat")),
    "is not one fault": lambda cluster: enter(cluster.fault("network")),
    "a name or a subclass": lambda cluster: enter(cluster.fault(3)),
    "unknown member 'm9'": lambda cluster: enter(cluster.fault("kill", "m9")),
    "given by its name": lambda cluster: cluster.client(None),
    "too few followers": lambda cluster: enter(cluster.fault("kill", *["follower"] * 3)),
    "did you mean latency_ms": lambda cluster: enter(cluster.fault("latency", latency=3)),
    "as long as its block": lambda cluster: enter(cluster.fault("kill", seconds=3)),
    "unknown toxic": lambda cluster: enter(cluster.toxic("m1", type="lag")),
    "has no attribute 'ms'": lambda cluster: enter(cluster.toxic("m1", type="latency", attributes={"ms": 1})),
    "simulated network has no such": lambda cluster: enter(cluster.toxic("m1", type="reset_peer")),
    "to itself": lambda cluster: enter(cluster.toxic("m1", "m1", type="latency")),
    "held by another": lambda c: under(c.fault("pause", "m1"), lambda: enter(c.fault("kill", "m1"))),
    "make it the outer": lambda c: under(c.fault("isolate", "m1"), lambda: enter(c.fault("lost-disk"))),
    "before pause has ended": lambda c: under(c.fault("pause", "m1"), lambda: c.remove_member("m1")),
    "outside the blocks": lambda c: under(c.fault("pause", "m1"), lambda: c.restore_snapshot("none")),
    "m4 cannot be removed": lambda cluster: cluster.remove_member("m4"),
    "cannot read the snapshot": lambda cluster: cluster.restore_snapshot("none"),
    "was not restored": lambda cluster: cluster.restore_snapshot(__file__),
    "cannot connect to a simulated": lambda cluster: cluster.endpoints,
    "takes a function": lambda cluster: cluster.wait_until(True),
    "still gave None after 1 s": lambda c: c.wait_until(lambda: c.client().get("none"), timeout=1),
    "still leads after 1 s": lambda cluster: cluster.wait_for_leader(other_than="leader", timeout=1),
    "0 of 1 events": lambda cluster: cluster.client().watch("none").take(timeout=1),
    "did you mean KV/Put": lambda cluster: cluster.client().call("KV/Puts"),
    "use the target etcd:VERSION or reference": lambda c: enter(c.failpoint("m1", point="p", terms="panic")),
    "use restart_member": lambda cluster: enter(cluster.fault("restart", "m1", flags=[])),
    "flags are a list": lambda cluster: cluster.restart_member("m1", flags="--x"),
    "cannot run 3.6.17": lambda cluster: cluster.restart_member("m1", version="3.6.17"),
    "m4 is not in the cluster": lambda cluster: cluster.stop_member("m4"),
    "m1 is no learner": lambda cluster: cluster.promote_member("m1"),
    "the name of one client": lambda cluster: enter(cluster.fault("app-cut")),
    "only app-cut": lambda cluster: enter(cluster.fault("app-pause")),
    "another meaning": lambda cluster: cluster.client(name="m1"),
    "one word": lambda cluster: cluster.client(name="a>b"),
    "use --target reference": lambda cluster: cluster.endpoints_of("a"),
    "not granted with renew": lambda cluster: cluster.client().stop_renewing(1),
    "result after its block": lambda cluster: cluster.result,
}


def test_a_step_that_cannot_be_taken_says_why_and_spoils_nothing(start):
    with start().scenario() as cluster:
        cluster.client().put("k", "1")
        for words, step in MISTAKES.items():
            with pytest.raises(ScenarioError, match=words):
                step(cluster)
            assert cluster.client().get("k") == "1", words


@pytest.mark.gauntlet_expect("unknown")
def test_what_did_nothing_is_no_pass(start):
    running = start(nodes=1)
    with pytest.raises(RunFailed, match="no call of the workload scenario succeeded"):
        enter(running.scenario())
    with pytest.raises(ScenarioError, match="not used in a `with`"), running.scenario() as cluster:
        cluster.fault("kill", "m1")
    with pytest.raises(ScenarioError, match="after the end of its scenario"):
        cluster.sleep(1)
    with pytest.raises(ScenarioError, match="begins with its block"):
        running.scenario().client().get("k")

    async def forgetful():
        async with running.scenario() as cluster:
            cluster.client().put("k", "1")

    with pytest.raises(ScenarioError, match=r"put\(\) did nothing, because it was never awaited"):
        asyncio.run(forgetful())


@pytest.mark.parametrize(
    ("changes", "error", "words"),
    [
        ({"faults": "kill"}, PlanError, "only the faults of its blocks"),
        ({"duration": 5}, PlanError, "as long as its block"),
        ({"rate": 5}, PlanError, "only with a workload"),
        ({"nodes": 5}, PlanError, "set it in the test's mark"),
        ({"workloads": "kv"}, PlanError, "did you mean workload"),
        ({"workload": "auth"}, NotPossible, "needs the whole cluster"),
    ],
)
def test_arguments_that_a_scenario_cannot_have(start, changes, error, words):
    with pytest.raises(error, match=words):
        start(nodes=1).scenario(**changes)


def test_the_typed_keywords_are_the_options():
    assert RunOptions.__optional_keys__ == OPTIONS.keys() - OF_THE_CLUSTER - {"scripted"}
    scripted = Plan(target="endpoints:127.0.0.1:1", scripted=True)
    usable = {name for name in RunOptions.__optional_keys__ if not scripted.why_unused(name)}
    assert ScenarioOptions.__optional_keys__ == usable


def plain_steps(running):
    with running.scenario(workload="register") as cluster:
        with cluster.fault("kill"):
            time.sleep(0.01)  # which the cluster does not notice
            cluster.sleep(1)
        cluster.client().put("k", "1")
    return cluster


def async_steps(running):
    async def steps():
        async with running.scenario(workload="register") as cluster:
            began = cluster.now()
            async with cluster.fault("kill"):
                await asyncio.sleep(2)
            assert cluster.now() - began >= 2
            await asyncio.gather(*(cluster.client().put("k", str(number)) for number in range(3)))
            await cluster.wait_until(lambda: cluster.client().get("k"))
        return cluster

    return asyncio.run(steps())


@pytest.mark.parametrize("steps", [plain_steps, async_steps])
@pytest.mark.parametrize(
    "target",
    [
        pytest.param("simulated", marks=pytest.mark.integration),
        pytest.param("simulated:etcd:3.7.4", marks=[pytest.mark.nightly, pytest.mark.needs("go")]),
    ],
)
def test_a_seed_repeats_a_simulated_scenario_exactly(tmp_path, target, steps):
    def recorded(seed):
        with ClusterUnderTest(Settings.of({"target": target, "seed": seed}), tmp_path) as running:
            directory = steps(running).result.directory
        return directory.history_file.read_bytes(), directory.faults_file.read_bytes()

    assert recorded(1) == recorded(1) != recorded(2)


def test_the_cluster_goes_on_after_an_async_scenario_that_was_cancelled(start):
    running = start(nodes=1)

    async def steps():
        async with running.scenario() as cluster, cluster.fault("kill", "m1"):
            asyncio.current_task().cancel()
            await cluster.sleep(10)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(steps())
    assert running.results == []
    with running.scenario() as cluster:
        assert cluster.client("m1").put("k", "1")


def test_clients_are_root_or_whom_they_name(start):
    with start(auth=True, nodes=1).scenario(checks="auth") as cluster:
        root = cluster.client()
        root.call("Auth/UserAdd", name="alice", password="secret")
        with pytest.raises(RpcError) as raised:
            cluster.client(user="alice", password="secret").put("k", "1")
        assert raised.value == PERMISSION_DENIED
        with pytest.raises(RpcError, match="user name is empty"):
            cluster.client(user="").get("k")
        root.put("k", "1")
    assert "secret" not in cluster.result.directory.history_file.read_text()


@pytest.mark.gauntlet_expect("invalid")
def test_a_crash_makes_the_history_invalid(start):
    running = start()

    async def crash():
        running.target.members["m2"].simulated.left("it ran out of memory")

    def steps():
        with running.scenario() as cluster:
            running.call(crash())
            cluster.client(cluster.wait_for_leader()).put("k", "1")

    with pytest.raises(RunFailed, match="m2 died: it ran out of memory"):
        steps()


@pytest.mark.parametrize("fault", ["client-latency", "client-cut"])
def test_a_block_shows_its_effect_although_the_machine_stalls_the_member_as_it_begins(
    start, fault, monkeypatch
):
    running = start(nodes=1, faults="none")
    links, began = running.target.links, running.target.now()
    probe = links.probe

    async def late_probe(link, patience):
        left = max(0, 5 - (running.target.now() - began).total_seconds())
        await asyncio.sleep(min(left, patience))
        return (
            {"result": "stalled", "ms": 1000 * patience} if left > patience else await probe(link, patience)
        )

    monkeypatch.setattr(links, "probe", late_probe)
    with running.scenario() as cluster, cluster.fault(fault, "m1"):
        cluster.sleep(3)
    assert cluster.result.record.faults["took_effect"] == 1
