"""Failure tests of Python projects, rewritten by their intent, with those projects' own clients.

pyetcd is the maintained fork of python-etcd3. It cannot share a process with aetcd, because both bring etcd's
protobuf messages, so `tox -e ports` runs them apart.
"""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing, suppress
from pathlib import Path

import pytest
import requests
from gauntlet.harness.tools.ports import PortPool
from support.needs import need

pytestmark = [
    pytest.mark.gauntlet(target="etcd:3.7.4", seed=1),
    pytest.mark.nightly,
    pytest.mark.needs("etcd"),
]


def at(endpoint):
    host, _, port = endpoint.rpartition(":")
    return {"host": host, "port": int(port)}


def test_etcd3_reads_serializably_without_a_quorum(gauntlet_cluster):
    etcd3 = pytest.importorskip("pyetcd")
    with (
        gauntlet_cluster.scenario() as cluster,
        etcd3.client(**at(cluster.endpoints["m1"]), timeout=5) as client,
    ):
        client.put("k", "1")
        with cluster.fault("pause", "m2", "m3"):
            assert client.get("k", serializable=True)[0] == b"1"


def test_etcd3_fails_over_in_a_watch(gauntlet_cluster):
    etcd3 = pytest.importorskip("pyetcd")
    with gauntlet_cluster.scenario() as cluster:
        members = {
            etcd3.Endpoint(**at(endpoint), secure=False): name for name, endpoint in cluster.endpoints.items()
        }
        with etcd3.MultiEndpointEtcd3Client(list(members), timeout=5, failover=True) as client:
            events, cancel = client.watch("k")
            with cluster.fault("kill", members[client.endpoint_in_use]):
                with pytest.raises(etcd3.exceptions.ConnectionFailedError):
                    next(events)
                cancel()
                cluster.wait_for_leader()
                events, cancel = client.watch("k")
                client.put("k", "1")
                assert next(events).value == b"1"
                cancel()


def test_aetcd_reads_serializably_without_a_quorum(gauntlet_cluster):
    aetcd = pytest.importorskip("aetcd")

    async def steps():
        async with (
            gauntlet_cluster.scenario() as cluster,
            aetcd.Client(**at(cluster.endpoints["m1"])) as client,
        ):
            await client.put(b"k", b"1")
            async with cluster.fault("pause", "m2", "m3"):
                assert (await client.get(b"k", serializable=True)).value == b"1"

    asyncio.run(steps())


def test_tooz_drops_a_member_that_is_cut_off(gauntlet_cluster):
    coordination = pytest.importorskip("tooz.coordination")
    with gauntlet_cluster.scenario() as cluster:
        url = "etcd3+http://{}?timeout=3&membership_timeout=3&api_version=v3"
        near, far = (
            coordination.get_coordinator(url.format(cluster.endpoints_of(name)["m1"]), name.encode())
            for name in ("near", "far")
        )
        for coordinator in near, far:
            coordinator.start(start_heart=True)
            coordinator.join_group_create(b"team")
        assert near.get_members(b"team").get() == {b"near", b"far"}
        with cluster.fault("app-cut", "far"):
            cluster.wait_until(lambda: near.get_members(b"team").get() == {b"near"})
        near.stop()
        far.stop()


def test_patroni_stays_primary_while_etcd_is_down(gauntlet_cluster):
    pytest.importorskip("patroni")
    programs = subprocess.check_output([need("postgresql"), "--bindir"], text=True).strip()

    def primary():
        with suppress(requests.RequestException):
            if (response := requests.get(f"http://{api}/primary", timeout=2)).ok:
                return response.json()
        return {}

    with (
        closing(PortPool()) as ports,
        tempfile.TemporaryDirectory() as home,
        gauntlet_cluster.scenario() as cluster,
    ):
        api = f"127.0.0.1:{ports.take()}"
        settings = {
            "scope": "shop",
            "name": "a",
            "etcd3": {"hosts": list(cluster.endpoints.values())},
            "restapi": {"listen": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 3, "failsafe_mode": True},
                "initdb": ["no-sync"],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{ports.take()}",
                "bin_dir": programs,
                "data_dir": f"{home}/data",
                "pgpass": f"{home}/pass",
                "parameters": {"unix_socket_directories": home},
                "authentication": {"superuser": {"username": "a"}, "replication": {"username": "b"}},
            },
        }
        Path(home, "patroni.yml").write_text(json.dumps(settings))
        user = None if os.getuid() else "nobody"  # PostgreSQL refuses to run as root
        if user:
            shutil.chown(home, user)
        with subprocess.Popen(
            [sys.executable, "-m", "patroni", "patroni.yml"], cwd=home, user=user
        ) as daemon:
            try:
                cluster.wait_until(
                    lambda: cluster.client().get("/service/shop/failsafe") and primary(), timeout=60
                )
                with cluster.fault("pause", *cluster.members):
                    cluster.wait_until(lambda: primary().get("failsafe_mode_is_active"))
                assert cluster.wait_until(primary)["role"] == "primary"
            finally:
                daemon.terminate()
