import pytest
from gauntlet.harness.scenario import RpcError
from gauntlet.harness.testing import ClusterUnderTest


def test_a_minority_refuses_reads(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario(workload="kv") as cluster:
        cluster.client().put("k", "1")
        with cluster.fault("isolate", "leader") as cut:
            cluster.client(cluster.wait_for_leader()).put("k", "2")
            with pytest.raises(RpcError):
                cluster.client(cut.members[0]).get("k")


def test_writes_stop_without_a_quorum_and_resume(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario(workload="register") as cluster:
        first, second = cluster.followers()
        with cluster.fault("isolate", first):
            cluster.client().put("k", "two of three")
            with cluster.fault("pause", second):
                cluster.wait_until(lambda: cluster.leader() is None)
                with pytest.raises(RpcError):
                    cluster.client().put("other", "one of three")
            cluster.client(cluster.wait_for_leader()).put("k", "two of three again")
        assert cluster.client(first).get("k") == "two of three again"


def test_a_write_that_timed_out_may_have_happened(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario() as cluster:
        impatient = cluster.client("m1", timeout=1)
        impatient.put("k", "1")
        with cluster.toxic("m1", type="latency", attributes={"latency": 2000}, stream="downstream"):
            with pytest.raises(RpcError) as raised:
                impatient.put("k", "2")
            assert not raised.value.definite
            assert cluster.client("m2").get("k") == "2"
