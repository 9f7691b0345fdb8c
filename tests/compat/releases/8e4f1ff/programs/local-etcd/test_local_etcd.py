from base64 import b64decode, b64encode

import pytest
import requests


@pytest.mark.gauntlet(workload="register", faults="isolate", duration=8, clients=6, rate=100)
def test_no_stale_read_from_an_isolated_member(gauntlet_run):
    gauntlet_run.check()


def test_a_write_survives_a_crash_of_all_members(gauntlet_cluster):
    cluster = gauntlet_cluster
    kv(cluster.endpoints["m1"], "put", key=b"order/1", value=b"paid")

    for member in cluster.target.members.values():
        cluster.call(member.kill())
    for member in cluster.target.members.values():
        cluster.call(member.restart())
    cluster.call(cluster.target.wait_healthy(timeout=120))

    for endpoint in cluster.endpoints.values():
        [found] = kv(endpoint, "range", key=b"order/1")["kvs"]
        assert b64decode(found["value"]) == b"paid"


def kv(endpoint, method, **fields):
    """A call to etcd's JSON gateway. Any etcd client can use the endpoint, which is HOST:PORT."""
    body = {name: b64encode(value).decode() for name, value in fields.items()}
    response = requests.post(f"http://{endpoint}/v3/kv/{method}", json=body, timeout=30)
    response.raise_for_status()
    return response.json()
