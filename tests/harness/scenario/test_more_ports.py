"""Ten more of etcd's tests, rewritten by their intent.

They have the lowest SHA-256 of their names, among the 126 other tests in etcd's folders e2e, integration and
common that stop, restart, pause or partition a member, drop connections or arm a failpoint in their own body.
Two test the Go client's cache `leasing`, and are reduced to what that needs of the store.
"""

import asyncio

import pytest
from gauntlet.harness.scenario import RpcError, ScenarioError, compare, get, put

mark = pytest.mark.gauntlet
pytestmark = [mark(target="etcd:3.7.4", seed=1), pytest.mark.nightly, pytest.mark.needs("etcd")]


@mark(nodes=1)
def test_a_read_of_a_stopped_member_fails(gauntlet_cluster):
    """TestKVGetStoppedServerAndClose."""
    with gauntlet_cluster.scenario() as cluster:
        cluster.stop_member("m1")
        with pytest.raises(RpcError, match="UNAVAILABLE"):
            cluster.client(timeout=1).get("k")


def own_and_read(client, key, lease):
    unowned = compare(f"owners/{key}", "create", "=", 0)
    response = client.txn([unowned], [get(key), put(f"owners/{key}", lease=lease)], [get(key)])
    return response.responses[0].response_range


@mark(nodes=1)
def test_an_owner_keeps_its_key_while_the_member_is_down(gauntlet_cluster):
    """TestLeasingGetWithOpts."""
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client()
        client.put("k", "abc")
        cached = own_and_read(client, "k", client.grant(60, renew=True))
        revocations = client.watch("owners/k")
        cluster.stop_member("m1")
        assert cached.kvs[0].value == b"abc"
        with pytest.raises(ScenarioError, match="0 of 1 events"):
            revocations.take(timeout=1)


@mark(nodes=1)
def test_an_owner_reads_rightly_while_its_connections_break(gauntlet_cluster):
    """TestLeasingReconnectNonOwnerGet."""
    with gauntlet_cluster.scenario() as cluster:
        client, cached = cluster.client(), {}
        lease = client.grant(60, renew=True)
        for key in "aceg":
            client.put(key, key)
        with cluster.fault("client-reset", "m1", every_seconds=0.05):
            for key in "abcdefghij":
                cached[key] = cluster.wait_until(lambda key=key: own_and_read(client, key, lease))
        for key, response in cached.items():
            assert response.kvs == client.call("KV/Range", key=key).kvs


def test_revisions_rise_through_partitions_of_the_leader(gauntlet_cluster):
    """TestRevisionMonotonicWithLeaderPartitions. The checks of the history judge the revisions."""
    with gauntlet_cluster.scenario(workload="register") as cluster:
        for _ in range(5):
            cluster.sleep(1)
            with cluster.fault("isolate", "leader"):
                cluster.sleep(1)
    assert cluster.result.record.faults["took_effect"] == 5


def test_revisions_rise_through_restarts(gauntlet_cluster):
    """TestRevisionMonotonicWithRestarts."""
    with gauntlet_cluster.scenario(workload="register") as cluster:
        for turn in range(5):
            cluster.sleep(1)
            with cluster.fault("restart", cluster.members[turn % 3]):
                cluster.sleep(1)
    assert cluster.result.record.faults["took_effect"] == 5


@mark(nodes=1)
def test_watches_are_cancelled_while_connections_break(gauntlet_cluster):
    """TestWatchOverlapDropConnContextCancel."""

    async def watch_once(cluster):
        watch = await cluster.client(timeout=20).watch("k", start_revision=1)
        (event,) = await watch.take()
        await watch.cancel()
        return event.value

    async def steps():
        async with gauntlet_cluster.scenario() as cluster:
            await cluster.client().put("k", "1")
            async with cluster.fault("client-reset", "m1"):
                assert await asyncio.gather(*(watch_once(cluster) for _ in range(100))) == ["1"] * 100

    asyncio.run(steps())


@pytest.mark.gauntlet_expect("invalid")
@mark(flags=["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"])
def test_the_hash_check_finds_a_corrupt_member(gauntlet_cluster):
    """TestCompactHashCheckDetectCorruption."""
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client("m1")
        revisions = [client.put(f"k{number}", "original") for number in range(10)]
        victim = client.call("Maintenance/Status").header.member_id
        cluster.stop_member("m1")
        database = cluster.data_directory("m1") / "member" / "snap" / "db"
        database.write_bytes(database.read_bytes().replace(b"original", b"replaced"))
        cluster.restart_member("m1")
        client.compact(revisions[4])
        (alarm,) = cluster.wait_until(lambda: client.call("Maintenance/Alarm").alarms)
        assert alarm.memberID == victim


@mark(nodes=2)
def test_a_renewal_that_requires_a_leader_ends_without_one(gauntlet_cluster):
    """TestLeaseWithRequireLeader."""
    with gauntlet_cluster.scenario() as cluster:
        strict, patient = cluster.client("m1", require_leader=True), cluster.client("m1")
        lease = patient.grant(60)
        assert strict.keep_alive(lease) == patient.keep_alive(lease) == 60
        cluster.stop_member("m2")
        ended = {"grpc_method": "LeaseKeepAlive", "grpc_code": "Unavailable"}
        assert cluster.wait_until(lambda: cluster.metric("m1", "grpc_server_handled_total", **ended)) == 1
        with pytest.raises(RpcError, match="no leader"):
            strict.keep_alive(lease)


def test_renewals_go_on_after_a_restart(gauntlet_cluster):
    """TestLeaseKeepAliveHandleFailure."""
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client("m1")
        lease = client.grant(20, renew=True)
        with cluster.fault("restart", "m1"):
            with pytest.raises(RpcError):
                client.keep_alive(lease)
            cluster.sleep(4)
        cluster.wait_until(lambda: client.time_to_live(lease) >= 19)


@mark(tls=True)
def test_another_member_leads_after_a_stop(gauntlet_cluster):
    """TestWaitLeader_MemberStop."""
    with gauntlet_cluster.scenario() as cluster:
        old = cluster.stop_member("leader")
        assert cluster.wait_for_leader() != old
