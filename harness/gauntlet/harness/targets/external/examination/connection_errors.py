"""Diagnoses why a gRPC connection to an address fails: name resolution, TCP, TLS or the protocol."""

from __future__ import annotations

import asyncio
import datetime
import re
import socket
import ssl
from contextlib import closing, suppress
from typing import Final

from gauntlet.harness.records.external_cluster_status import Problem, Severity
from gauntlet.harness.transport.load_credentials import SKIP_VERIFY
from gauntlet.harness.transport.tls import Tls

SECONDS: Final = 2.0  # for each step
CHECK_THE_SPELLING: Final = "check its spelling"
_GREETING: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(
    (0, 0, 0, 4, 0, 0, 0, 0, 0)
)  # with no settings
# A SETTINGS frame with a frame size of 16 KiB, and nothing else but perhaps a limit of streams.
_SETTINGS_OF_GO: Final = re.compile("000006040000000000000500004000|00000c0400000000000005000040000003")
_TLS_ALERT: Final = b"\x15\x03"
# OpenSSL's results of verifying a certificate.
_NOT_YET_VALID, _EXPIRED = 9, 10
_WRONG_NAME: Final = (62, 64)  # for a host name, and for an IP address
_FROZEN: Final = (
    "its process may be frozen or overloaded, or it is starting and cannot reach its peers: see its log"
)


async def why_unreachable(address: str, tls: Tls | None) -> Problem | None:
    """Connects to the address step by step, and returns the problem of the first step that fails, or None.

    The problem's cause is worded to follow the endpoint's name in a sentence.
    """
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(SECONDS):
            reader, writer = await asyncio.open_connection(host.strip("[]"), int(port))
    except (OSError, UnicodeError) as error:
        return _of_tcp(error)
    try:
        if tls is None:
            return await _without_tls(reader, writer, address)
        return await _with_tls(reader, writer, tls)
    except TimeoutError:
        return Problem(Severity.TEMPORARY, "accepts connections but does not respond", _FROZEN)
    finally:
        writer.transport.abort()


async def is_served_by_go(address: str, tls: Tls | None) -> bool:
    """Returns whether the server opens HTTP/2 as grpc-go does with etcd's options."""
    host, _, port = address.rpartition(":")
    context = tls.context() if tls else None
    if context is not None:
        context.set_alpn_protocols(["h2"])
    try:
        async with asyncio.timeout(2 * SECONDS):
            reader, writer = await asyncio.open_connection(
                host.strip("[]"), int(port), ssl=context, server_hostname=tls.server_name if tls else None
            )
            with closing(writer):
                return bool(_SETTINGS_OF_GO.match((await _greet(reader, writer)).hex()))
    except OSError:
        return False


def _of_tcp(error: Exception) -> Problem:
    if isinstance(error, ConnectionRefusedError):
        return Problem(Severity.TEMPORARY, "refuses connections", "start the member, or check the port")
    if isinstance(error, socket.gaierror | UnicodeError):
        return Problem(Severity.TEMPORARY, f"has a name that does not resolve ({error})", CHECK_THE_SPELLING)
    reason = getattr(error, "strerror", None) or "timed out"
    return Problem(
        Severity.TEMPORARY, f"cannot be reached ({reason})", "check the machine, the route and the firewall"
    )


async def _greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bytes:
    """Returns the first bytes with which the server responds to the start of HTTP/2."""
    writer.write(_GREETING)
    async with asyncio.timeout(SECONDS):
        return await reader.read(64)


async def _without_tls(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, address: str
) -> Problem | None:
    response = b""
    with suppress(ConnectionError):
        response = await _greet(reader, writer)
    if (not response or response.startswith((_TLS_ALERT, b"HTTP/"))) and await _speaks_tls(address):
        return Problem(Severity.FATAL, "expects TLS", "write it as https://..., and set ETCDCTL_CACERT")
    return _of_the_response(response)


async def _speaks_tls(address: str) -> bool:
    """Returns whether the server at this address responds to a TLS handshake.

    Nothing is sent but the handshake, which fails because no certificate authority is trusted.
    """
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(SECONDS):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port), ssl=context)
            writer.transport.abort()
    except OSError as error:
        return isinstance(error, ssl.SSLCertVerificationError)
    return True


