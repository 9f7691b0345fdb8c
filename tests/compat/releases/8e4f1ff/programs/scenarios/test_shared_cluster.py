"""These tests share one cluster, which the module's mark describes."""

import pytest
from gauntlet.harness.scenario import compare, put
from gauntlet.harness.testing import ClusterUnderTest

pytestmark = pytest.mark.gauntlet(nodes=3, timeout=3)


def test_a_lease_expires_when_its_holder_is_cut_off(gauntlet_module_cluster: ClusterUnderTest) -> None:
    with gauntlet_module_cluster.scenario() as cluster:
        holder, observer = cluster.client("m1"), cluster.client("m2")
        lease = holder.grant(ttl=3)
        holder.put("services/a", "alive", lease=lease)
        assert holder.keep_alive(lease) > 0
        with cluster.fault("client-cut", "m1"):
            cluster.wait_until(lambda: observer.get("services/a") is None)
        assert holder.keep_alive(lease) == 0


def test_only_one_claim_succeeds_on_a_slow_network(gauntlet_module_cluster: ClusterUnderTest) -> None:
    with gauntlet_module_cluster.scenario() as cluster:
        is_free = compare("owner", "version", "=", 0)
        with cluster.fault("latency", *cluster.members, latency_ms=25, jitter_ms=0):
            claims = [cluster.client(name).txn([is_free], [put("owner", name)]) for name in cluster.members]
        assert [claim.succeeded for claim in claims] == [True, False, False]
