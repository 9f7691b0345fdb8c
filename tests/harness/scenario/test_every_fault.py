"""Every fault of the catalogue is a block, on every target that has it."""

from contextlib import suppress
from itertools import product

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.faults import known_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import read_lines
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.scenario import RpcError, ScenarioError
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.workloads.client import READS
from support.docker_daemon import docker_daemon
from support.needs import need

TARGETS = [
    pytest.param("simulated", 1, "kv", marks=pytest.mark.integration),
    *(pytest.param("simulated", seed, "mixed", marks=pytest.mark.nightly) for seed in (2, 3)),
    pytest.param("simulated", 4, "none", marks=pytest.mark.nightly),
    pytest.param("simulated:etcd:3.7.4", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("go")]),
    pytest.param("etcd:3.7.4", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("etcd")]),
    pytest.param("docker", 1, "kv", marks=[pytest.mark.nightly, pytest.mark.needs("etcd", "toxiproxy")]),
]


@pytest.fixture(scope="module")
def containers():
    with docker_daemon():
        yield f"docker:{need('etcd')}"


def cases():
    for case in TARGETS:
        spec = case.values[0]
        plan = Plan("docker:image", toxiproxy="image") if spec == "docker" else Plan(spec)
        target = provide(plan.changed({"nodes": 5}))
        for name, fault in known_faults().items():
            if fault.refusal(target.capabilities, target.member_names) is None:
                yield pytest.param(name, *case.values, marks=case.marks)


def test_the_simulator_has_most_faults():
    names = {case.values[0] for case in cases() if case.values[1] == "simulated"}
    assert names >= {"isolate", "split", "kill", "power", "clock", "grow", "lost-disk", "snapshot-recovery"}
    assert len(names) > 30


@pytest.mark.gauntlet_expect("valid", "unknown")
@pytest.mark.parametrize(("name", "target", "seed", "workload"), list(cases()))
def test_it_is_recorded_proven_and_healed(request, start, name, target, seed, workload):
    if target == "docker":
        target = request.getfixturevalue("containers")
    fault = known_faults()[name]
    mark = {"faults": name, "nodes": 5 if fault.least_members > 3 else 3}
    scenario = start(target=target, seed=seed, **mark).scenario(workload=workload, rate=30)
    try:
        with scenario as cluster:
            cluster.client().put("k", "before")
            with cluster.fault(name):
                cluster.sleep(2)
            assert cluster.client().get("k") == "before"
    except RunFailed:
        # Without a load, some faults have nothing to slow down or to break, and the verdict has to say so.
        # The same goes for a file that a young member has not written yet.
        assert workload == "none" or "has no such file" in scenario.result.headline
        assert scenario.result.headline.startswith(f"the fault {name} took no effect")
    (record,) = scenario.result.directory.faults()
    assert record["name"] == name
    assert record["start_ns"] + 2e9 <= record["end_ns"] <= record["served_ns"]
    assert record["effects"] is not None or fault.causes is None  # a disaster may cause anything
    assert record["evidence"]["took_effect"] == (scenario.result.verdict == "valid")
    assert record["words"].replace("'", "&#x27;") in scenario.result.report.read_text()


DOWN = {"kill", "pause", "restart", "power", "lost-disk", "bit-flip"}
DEFRAGMENTATIONS = "etcd_disk_backend_defrag_duration_seconds_count"


def refuses(call, words=""):
    try:
        call()
    except RpcError as error:
        return words in error.message
    return False


def peer_connections(running):
    """Returns how many connections the members have opened to each other so far."""
    return sum(count.opened for count in running.call(running.target.links.counts()).values())


