"""The target `endpoints:HOST:PORT,...`: a running cluster that Gauntlet does not manage.

Gauntlet can break only its own clients' links. Other faults need the user's shell (faults/shell) or commands
(faults/command.py).

Connections are encrypted where an address begins with `https://`, or where it has no scheme and
load_credentials.py finds certificates.
"""

from __future__ import annotations

import asyncio
import ipaddress
import ssl
from dataclasses import replace
from typing import TYPE_CHECKING

from gauntlet.harness.targets.base import (
    COMMANDS,
    NETWORK,
    PACKETS,
    SHELL,
    Member,
    Target,
    TargetError,
    TargetOptions,
    TargetSpecError,
    connect_members,
    examination_of,
)
from gauntlet.harness.targets.grpc_only_member import ApiOnlyMember, offers_all
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.links import CLIENT, links_through
from gauntlet.harness.targets.network.packet_loss import missing_for_packet_loss
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.toxiproxy.launch import OURS, ToxiproxyServer, start_toxiproxy
from gauntlet.harness.toxiproxy.launch import check_spec as check_toxiproxy
from gauntlet.harness.transport.load_credentials import NOT_VERIFIED, Credentials, verifies_members
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.transport.channel import Channel, Dial, Metadata

_NAME_DIAL_SECONDS = 2.0
_LOGIN = "/etcdserverpb.Auth/Authenticate"


