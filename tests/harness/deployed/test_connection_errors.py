"""The cause of a connection that does not come about, against servers in this process."""

import asyncio
import ssl
from contextlib import suppress

import pytest
from gauntlet.harness.records.external_cluster_status import Severity
from gauntlet.harness.targets.external.examination import connection_errors
from gauntlet.harness.transport.tls import Tls
from support import free_port
from support.authority import Authority

SETTINGS = bytes((0, 0, 0, 4, 0, 0, 0, 0, 0))
HOST = "127.0.0.1"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("ours") / "pki")


def serving(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate.cert, certificate.key)
    return context


def diagnose(tls, server_tls=None, reply=SETTINGS):
    async def serve(reader, writer):
        with suppress(OSError):
            await reader.read(100)
            if reply is None:
                await reader.read()
            else:
                writer.write(reply)
        writer.close()

    async def main():
        async with await asyncio.start_server(serve, HOST, 0, ssl=server_tls) as server:
            problem = await connection_errors.why_unreachable(
                f"{HOST}:{server.sockets[0].getsockname()[1]}", tls
            )
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})
            return problem

    return asyncio.run(main())


def trusting(authority):
    return Tls(authority.cert.read_bytes(), server_name=HOST)


def test_nothing_is_wrong_with_a_server_of_http2(authority):
    assert diagnose(None) is None
    assert diagnose(trusting(authority), serving(authority.issue("good", [HOST], 1))) is None


@pytest.mark.parametrize(
    ("hosts", "days", "said"), [([HOST], -1, "has expired"), (["other"], 1, f"not valid for the name {HOST}")]
)
def test_the_servers_certificate(authority, hosts, days, said):
    problem = diagnose(trusting(authority), serving(authority.issue("bad", hosts, days)))
    assert (problem.severity, said in problem.cause) == (Severity.FATAL, True)


def test_another_authority(authority, tmp_path):
    problem = diagnose(trusting(Authority(tmp_path / "pki")), serving(authority.issue("good", [HOST], 1)))
    assert "not trusted" in problem.cause
    assert "ETCDCTL_CACERT" in problem.remedy


def test_tls_on_one_side_only(authority):
    assert diagnose(None, serving(authority.issue("good", [HOST], 1))).cause == "expects TLS"
    assert "does not speak TLS" in diagnose(trusting(authority), reply=b"HTTP/1.1 400 Bad\r\n\r\n").cause


@pytest.mark.parametrize(
    ("reply", "said"),
    [
        (b"", "closes connections"),
        (None, "does not respond"),
    ],
)
def test_what_may_be_a_member_that_is_starting(reply, said, monkeypatch):
    if reply is None:
        monkeypatch.setattr(connection_errors, "SECONDS", 0.3)
    problem = diagnose(None, reply=reply)
    assert (problem.severity, said in problem.cause) == (Severity.TEMPORARY, True)


def test_a_closed_port():
    problem = asyncio.run(connection_errors.why_unreachable(f"{HOST}:{free_port()}", None))
    assert problem.cause == "refuses connections"


def test_the_port_of_another_service():
    problem = diagnose(None, reply=b"SSH-2.0-OpenSSH\r\n")
    assert (problem.severity, problem.cause) == (
        Severity.FATAL,
        "does not speak gRPC, and says 'SSH-2.0-OpenSSH'",
    )
