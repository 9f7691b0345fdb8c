"""Any client library can connect to `endpoints`. A simulated cluster has none."""

import etcd3gw
from gauntlet.harness.testing import ClusterUnderTest


def test_our_client_outlives_a_change_of_leader(gauntlet_cluster: ClusterUnderTest) -> None:
    with gauntlet_cluster.scenario() as cluster:
        host, _, port = cluster.endpoints[cluster.followers()[0]].rpartition(":")
        client = etcd3gw.client(host=host, port=int(port), api_path="/v3/", timeout=5)
        with client.session:
            client.put("k", "1")
            with cluster.fault("kill", "leader"):
                cluster.wait_for_leader()
                client.put("k", "2")
            assert client.get("k") == [b"2"]