class EndpointsTarget(Target):
    def __init__(self, spec: str, options: TargetOptions) -> None:
        super().__init__(spec, options)
        try:
            self._addresses = self.spec.endpoints
        except ValueError as error:
            raise TargetSpecError(str(error)) from error
        schemes = {*self._addresses.values()}
        self._credentials = Credentials.read(options.credentials)
        self._tls = self._credentials.tls or (Tls(verify=verifies_members()) if "https" in schemes else None)
        if schemes == {"http"}:  # as etcdctl, whatever the environment says
            self._tls = None
        check_toxiproxy(options.toxiproxy)
        self.toxiproxy: ToxiproxyServer | None = None
        self._ports: PortPool | None = None
        self._remote: dict[str, ApiOnlyMember] = {}

    def missing_for(self, capability: str) -> str | None:
        if capability in (NETWORK, COMMANDS):
            return None
        if capability == SHELL:
            return None if self.options.shell else "members that Gauntlet starts, or --shell"
        if capability == PACKETS:
            return (
                missing_for_packet_loss() if self.options.toxiproxy in OURS else "a local Toxiproxy process"
            )
        return "members that Gauntlet starts"

    @property
    def member_names(self) -> list[str]:
        return [f"m{number}" for number in range(1, len(self._addresses) + 1)]

    @property
    def user(self) -> str:
        return self._credentials.user

    def _gauntlet_dial_seconds(self, endpoint: str) -> float:
        """Returns the timeout in seconds for connecting to this endpoint, which is short for a host name.

        A name may soon resolve to another address, so a dial that hangs ends early, to look it up again.
        """
        try:
            ipaddress.ip_address(endpoint.rpartition(":")[0].strip("[]"))
        except ValueError:
            return _NAME_DIAL_SECONDS
        return super()._gauntlet_dial_seconds(endpoint)

    def _dial_by(self, wire: bool) -> Dial:
        """Returns a function that opens channels which add the user's password to Authenticate requests.

        The password is added just before the request is sent, so that a run's records do not contain it.
        `wire` selects Gauntlet's own HTTP/2 client instead of grpcio.
        """
        from gauntlet.api.messages import etcdserverpb as pb

        dial, known = super()._dial_by(wire), self._credentials
        login = pb.AuthenticateRequest(name=known.user).SerializeToString()
        full = pb.AuthenticateRequest(name=known.user, password=known.password).SerializeToString()

        def dial_as_user(endpoint: str, tls: Tls | None = None) -> Channel:
            channel = dial(endpoint, tls)
            unary = channel.unary

            async def logging_in(
                path: str, request: bytes, timeout: float | None, metadata: Metadata
            ) -> bytes:
                if path == _LOGIN and request == login:
                    request = full
                return await unary(path, request, timeout, metadata)

            channel.unary = logging_in  # type: ignore[method-assign]
            return channel

        return dial_as_user if known.user else dial

    def attach(self) -> None:
        """Fills `members` with the endpoints' direct addresses, without creating proxies or sending
        requests.
        """
        try:
            if self._tls is not None:
                self._tls.context()
        except ssl.SSLError as error:
            raise TargetError(f"cacert, cert or key cannot be used: {error}") from error
        if self._tls is not None and not self._tls.verify:
            self.options.say(NOT_VERIFIED)
        for name, address in zip(self.member_names, self._addresses, strict=True):
            member = ApiOnlyMember(name, "", address, None)
            member.connect, member.prefix = self.connect, self.options.prefix
            self.members[name] = self._remote[name] = member
            if self._tls is not None:
                # Its certificate is for its own name, also when a client comes through the link.
                member.tls = replace(self._tls, server_name=address.rpartition(":")[0].strip("[]"))

    async def start(self) -> None:
        from gauntlet.harness.targets.external.examination.wait_until_usable import (
            examine_until_serving,  # loads grpcio
        )

        self.attach()
        self.options.directory.mkdir(parents=True, exist_ok=True)
        state_of(self).examination = await examine_until_serving(self)
        if CLIENT in self.options.unlinked:
            for member in self._remote.values():
                member.endpoint = member.direct
        else:
            await self._interpose()
            await self.wait_healthy(self.options.start_timeout)
        await describe_members(self)

    async def _serves(self, member: Member, through_link: bool) -> bool:
        """Returns whether the member serves requests, asking through its proxy if `through_link` is set.

        A member that the cluster's owner has removed counts as serving.
        """
        return member.name in state_of(self).departed or await super()._serves(member, through_link)

    async def _interpose(self) -> None:
        """Starts Toxiproxy, by default the embedded one, and puts a proxy in front of each endpoint.

        The real Toxiproxy accepts no connection while it dials, and has no timeout for that. So one dial of
        an address that is gone, such as a deleted pod's, would block the link for minutes.
        """
        kind = "embedded" if self.options.toxiproxy == "auto" else self.options.toxiproxy
        server = await start_toxiproxy(kind, self.options.directory / "toxiproxy.log")
        self.toxiproxy = server
        self._links = links_through(server, None, self._tls, self.options.say)
        self._ports = PortPool()
        for name, address in zip(self.member_names, self._addresses, strict=True):
            listen = f"127.0.0.1:{self._ports.take()}" if server.is_local else "0.0.0.0:0"
            link = await self._links.create(CLIENT, "client", name, address, listen)
            host = link.listen[0] if server.is_local else server.host
            self.members[name].endpoint = f"{host}:{link.listen[1]}"

    async def stop(self) -> None:
        await shielded(self._stop())

    async def _stop(self) -> None:
        links, self._links = self._links, None
        server, self.toxiproxy = self.toxiproxy, None
        if links is not None:
            await links.close(delete=server is not None and server.child is None)
        if server is not None:
            await server.stop()
        if self._ports is not None:
            self._ports.close()
            self._ports = None


async def describe_members(target: Target) -> None:
    """Notes the versions of the members that have responded, and whether they have all of the API."""
    connect_members(target)
    found = examination_of(target)
    reached = [endpoint for endpoint in found.endpoints if endpoint.serves or endpoint.responders]
    for endpoint in reached:
        member, told = target.members[endpoint.name], (responder.version for responder in endpoint.responders)
        member.version = target.versions[member.name] = next(told, "") or await member.ask_version()
    asked = [endpoint for endpoint in reached if endpoint.serves] or reached  # a learner refuses most calls
    target.whole = all(
        await asyncio.gather(*(offers_all(target.members[endpoint.name]) for endpoint in asked))
    )
