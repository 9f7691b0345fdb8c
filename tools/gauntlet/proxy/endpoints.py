"""Finds the members' addresses in --endpoints, or in the SRV records `_etcd-client-ssl` and `_etcd-client`.

DNS can be forged, so a discovered endpoint counts only if it shows a trusted certificate for the domain,
unless --insecure-discovery is given. An endpoint that is the proxy itself is refused.
"""

from __future__ import annotations

import asyncio
import ssl
from ipaddress import ip_address
from urllib.parse import urlsplit

from gauntlet.api.srv import Endpoint, client_endpoints
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues
from gauntlet.reference.server.tls import addresses_of

DIAL_SECONDS = 5.0


def as_url(address: str, flag: str, scheme: str = "http") -> str:
    """Returns `address` as a URL, adding `scheme` to a bare HOST:PORT.

    Raises a UsageError that names `flag` if the address is invalid.
    """
    url = address if "://" in address else f"{scheme}://{address}"
    try:
        parts = urlsplit(url)
        if parts.scheme in ("unix", "unixs") or (
            parts.scheme in ("http", "https") and parts.port is not None
        ):
            return url
    except ValueError:
        pass
    raise UsageError(f"--{flag}: {address!r} is neither HOST:PORT nor a URL with a port")


async def find(flags: FlagValues, scheme: str, tls: ssl.SSLContext | None, log: Logger) -> list[Endpoint]:
    """Returns the endpoints that the flags list or that DNS discovery finds.

    Raises UsageError if there are none. `scheme` is added to addresses that lack one. `tls` verifies the
    certificates of discovered endpoints.
    """
    if domain := flags.text("discovery-srv"):
        try:
            found = await asyncio.to_thread(client_endpoints, domain, flags.text("discovery-srv-name"))
        except OSError as error:
            raise UsageError(str(error)) from None
        if not flags.truth("insecure-discovery"):
            found = [each for each in found if await _is_of_domain(each, domain, tls, log)]
            if not found:
                raise UsageError(
                    f"no endpoint has a trusted certificate for {domain}; see --insecure-discovery"
                )
    else:
        found = [Endpoint(as_url(each, "endpoints", scheme)) for each in flags.strings("endpoints")]
        if not found:
            raise UsageError("--endpoints is empty")
    for endpoint in found:
        _check(endpoint.url, as_url(flags.text("listen-addr"), "listen-addr"))
    return found


async def _is_of_domain(endpoint: Endpoint, domain: str, tls: ssl.SSLContext | None, log: Logger) -> bool:
    origin = Origin.parse(endpoint.url)
    try:
        if origin.scheme != "https":
            raise ConnectionError("it does not use TLS")
        async with asyncio.timeout(DIAL_SECONDS):
            _, writer = await asyncio.open_connection(
                origin.host, origin.port, ssl=tls or True, server_hostname=domain
            )
    except OSError as error:
        log.warn("ignored a discovered endpoint", endpoint=endpoint.url, error=str(error) or "timed out")
        return False
    writer.transport.abort()
    return True


def _check(url: str, listen_url: str) -> None:
    try:
        origin, own = Origin.parse(url), urlsplit(listen_url)
    except ValueError as error:
        raise UsageError(f"--endpoints: {error}") from None
    if origin.port != own.port:
        return
    for listened in map(ip_address, addresses_of(own.hostname or "0.0.0.0")):
        for address in map(ip_address, addresses_of(origin.host)):
            if address == listened or (listened.is_unspecified and address.is_loopback):
                raise UsageError(f"the endpoint {origin.authority} is the proxy's own --listen-addr")
