"""The addresses and credentials with which an application reaches the relays of a cluster."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import dataclass

from gauntlet.harness.application.per_process_links import HOST
from gauntlet.harness.application.process import ENDPOINTS
from gauntlet.harness.targets.base import Member, Target
from gauntlet.harness.targets.network.socket_owner import Address
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.watchdog import scratch
from gauntlet.harness.transport.load_credentials import Credentials


@dataclass(frozen=True, slots=True)
class Access:
    """How an application connects to the cluster through the recording relays.

    `addresses` has the address of each member's relay, and `tls` their TLS context. `variables` are the
    matching ETCDCTL_* environment variables.
    """

    addresses: dict[str, Address]
    tls: ssl.SSLContext | None
    variables: dict[str, str]


def address(text: str) -> Address:
    host, _, port = text.rpartition(":")
    return host, int(port)


@asynccontextmanager
async def access(target: Target, login: Credentials) -> AsyncIterator[Access]:
    """Reserves an address for each member's relay, and yields the addresses and credentials for an
    application.

    The relays take over the addresses that the members advertise, because clients discover those. An external
    cluster keeps its addresses, and its relays get other ports.
    """
    async with AsyncExitStack() as stack:
        ports, addresses = stack.enter_context(closing(PortPool(HOST))), {}
        for name, member in (target.members | target.spares).items():
            if target.spec.features.local_processes:
                await stack.enter_async_context(_link_moved(target, member, ports.take()))
            addresses[name] = address(member.advertised or f"{HOST}:{ports.take()}")
        secure, tls = any(member.tls for member in target.members.values()), None
        urls = (
            "{}://{}:{}".format("https" if secure else "http", *addresses[name]) for name in target.members
        )
        variables = {ENDPOINTS: ",".join(urls)}
        if secure:
            from gauntlet.harness.targets.local.certificates import (  # slow to load
                Certificates,
                make_certificates,
            )

            ours = Certificates.within(target.options.directory.absolute() / "tls")
            files = ours if target.options.tls else make_certificates(stack.enter_context(scratch()))
            tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=files.authority)
            tls.load_cert_chain(files.certificate, files.key)
            tls.verify_mode = ssl.CERT_REQUIRED
            paths = {"CACERT": files.authority, "CERT": files.certificate, "KEY": files.key}
            variables |= {f"ETCDCTL_{name}": str(path) for name, path in paths.items()}
        if login.user:
            variables |= {"ETCDCTL_USER": login.user, "ETCDCTL_PASSWORD": login.password}
        yield Access(addresses, tls, variables)


@asynccontextmanager
async def _link_moved(target: Target, member: Member, port: int) -> AsyncIterator[None]:
    link = target.links.client(member.name)
    member.advertised, member.endpoint = member.endpoint, f"{HOST}:{port}"
    try:
        await target.links.move(link, port)
        yield
    finally:
        member.endpoint, member.advertised = member.advertised, ""
        await target.links.move(link, link.listen[1])
