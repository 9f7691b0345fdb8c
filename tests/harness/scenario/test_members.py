"""Members that a test adds, removes, takes down or restores."""

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.scenario import ScenarioError
from gauntlet.harness.targets import TargetError
from gauntlet.workloads.registry import BUILT_IN

LOAD = {"workload": "register", "faults": "none", "duration": 1, "rate": 30, "clients": 4}
MIXING = [kind.name() for kind in BUILT_IN if kind.mixes and not (kind.makes_users or kind.stress)]


def members_asked(result):
    return {
        name
        for name in ("m1", "m2", "m3", "m4")
        if f'"member":"{name}"' in result.directory.history_file.read_text()
    }


@pytest.mark.parametrize(
    "workload",
    [
        pytest.param("mixed", marks=pytest.mark.integration),
        *(pytest.param(name, marks=pytest.mark.nightly) for name in MIXING),
    ],
)
def test_the_load_and_the_checks_follow_the_members(start, workload):
    with start(faults="none").scenario(workload=workload, clients=13, rate=30) as cluster:
        removed = cluster.remove_member("leader")
        assert (cluster.add_member(), len(cluster.members)) == ("m4", 3)
        cluster.sleep(2)
        assert cluster.client("m4").put("k", "1")
    results = cluster.result.record
    assert results.faults["by_name"] == {"add-member": 1, "remove-member": 1}
    hashes = next(check for check in results.checks if check.name == "hashes").details["members"]
    assert hashes.keys() == {"m1", "m2", "m3", "m4"} - {removed}


@pytest.mark.integration
def test_a_removed_machine_can_join_again(start):
    with start(nodes=2).scenario() as cluster:
        cluster.remove_member("m1")
        with pytest.raises(ScenarioError, match="m2 cannot be removed"):
            cluster.remove_member("m2")
        assert [cluster.add_member() for _ in range(4)] == ["m3", "m4", "m5", "m1"]
        with pytest.raises(ScenarioError, match="no machine for more than 5"):
            cluster.add_member()


def test_a_run_leaves_out_a_member_that_is_down_and_says_so(start):
    running = start()
    down = running.target.members["m2"]
    running.call(down.kill())
    result = running.run(**LOAD | {"faults": "client-cut", "duration": 3})
    result.check()
    assert members_asked(result) == {"m1", "m3"}
    assert result.record.caveats == ["down from the start, and so not examined: m2"]
    assert list(running.endpoints) == ["m1", "m2", "m3"]
    for member in ("m1", "m3"):
        running.call(running.target.members[member].kill())
    with pytest.raises(TargetError, match="every member is down"):
        running.run(**LOAD)


@pytest.mark.parametrize("target", ["simulated", pytest.param("etcd:3.7.4", marks=pytest.mark.nightly)])
@pytest.mark.parametrize("seconds", [0, 2])
def test_a_member_that_a_client_removes_has_not_crashed(start, target, seconds):
    with start(target=target).scenario() as cluster:
        gone = cluster.followers()[0]
        number = cluster.client(gone).call("Maintenance/Status").header.member_id
        cluster.sleep(6)  # etcd removes no member before the others have been connected for five seconds
        cluster.client("leader").call("Cluster/MemberRemove", ID=number)
        cluster.sleep(seconds)
        cluster.client("leader").call("KV/Put", key="k", value="1")
    assert set(cluster.members) == {"m1", "m2", "m3"} - {gone}


def test_a_fault_is_proven_between_the_members_that_are_left(start):
    with start().scenario() as cluster:
        cluster.remove_member("m1")
        with cluster.fault("latency", "m2") as slow:
            pass
    (proof,) = slow.proof
    assert proof.startswith(("the members' link from m2 to m3", "the members' link from m3 to m2"))


@pytest.mark.parametrize("target", ["simulated", pytest.param("reference", marks=pytest.mark.nightly)])
def test_a_member_that_the_test_removed_by_itself_has_not_crashed(start, target):
    running = start(target=target)
    with running.scenario() as cluster:
        leader, gone = cluster.wait_for_leader(), cluster.followers()[0]
        number = cluster.client(gone).call("Maintenance/Status").header.member_id
        cluster.sleep(6)  # etcd removes no member before the others have been connected for five seconds

    async def remove():
        async with running.target.connect(running.direct_endpoints[leader], 10) as client:
            await client.member_remove(number)

    running.call(remove())
    result = running.run(**LOAD)
    result.check()
    assert members_asked(result) == running.endpoints.keys() == {"m1", "m2", "m3"} - {gone}


@pytest.mark.integration
@pytest.mark.parametrize("auth", [False, True])
def test_a_restore_begins_another_history(start, auth):
    with start(auth=auth, nodes=2).scenario(workload="register", rate=20) as cluster:
        client = cluster.client()
        lease = client.grant(600)
        client.put("k", "saved", lease=lease)
        snapshot, watch = cluster.save_snapshot("m2"), client.watch("k")
        client.revoke(lease)
        assert watch.take()[0].value is None
        cluster.restore_snapshot(snapshot)
        assert (client.get("k"), client.keep_alive(lease)) == ("saved", 600)
        with pytest.raises(ScenarioError, match="or the cluster restored"):
            watch.take()
    assert [result.verdict for result in cluster.results] == ["valid", "valid"]


@pytest.mark.integration
def test_a_restore_that_loses_keys_fails(start, monkeypatch):
    running = start(nodes=1)
    disk = running.target.members["m1"].disk
    unpack = disk.unpack
    with running.scenario() as cluster:
        cluster.client().put("k", "1")
        old = cluster.save_snapshot()
        cluster.client().put("k", "2")
        monkeypatch.setattr(disk, "unpack", lambda _snapshot, *rest: unpack(old, *rest))
        with pytest.raises(RunFailed, match="m1 was restored to revision 2, not 3"):
            cluster.restore_snapshot(cluster.save_snapshot())


@pytest.mark.parametrize("target", ["simulated", pytest.param("reference", marks=pytest.mark.nightly)])
def test_a_spare_has_links_only_while_it_is_a_member(start, target):
    running = start(target=target, faults="none")

    def linked():
        return {end for link in running.target.links.all() for end in (link.dialer, link.target)} - {"client"}

    assert running.target.spares
    assert linked() == {"m1", "m2", "m3"}
    with running.scenario() as cluster:
        added = cluster.add_member()
        assert linked() == {"m1", "m2", "m3", added}
        cluster.remove_member("m2")
        assert linked() == {"m1", "m3", added}
