"""A prefix at which other clients keep keys, and the cost of logins to them."""

import json
import threading

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.confinement.existing_keys import SAMPLE
from support.bystander import PASSWORD, Bystander

pytestmark = pytest.mark.integration

LOAD = "--workload register --faults none --clients 2 --rate 50 --duration 0.5"
LEASE = 4242


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Bystander("reference", tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.call("Lock/Lock", name=b"/leader", lease=LEASE)
        cluster.call("Election/Campaign", name=b"/jobs/elected", lease=LEASE, value=b"me")
        cluster.call("KV/Put", key=b"/registry/secrets/default/a", value=b"k8s\0\n\x0c")
        cluster.call("KV/Put", key=b"/crds/default/a", value=b'{"apiVersion":"a/v1","kind":"A"}')
        cluster.call("KV/Put", key=b"/config/beef", value=b"no lock: it has another lease", lease=LEASE)
        for number in range(SAMPLE + 1):
            cluster.call("KV/Put", key=b"/used/run-0123456789ab/%d" % number)
        cluster.call("KV/Put", key=b"/used/run-17")
        cluster.call("KV/Put", key=b"/unused/run-0123456789ab")
        yield cluster


@pytest.fixture
def gauntlet(cluster, tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)

    def gauntlet(command, prefix):
        code = call([*command.split(), "--target", cluster.target, "--prefix", prefix])
        return code, "".join(capfd.readouterr())

    return gauntlet


@pytest.mark.parametrize(
    ("prefix", "why"),
    [
        *((prefix, "/leader is the name of a lock") for prefix in ("/leader", "/leader/", "/leader/tests")),
        ("/jobs/elected", "or an election in use"),
        *(
            (f"/registry{rest}", "API server")
            for rest in ("", "/secrets", "/secrets/default", "/secrets/new")
        ),
        ("/crds", "API server"),
    ],
)
def test_certain_harm_is_refused_before_any_write(cluster, gauntlet, prefix, why):
    before = cluster.keys()
    code, said = gauntlet(f"run {LOAD}", prefix)
    assert (code, cluster.keys()) == (3, before)
    assert why in said
    assert "--allow-used-prefix" in said


@pytest.mark.parametrize("command", ["hunt --for 1s", "conformance --area kv", "bench --load put"])
def test_by_every_command(gauntlet, command):
    code, said = gauntlet(command, "/leader")
    assert code == 3
    assert "/leader is the name of a lock" in said


@pytest.mark.parametrize(
    ("prefix", "options", "warning"),
    [
        ("/leader", "--allow-used-prefix", "warning: /leader is the name of a lock"),
        ("/config", "", "warning: /config/ holds 1 key of other clients"),
        ("/used", "", "warning: /used/ holds 1 key of other clients"),
        ("/unused", "", ""),
        ("/registry/gauntlet", "", ""),
    ],
)
def test_other_keys_get_a_warning(gauntlet, prefix, options, warning):
    code, said = gauntlet(f"run {LOAD} {options}", prefix)
    assert code in (0, 2)
    assert ("warning" in said, warning in said, options in said) == (bool(warning), True, True)


def test_another_client_can_log_in_beside_a_run(tmp_path, monkeypatch):
    """At etcd's default cost, and with a timeout that is shorter than a login."""
    monkeypatch.setenv("ETCDCTL_USER", f"limited:{PASSWORD}")
    with Bystander("reference", tmp_path / "cluster", auth=True, flags=["--bcrypt-cost=10"]) as cluster:
        over, tokens = threading.Event(), []

        def log_in():
            while not over.wait(0.3):
                tokens.append(None)
                tokens[-1] = cluster.call("Auth/Authenticate", name="root", password=PASSWORD).token

        (other := threading.Thread(target=log_in)).start()
        try:
            options = f"--faults none --rate 200 --duration 2 --timeout 40ms --out {tmp_path}/run"
            assert call(["run", "--target", cluster.target, *options.split()]) in (0, 2)
        finally:
            over.set()
            other.join()
    lines = list(map(json.loads, (tmp_path / "run/history.jsonl").read_text().splitlines()))
    assert [line["outcome"] for line in lines if line.get("rpc") == "Auth/Authenticate"] == ["ok"]
    assert any(line.get("rpc") == "KV/Put" and line["outcome"] == "ok" for line in lines)
    assert tokens
    assert all(tokens)