def is_in_force(name, running, cluster, block, old_leader, old_connections):
    """Looks at the cluster, where it can, and not at what the fault says of itself."""
    target, first = running.target, (*block.members, "m1")[0]
    client, member = cluster.client(first), (target.members | target.spares)[first]
    looks = {
        "move-leader": lambda: cluster.wait_for_leader() != old_leader,
        "compact": lambda: refuses(lambda: client.get("k", revision=1), "compacted"),
        "defragment": lambda: all(cluster.metric(name, DEFRAGMENTATIONS) for name in block.members),
        "no-space": lambda: refuses(lambda: client.put("full", "1"), "space"),
        "switch-auth": lambda: refuses(lambda: cluster.client(user="").get("k")),
        "grow": lambda: len(client.call("Cluster/MemberList").members) > len(cluster.members),
        "snapshot-recovery": lambda: cluster.metric(first, "etcd_network_snapshot_receive_success"),
        "clock": lambda: abs(running.call(member.wall_clock()) - target.now().timestamp()) > 5,
        "failing-disk": lambda: refuses(lambda: client.put("lost", "1")) or member.disk_counts().refused,
        "slow-disk": lambda: refuses(lambda: client.put("slow", "1")) or member.disk_counts().slowed,
    }
    if name in looks:
        return looks[name]()
    if name in DOWN:
        return not any(target.members[name].running for name in block.members)
    if name == "reset":
        cluster.sleep(0.3)  # in which the members dial again
        return peer_connections(running) > old_connections
    if name == "client-reset":
        return block.proof == ["a connection of ours broke"]
    if name in ("stalled-disk", "stalled-database", "unread-log"):
        cluster.sleep(1)
        return member.disk_counts().held
    return any(map(target.links.is_held, target.links.all()))


def simulated_cases():
    for spec, seeds in (("simulated", (1, 2, 3, 4)), ("simulated:etcd:3.7.4", (2,))):
        target = provide(Plan(spec, nodes=5))
        for (name, fault), seed in product(known_faults().items(), seeds):
            marks = [] if seed == 1 else [pytest.mark.nightly, pytest.mark.needs("go")]
            if fault.refusal(target.capabilities, target.member_names) is None:
                yield pytest.param(name, spec, seed, marks=marks)


def undeclared_writes(result, fault):
    """Returns the RPCs that anybody but the test sent during the fault, and that it does not declare."""
    (record,), own = result.directory.faults(), members_of(result.directory).scenario.clients
    sent = {
        line["rpc"]
        for line in read_lines(result.directory.history_file)
        if "rpc" in line and line["client"] not in own
        if record["start_ns"] <= line.get("call_ns", -1) <= record["end_ns"]
    }
    return sent - READS - set(declaration_of(fault).sends)


@pytest.mark.integration
@pytest.mark.gauntlet_expect("valid", "unknown")
@pytest.mark.parametrize(("name", "target", "seed"), list(simulated_cases()))
def test_it_is_in_force_at_the_first_line_and_sends_only_what_it_declares(start, name, target, seed):
    fault = known_faults()[name]
    running = start(target=target, seed=seed, faults=name, nodes=5 if fault.least_members > 3 else 3)
    members = ["follower"] if name == "move-leader" else []
    with suppress(RunFailed), running.scenario() as cluster:
        revision = cluster.client().put("k", "1")
        old_leader, old_connections = cluster.wait_for_leader(), peer_connections(running)
        with cluster.fault(name, *members) as block:
            assert is_in_force(name, running, cluster, block, old_leader, old_connections)
            cluster.sleep(0.5)
        if not declaration_of(fault).sends and "disk" not in name:  # nor anything that is not recorded
            assert cluster.client().put("k", "2") == revision + 1
    assert cluster.result.verdict == "valid" or "took no effect" in cluster.result.headline
    assert not undeclared_writes(cluster.result, fault)


def test_one_that_the_target_lacks_is_refused_with_the_reason(start):
    with start().scenario() as cluster:
        cluster.client().put("k", "1")
        with pytest.raises(ScenarioError, match="crowd needs members that are local"), cluster.fault("crowd"):
            pass
