"""The default run on three members with TLS, which a real kube-apiserver is using and compacting."""

import base64
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest
import requests
import support
from gauntlet.api.errors import RpcError
from support.bystander import SECRET, Bystander, leaks, real_etcd

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.needs("kube-apiserver"),
]


@contextmanager
def api_server(endpoints, tls, folder):
    """Gives a function that sends a request about the secrets of one namespace."""
    port = support.free_port()
    (folder / "tokens.csv").write_text("token,operator,1\n")
    flags = {
        "etcd-servers": endpoints,
        "etcd-compaction-interval": "2s",
        "etcd-cafile": tls / "ca.pem",
        **dict.fromkeys(("etcd-certfile", "tls-cert-file", "service-account-key-file"), tls / "cert.pem"),
        **dict.fromkeys(
            ("etcd-keyfile", "tls-private-key-file", "service-account-signing-key-file"), tls / "key.pem"
        ),
        **dict.fromkeys(("bind-address", "advertise-address"), "127.0.0.1"),
        "secure-port": port,
        "service-account-issuer": f"https://127.0.0.1:{port}",
        "endpoint-reconciler-type": "none",
        "token-auth-file": folder / "tokens.csv",
    }
    command = ["kube-apiserver", *(f"--{name}={value}" for name, value in flags.items())]
    with (
        (folder / "kube-apiserver.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log) as server,
        requests.Session() as session,
    ):
        session.trust_env, session.verify = False, str(tls / "ca.pem")
        session.headers["Authorization"] = "Bearer token"

        def ask(method, body=None, below="/secrets"):
            url = f"https://127.0.0.1:{port}/api/v1/namespaces/default{below}"
            response = session.request(method, url, json=body, timeout=support.DEADLINE)
            response.raise_for_status()
            return response.json()

        def serves():
            assert server.poll() is None, f"see {log.name}"
            with suppress(requests.RequestException):
                return ask("GET", below="")

        try:
            support.wait_until(serves, "kube-apiserver")
            yield ask
        finally:
            server.kill()


def test_the_run_is_valid_and_the_objects_are_intact(tmp_path, monkeypatch):
    tls, out = tmp_path / "etcd" / "tls", tmp_path / "run"
    with Bystander(real_etcd(), tmp_path / "etcd", nodes=3, tls=True) as used:
        endpoints = ",".join(f"https://{each}" for each in used.endpoints)
        for name, file in {"CACERT": "ca", "CERT": "cert", "KEY": "key"}.items():
            monkeypatch.setenv(f"ETCDCTL_{name}", str(tls / f"{file}.pem"))
        with api_server(endpoints, tls, tmp_path) as ask:
            secret = {"metadata": {"generateName": "s-"}, "data": {"a": base64.b64encode(SECRET).decode()}}
            created = [ask("POST", secret) for _ in range(50)]
            before = used.keys()
            command = [sys.executable, "-m", "gauntlet.harness", "run", "--target", f"endpoints:{endpoints}"]
            with subprocess.Popen([*command, "--seed", "1", "--out", out]) as run:
                while run.returncode is None:
                    created.append(ask("POST", secret))
                    with suppress(subprocess.TimeoutExpired):
                        run.wait(0.1)
            assert run.returncode == 0
            for each in created:
                assert ask("GET", below=f"/secrets/{each['metadata']['name']}") == each
        after = used.keys()
        assert before.keys() <= after.keys()
        assert [key for key in after.keys() - before.keys() if key.startswith(b"/gauntlet")] == []
        with pytest.raises(RpcError, match="compacted"):
            used.call("KV/Range", key=b"a", revision=int(created[80]["metadata"]["resourceVersion"]))
    assert leaks(out) == []
    assert b"/registry" not in (out / "history.jsonl").read_bytes()
