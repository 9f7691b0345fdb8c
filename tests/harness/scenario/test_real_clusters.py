"""What only a real cluster has: other client libraries, TLS, a second thread, and other people's keys."""

import asyncio
import os
import subprocess

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.scenario import RpcError, ScenarioError
from support.needs import need

pytestmark = pytest.mark.integration

TOXICS = {
    "latency": {"latency": 50},
    "bandwidth": {"rate": 1},
    "slow_close": {"delay": 10},
    "timeout": {"timeout": 100},
    "reset_peer": {},
    "slicer": {"average_size": 10, "delay": 100},
    "limit_data": {"bytes": 10},
}


def test_etcdctl_is_recorded_under_tls_and_every_toxic_is_a_block(start):
    etcd = need("etcd")
    running = start(target=f"etcd:{etcd}", nodes=1, tls=True, auth=True, flags=["--bcrypt-cost=4"])

    async def steps():
        async with running.scenario() as cluster:
            command = [etcd.with_name("etcdctl"), "put", "k", "by etcdctl"]
            await asyncio.to_thread(subprocess.run, command, env=os.environ | cluster.environment, check=True)
            for type, attributes in TOXICS.items():
                async with cluster.toxic("m1", type=type, attributes=attributes):
                    pass
            values = await asyncio.gather(*(cluster.client().get("k") for _ in range(3)))
            assert values == ["by etcdctl"] * 3
        return cluster.result

    result = asyncio.run(steps())
    assert result.record.faults["took_effect"] == len(TOXICS)
    assert result.record.parts.application.verdict == "valid"


@pytest.mark.gauntlet_expect("unknown")
def test_on_an_external_cluster_a_scenario_keeps_to_its_prefix(start):
    theirs = start(target=f"etcd:{need('etcd')}", nodes=1)
    external = start(target=f"endpoints:{theirs.direct_endpoints['m1']}")
    with external.scenario() as cluster:
        client, key = cluster.client(), cluster.prefix + "k"
        client.put(key, "1", lease=client.grant(60))
        with cluster.fault("client-cut", cluster.wait_for_leader()), pytest.raises(RpcError):
            client.get(key)
    with pytest.raises(RunFailed, match="requests were not sent"), external.scenario() as cluster:
        try_everything(cluster)
    with theirs.scenario() as cluster:
        assert cluster.client().get_prefix("") == {}
        assert not cluster.client().call("Lease/LeaseLeases").leases


def try_everything(cluster):
    client = cluster.client()
    for step in (
        lambda: client.put("theirs", "1"),
        lambda: client.delete("", prefix=True),
        lambda: client.watch("theirs"),
        lambda: client.compact(1),
        lambda: client.call("Auth/AuthEnable"),
        lambda: cluster.remove_member("m1"),
        lambda: cluster.restore_snapshot(__file__),
        lambda: cluster.endpoints,
        cluster.save_snapshot,
        cluster.add_member,
    ):
        with pytest.raises(ScenarioError):
            step()
