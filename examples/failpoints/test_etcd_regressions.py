"""Regression tests for four bugs of etcd, each after the test of etcd's that it names."""

import pytest
from gauntlet.harness.scenario import RpcError
from gauntlet.harness.testing import ClusterUnderTest

pytestmark = pytest.mark.gauntlet(failpoints=True)


@pytest.mark.gauntlet(flags=["--compaction-batch-limit=10"])
def test_a_crash_in_a_compaction_keeps_the_revision(gauntlet_cluster: ClusterUnderTest) -> None:
    """TestReproduce17780. The first batch removes the newest revision, which is a deletion."""
    with gauntlet_cluster.scenario() as cluster:
        victim = cluster.followers()[0]
        client = cluster.client(victim)
        for key in "abcdefg":
            client.put(key, "x")
        for key in "cde":
            newest = client.call("KV/DeleteRange", key=key).header.revision
        with (
            cluster.failpoint(victim, point="compactBeforeSetFinishedCompact", terms="panic"),
            pytest.raises(RpcError),
        ):
            client.call("KV/Compact", revision=newest, physical=True)
        assert client.call("KV/Range", key="a").header.revision == newest


@pytest.mark.gauntlet(nodes=1, flags=["--compaction-batch-limit=1", "--compaction-sleep-interval=100ms"])
def test_a_slow_compaction_rests_between_batches(gauntlet_cluster: ClusterUnderTest) -> None:
    """TestReproduce19406. Writes get their turn only in those rests."""
    with gauntlet_cluster.scenario() as cluster:
        client, batches = cluster.client(timeout=30), 21
        for number in range(batches):
            newest = client.put(f"k{number}", "x")
        with cluster.failpoint("m1", point="compactAfterAcquiredBatchTxLock", terms="sleep(100)"):
            client.call("KV/Compact", revision=newest, physical=True)
        name = "etcd_debugging_mvcc_db_compaction_{}_duration_milliseconds_sum"
        total, locked = (cluster.metric("m1", name.format(part)) or 0 for part in ("total", "pause"))
        assert total - locked >= 100 * batches


@pytest.mark.gauntlet(flags=["--snapshot-count=10", "--snapshot-catchup-entries=5"])
def test_defragmenting_during_a_snapshot_loses_nothing(gauntlet_cluster: ClusterUnderTest) -> None:
    """TestIssue20271. The defragmentation must not replace the file that the snapshot has brought."""
    with gauntlet_cluster.scenario() as cluster:
        client, late = cluster.client(), cluster.followers()[0]
        with cluster.failpoint(late, point="applyAfterOpenSnapshot", terms='sleep("3s")') as opened:
            with cluster.fault("isolate", late):
                for number in range(30):
                    client.put(f"k{number}", "x")
            cluster.wait_until(opened.hits)
            cluster.client(late, timeout=30).call("Maintenance/Defragment")
        client.put("k0", "again")
        cluster.restart_member(late)
        assert cluster.client(late).get_prefix("k") == cluster.client("leader").get_prefix("k")


@pytest.mark.gauntlet(nodes=1)
def test_a_failed_defragmentation_leaves_a_working_member(gauntlet_cluster: ClusterUnderTest) -> None:
    """TestDefragNoSpace."""
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client(timeout=10)
        with cluster.failpoint("m1", point="defragOpenFileError", terms='return("disk is full")'):
            with pytest.raises(RpcError, match="disk is full"):
                client.call("Maintenance/Defragment")
            client.put("k", "1")
            assert client.get("k") == "1"
