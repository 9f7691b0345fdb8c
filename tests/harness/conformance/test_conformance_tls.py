"""The HTTP cases on an external cluster with TLS."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import closing
from dataclasses import replace

import pytest
from gauntlet.harness.confinement.request_allow_list import Guard, Refused
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.case_client import Place, Talk
from gauntlet.harness.conformance.external_needs import obstacle_among, probe_https
from gauntlet.harness.conformance.runner import Status, run_suite
from gauntlet.harness.settings.external_limits import new_run_prefix
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import Version
from gauntlet.harness.targets.local.certificates import make_certificates
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.transport.http import request

assert cases.__name__  # imported for what importing it does

PREFIX = new_run_prefix("/gauntlet")
KEY = f"{PREFIX}/key".encode()
OK = "200 OK\r\nAccess-Control-Allow-Origin: *\r\n\r\n"
SAMPLE = ("gateway.put_and_range", "health.livez", "http.cors_preflight", "health.grpc_list")


def against_a_server(folder, action, version=OK, gateway=OK, **tls_changes):
    """Returns what `action` makes of a confined place with mutual TLS, and the requests that arrived."""
    certificates, arrived = make_certificates(folder), []
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certificates.authority)
    context.load_cert_chain(certificates.certificate, certificates.key)
    context.verify_mode = ssl.CERT_REQUIRED

    async def respond(reader, writer):
        with closing(writer):
            arrived.append(head := await reader.readuntil(b"\r\n\r\n"))
            if head.startswith(b"POST"):
                await reader.readuntil(b"}")
            if response := version if head.startswith(b"GET") else gateway:
                writer.write(f"HTTP/1.1 {response}".encode())

    async def main():
        async with await asyncio.start_server(respond, "127.0.0.1", 0, ssl=context) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            tls = {"m1": replace(certificates.tls(), **tls_changes)}
            guard = Guard(PREFIX, 1 << 20)
            return await action(Place({"m1": address}, Version(3, 7), token="secret", guard=guard, tls=tls))

    return asyncio.run(main()), arrived


async def reasons(place):
    obstacles = await probe_https(place, KEY)
    return [obstacle_among(obstacles, REGISTRY.select(globs=[name])[0]) for name in SAMPLE]


@pytest.mark.parametrize(
    ("version", "gateway", "expected"),
    [
        (OK, OK, ["", "", "", ""]),
        (OK, "404 Not Found\r\n\r\n", ["which is off", "", "", ""]),
        (OK, "400 Bad Request\r\n\r\nCommonName of client", ["without a CommonName", "", "", ""]),
        (OK, "503 Unavailable\r\n\r\ntls: bad certificate", ["allow client authentication", "", "", ""]),
        (OK, "403 Forbidden\r\n\r\nby policy", ["got 403 by policy", "", "", ""]),
        ("200 OK\r\n\r\n", OK, ["", "", "--cors", ""]),
        ("", "", [*["--listen-client-http-urls"] * 3, ""]),
        ("415 Unsupported\r\n\r\n", "", [*["got 415"] * 3, ""]),
    ],
)
def test_each_obstacle_is_named_for_the_cases_that_it_stops(tmp_path, version, gateway, expected):
    found, _ = against_a_server(tmp_path, reasons, version, gateway)
    for reason, words in zip(found, expected, strict=True):
        assert words in reason if words else not reason


@pytest.mark.parametrize("wrong", ["authority", "name"])
def test_no_token_goes_to_a_server_that_cannot_be_verified(tmp_path, wrong):
    async def action(place):
        with pytest.raises(ssl.SSLCertVerificationError):
            await Talk(place, KEY, 0, 0).http_stream("/v3/maintenance/status", b"{}")
        unverified = await request(place.addresses["m1"], "GET", "/version", tls=place.tls["m1"])
        assert unverified.status == 200
        return await reasons(place)

    other = make_certificates(tmp_path / "other").tls().ca
    change = {"ca": other} if wrong == "authority" else {"server_name": "other.example"}
    found, arrived = against_a_server(tmp_path, action, **change)
    assert found[0].startswith("needs a server certificate that can be verified")
    assert [b"secret" in head for head in arrived] == [False]


def test_the_guard_applies_under_tls(tmp_path):
    async def action(place):
        with pytest.raises(Refused):
            await Talk(place, KEY, 0, 0).http("POST", "/v3/kv/put", b'{"key": "YQ=="}')

    assert against_a_server(tmp_path, action)[1] == []


@pytest.mark.integration
def test_http_cases_pass_on_a_cluster_with_mutual_tls(tmp_path, monkeypatch):
    async def main():
        target = provide(Options("reference", nodes=1, tls=True), directory=tmp_path / "etcd", proxied=False)
        try:
            await target.start()
            [member] = target.members.values()
            tls = member.tls
            for name, pem in (("CACERT", tls.ca), ("CERT", tls.certificate), ("KEY", tls.key)):
                (tmp_path / name).write_bytes(pem)
                monkeypatch.setenv(f"ETCDCTL_{name}", str(tmp_path / name))
            chosen = REGISTRY.select(globs=["gateway.put_and_range", "gateway.watch_*", "health.livez"])
            return await run_suite(f"endpoints:https://{member.direct}", chosen)
        finally:
            await target.stop()

    results = asyncio.run(main()).results
    assert len(results) > 2
    assert {result.status for result in results} == {Status.PASS}, results
