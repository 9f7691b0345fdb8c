"""Clients with names are judged, and cut off, one by one."""

from contextlib import suppress

import etcd3gw
import pytest
from etcd3gw.exceptions import Etcd3Exception
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.scenario import RpcError, ScenarioError, compare, put
from support.needs import need

LOCKS = ["/locks/door=/room/"]
NOT_JUDGED = "the lock /locks/door was not judged"


def acquire(client, ttl):
    take = put("/locks/door", "held", lease=client.grant(ttl, renew=True))
    return client.txn([compare("/locks/door", "create", "=", 0)], [take])


def lose_the_lock(cluster, is_fenced):
    one, two = cluster.client(name="writer"), cluster.client(name="two")
    token = acquire(one, 2).header.revision
    cluster.sleep(5)
    one.put("/room/x", "one")
    with cluster.fault("app-cut", "writer"):
        with pytest.raises(RpcError, match="cut off"):
            one.get("k")
        cluster.wait_until(lambda: two.get("/locks/door") is None)
        assert acquire(two, 60).succeeded
    one.txn([compare("/locks/door", "create", "=", token)] if is_fenced else [], [put("/room/x", "late")])


@pytest.mark.gauntlet_expect("invalid")
def test_a_write_under_a_lost_lock_is_blamed_on_its_client(start):
    with (
        pytest.raises(RunFailed, match=r"lost lock: writer"),
        start(nodes=1).scenario(locks=LOCKS) as cluster,
    ):
        lose_the_lock(cluster, is_fenced=False)


def test_a_fenced_write_is_valid(start):
    with start(nodes=1).scenario(locks=LOCKS) as cluster:
        lose_the_lock(cluster, is_fenced=True)
    assert cluster.result.record.caveats == []


def test_a_lock_without_named_clients_is_said_to_be_unjudged(start):
    with start(nodes=1).scenario(locks=LOCKS) as cluster:
        acquire(cluster.client(), 5)
        cluster.client().put("/room/x", "1")
    assert cluster.result.record.caveats[0].startswith(NOT_JUDGED)


def test_a_watch_resumes_after_its_client_was_cut_off(start):
    with start(nodes=1, auth=True).scenario() as cluster:
        near, far = (cluster.client(name=name).watch("k") for name in ("near", "far"))
        with cluster.fault("app-cut", copy="far") as cut:
            cluster.client().put("k", "1")
            events = near.take()
            with pytest.raises(ScenarioError, match="0 of 1"):
                far.take(timeout=1)
        assert far.take() == events
    assert cut.proof[0].startswith("1 of its")


@pytest.mark.gauntlet_expect("unknown")
def test_cutting_off_a_name_that_nobody_uses_is_no_pass(start):
    def steps(cluster):
        cluster.client(name="idle")
        with cluster.fault("app-cut", "idle"):
            cluster.client().put("k", "1")

    with pytest.raises(RunFailed, match="app-cut took no effect"), start(nodes=1).scenario() as cluster:
        steps(cluster)


def connect(cluster, name):
    host, _, port = (cluster.endpoints_of(name) if name else cluster.endpoints)["m1"].rpartition(":")
    return etcd3gw.client(host=host, port=int(port), api_path="/v3/", timeout=10)


@pytest.mark.integration
@pytest.mark.gauntlet_expect("invalid")
def test_two_client_libraries_in_one_process(start):
    def intrude(cluster, names):
        one, two = (connect(cluster, name) for name in names)
        with one.session, two.session, one.lock("door", ttl=60):
            two.put("/room/x", "1")

    running = start(target=f"etcd:{need('etcd')}", nodes=1)
    with running.scenario(locks=LOCKS) as cluster:
        intrude(cluster, ["", ""])
    assert cluster.result.record.caveats[0].startswith(NOT_JUDGED)
    with pytest.raises(RunFailed, match="two wrote"), running.scenario(locks=LOCKS) as cluster:
        intrude(cluster, ["one", "two"])
    with running.scenario() as cluster:
        one, two = connect(cluster, "one"), connect(cluster, "two")
        cluster.client().put("k", "1")
        cluster.restore_snapshot(cluster.save_snapshot())
        with one.session, two.session:
            with cluster.fault("app-cut", "one"):
                two.put("k", "2")
                with pytest.raises(Etcd3Exception):
                    one.get("k")
            assert one.get("k") == [b"2"]


@pytest.mark.nightly
@pytest.mark.gauntlet_expect("valid", "invalid")
@pytest.mark.parametrize(
    ("names", "verdict", "notes"),
    [(["", ""], "valid", 1), (["a", "b"], "valid", 0), (["a", "a"], "invalid", 0)],
)
def test_a_gap_between_watches_counts_only_within_one_name(start, names, verdict, notes):
    with suppress(RunFailed), start(target=f"etcd:{need('etcd')}", nodes=1).scenario() as cluster:
        for name in names:
            client = connect(cluster, name)
            watch = {"create_request": {"key": "aw=="}}
            with (
                client.session,
                client.session.post(client.get_url("/watch"), json=watch, stream=True) as response,
            ):
                lines = response.iter_lines(chunk_size=None)
                assert b"created" in next(lines)
                cluster.client().put("k", "seen")
                assert b"events" in next(filter(None, lines))
                with cluster.fault("client-cut", "m1"):
                    cluster.sleep(0.3)
            cluster.client().put("k", "missed")
    assert (cluster.result.verdict, len(cluster.result.record.notes)) == (verdict, notes)


def test_an_unnamed_writer_beside_a_named_holder_is_said_to_be_unjudged(start):
    with start(nodes=1).scenario(locks=LOCKS) as cluster:
        acquire(holder := cluster.client(name="a"), 5)
        holder.put("/room/x", "1")
        cluster.client().put("/room/x", "2")
    assert cluster.result.record.caveats[0].startswith(NOT_JUDGED)


@pytest.mark.integration
def test_a_lock_may_be_held_across_a_restore(start):
    with start(nodes=1).scenario(locks=LOCKS) as cluster:
        acquire(holder := cluster.client(name="a"), 5)
        cluster.restore_snapshot(cluster.save_snapshot())
        holder.put("/room/x", "1")
        holder.delete("/locks/door")
        acquire(cluster.client(name="b"), 5)
    assert [result.verdict for result in cluster.results] == ["valid", "valid"]
