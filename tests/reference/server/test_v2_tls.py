"""The v2 API over TLS: certificates that name users, the proxy, and the client's SRV discovery."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import dns.resolver
import pytest
import support
from support.ctl_runs import Result, Run, member
from support.dns_server import resolver_of
from support.v2_servers import Server, witness

pytestmark = pytest.mark.integration

PROXY = "--proxy=on", "--proxy-dial-timeout=60000"  # a busy machine takes its time for a handshake


def test_a_certificate_names_the_user(
    authority: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    pairs = {name: authority.sign(name) for name in ("member", "root", "other")}
    endpoint, flags = support.lone_member(tmp_path / "data")
    url = f"https://{endpoint}"
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--enable-v2"]
    flags += [f"--cert-file={pairs['member'].cert}", f"--key-file={pairs['member'].key}"]
    flags += [f"--trusted-ca-file={authority.file}", "--client-cert-auth"]
    v2 = "ETCDCTL_API=2 --timeout=1m --total-timeout=1m --ca-file={} --cert-file={} --key-file={}"
    v3 = "--cacert={} --cert={} --key={}"

    async def session() -> None:
        for mode, name, command, code in [
            (v3, "root", "user add root:p", 0),
            (v2, "other", "user add root:p", 0),
            (v2, "other", "auth enable", 0),
            (v2, "other", "auth disable", 1),
            (v2, "root", "auth disable", 0),
            (v3, "root", "auth enable", 0),
            (v2, "other", "set /a x", 4),
            (v2, "root", "set /a x", 0),
        ]:
            options = mode.format(authority.file, pairs[name].cert, pairs[name].key)
            result = await Run(f"{options} {command}", url).ended()
            assert result.code == code, (name, command, result)

    with member(flags):
        asyncio.run(session())
        peers = "--initial-cluster=" + flags[flags.index("--initial-cluster") + 1]
        own = f"--cert-file={pairs['root'].cert}", f"--key-file={pairs['root'].key}"
        proxy = Server(tmp_path / "proxy")
        try:
            proxy.start(*PROXY, peers, f"--trusted-ca-file={authority.file}", *own).ready()
            assert proxy.get("/a", "root:p").status == 200
            assert proxy.get("/a").status == 401, "a proxy does not lend its certificate to its callers"
        finally:
            proxy.stop()


def test_a_proxy_with_tls_on_all_sides_is_found_in_dns(
    authority: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    pair, port = authority.sign("member"), support.free_port()
    files = f"cert-file={pair.cert}", f"key-file={pair.key}", f"trusted-ca-file={authority.file}"
    tls = [f"--{side}{flag}" for side in ("", "peer-") for flag in (*files, "client-cert-auth")]
    endpoint, flags = support.lone_member(tmp_path / "data")
    flags = [flag.replace("http:", "https:") for flag in flags]
    proxy = *PROXY, f"--listen-client-urls=https://127.0.0.1:{port}", f"--initial-cluster=m={flags[-1]}"
    v2 = f"ETCDCTL_API=2 --timeout=1m --total-timeout=1m --no-sync --ca-file={authority.file}"
    own = f"--{files[0]} --{files[1]}"
    records = {
        f"_etcd-client-ssl._tcp.{name}": [f"0 0 {port} 127.0.0.1."] for name in ("localhost", "a.test")
    }
    records["_etcd-client._tcp.localhost"] = ["0 0 1 127.0.0.1."]

    def ctl(command: str, url: str = "127.0.0.1:1") -> Result:
        async def run() -> Result:
            return await Run(f"{v2} {command}", url).ended()

        return asyncio.run(run())

    with member([*flags, *tls, "--enable-v2"]), member([*proxy, *tls]), resolver_of(records) as resolver:
        monkeypatch.setattr(dns.resolver, "default_resolver", resolver)
        support.wait_until(lambda: ctl(f"{own} set /a x", f"https://127.0.0.1:{port}").code == 0)
        assert ctl(f"{own} get /a", f"https://{endpoint}").out == "x\n"
        ignored = 'ignoring discovered insecure endpoint "http://127.0.0.1:1"\n'
        assert ctl(f"{own} --discovery-srv localhost get /a") == (0, "x\n", ignored)
        assert ctl("-D localhost get /a").code == 4, "it shows no certificate"
        assert "Hostname mismatch" in ctl(f"{own} -D a.test get /a").err
        assert ctl(f"{own} -D a.test --insecure-discovery get /a").out == "x\n"
        assert "dns lookup errors" in ctl("-D unknown.test get /a").err


@pytest.mark.parametrize(("kind", "status"), [("node", 401), ("etcd", 200)])
def test_whom_v2_takes_the_caller_of_a_proxy_for(
    authority: Any, tmp_path: Path, kind: str, status: int
) -> None:
    pair = authority.sign("root")
    files = f"cert-file={pair.cert}", f"key-file={pair.key}", f"trusted-ca-file={authority.file}"
    tls, secure = [f"--{flag}" for flag in files], f"https://127.0.0.1:{support.free_port()}"
    proxy = Server(tmp_path / "proxy", witness())
    server = Server(tmp_path / "member", support.REFERENCE if kind == "node" else witness())
    urls = f"--listen-client-urls={server.url},{secure}", f"--advertise-client-urls={secure}"
    try:
        server.alone(*urls, *tls, "--client-cert-auth")
        server.ask("PUT", "/v2/auth/users/root", {"user": "root", "password": "p"})
        assert server.ask("PUT", "/v2/auth/enable").status == 200
        proxy.start("--proxy=on", f"--initial-cluster={server.listed}", *tls).ready()
        assert proxy.ask("GET", "/v2/auth/users").status == status
        assert proxy.ask("GET", "/v2/auth/users", user="root:p").status == 200
        assert proxy.get("/").status == 200, "as a guest at least"
    finally:
        proxy.stop()
        server.stop()