async def _with_tls(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, tls: Tls) -> Problem | None:
    context = tls.context()
    context.set_alpn_protocols(["h2"])
    try:
        async with asyncio.timeout(SECONDS):
            await writer.start_tls(context, server_hostname=tls.server_name)
    except ssl.SSLCertVerificationError as error:
        return _of_the_servers_certificate(error, tls)
    except ssl.SSLError as error:
        if "ALERT" in str(error.reason):  # TLS 1.2 checks the client within the handshake.
            return _of_our_certificate(error, tls)
        return Problem(Severity.FATAL, f"does not speak TLS ({error.reason})", "write it as http://...")
    except ConnectionError:
        return Problem(
            Severity.TEMPORARY,
            "closes the connection during the TLS handshake",
            "write it as http://... if it has no TLS; a load balancer may have no member behind it",
        )
    try:
        return _of_the_response(await _greet(reader, writer))
    except ssl.SSLError as error:
        return _of_our_certificate(error, tls)
    except ConnectionError:  # The reset can overtake the alert.
        return _outside_its_dates(tls) or _of_the_response(b"")


def _of_the_response(response: bytes) -> Problem | None:
    if not response:
        return Problem(
            Severity.TEMPORARY,
            "closes connections at once",
            "a load balancer or a tunnel may have no member behind it",
        )
    if response[3:4] == b"\x04":  # An HTTP/2 server begins with its settings.
        return None
    return Problem(
        Severity.FATAL,
        f"does not speak gRPC, and says {response.splitlines()[0][:40].decode(errors='replace')!r}",
        "give the client port, which is usually 2379",
    )


def _of_the_servers_certificate(error: ssl.SSLCertVerificationError, tls: Tls) -> Problem:
    if error.verify_code == _EXPIRED:
        return Problem(Severity.FATAL, "has a certificate that has expired", "renew it, or its authority's")
    if error.verify_code == _NOT_YET_VALID:
        return Problem(Severity.TEMPORARY, "has a certificate that is not yet valid", "compare the clocks")
    if error.verify_code in _WRONG_NAME:
        return Problem(
            Severity.FATAL,
            f"has a certificate that is not valid for the name {tls.server_name}",
            "use an address that the certificate names, or add this one to its subject alternative names;"
            f" through a tunnel that you trust, set {SKIP_VERIFY}=true",
        )
    return Problem(
        Severity.FATAL,
        f"has a certificate that is not trusted ({error.verify_message})",
        "set ETCDCTL_CACERT to the cluster's certificate authority",
    )


def _of_our_certificate(error: ssl.SSLError, tls: Tls) -> Problem:
    alert = str(error.reason).rpartition("ALERT_")[2].lower().replace("_", " ")
    if tls.certificate is None:
        return Problem(
            Severity.FATAL, f"requires a client certificate ({alert})", "set ETCDCTL_CERT and ETCDCTL_KEY"
        )
    return _outside_its_dates(tls) or Problem(
        Severity.FATAL,
        f"rejects the client certificate ({alert})",
        "use one for clients, from the authority in the member's --trusted-ca-file",
    )


def _outside_its_dates(tls: Tls) -> Problem | None:
    """Returns a problem if the client certificate has expired or is not yet valid, otherwise None.

    Servers often report an expired certificate only as "bad", so Gauntlet checks the dates itself.
    """
    from cryptography import x509  # takes time to load

    try:
        certificate = x509.load_pem_x509_certificate(tls.certificate or b"")
    except ValueError:
        return None
    now, rejects = datetime.datetime.now(datetime.UTC), "rejects the client certificate, which"
    if (end := certificate.not_valid_after_utc) < now:
        return Problem(Severity.FATAL, f"{rejects} expired on {end:%Y-%m-%d}", "renew it (ETCDCTL_CERT)")
    if (begin := certificate.not_valid_before_utc) > now:
        cause = f"{rejects} is not valid before {begin:%Y-%m-%d %H:%M} UTC"
        return Problem(Severity.TEMPORARY, cause, "compare the clocks")
    return None
