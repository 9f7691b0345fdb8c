"""Target `proxy:[KIND[@ETCD]:]TARGET`: another target with one of etcd's proxies in front of each member.

    proxy:reference                     our gRPC proxy before our node
    proxy:gateway:docker:IMAGE          our gateway before containers
    proxy:grpc@3.7.4:etcd:3.7.4         etcd's gRPC proxy (a version or a path) before etcd

Proxies are local processes on loopback. Clients go through their link, then the proxy, to the member. A
Toxiproxy in a container or on another machine cannot reach a proxy, so there the proxy comes before the link.
Each proxy has one member as its endpoint, so the history still says who answered. Faults hit links and
members, not proxies. The harness's own observers bypass the proxies, and spare members have none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from gauntlet.api.errors import PERMISSION_DENIED, USER_EMPTY, RpcError
from gauntlet.harness.settings.etcd_settings_parser import Flag, parse_flags
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.base import (
    NETWORK,
    Member,
    MemberDied,
    Target,
    TargetError,
    TargetOptions,
)
from gauntlet.harness.targets.capabilities import Capabilities
from gauntlet.harness.targets.health import Health
from gauntlet.harness.targets.instrumented_etcd.build import Binary
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.local.member_programs import installed_instead, program
from gauntlet.harness.targets.member import note_health
from gauntlet.harness.text.member_log_parser import crash_excerpt
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import Child, spawn, tail
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.transport.channel import Channel, Dial

_HOST = "127.0.0.1"
_GRACE_SECONDS = 3.0
LEASING = "--experimental-leasing-prefix="  # the proxy then has keys and a lease of its own
# Flags that go to the gRPC proxies. A limit on a client's connection belongs where that connection ends.
_OWN_SETTINGS = ("max-concurrent-streams", "experimental-serializable-ordering")


def _is_for_the_proxy(flag: Flag) -> bool:
    """Returns whether the flag goes to the gRPC proxies instead of the members.

    The proxy's leasing flag counts only if it is spelled `--experimental-leasing-prefix=`, because that is
    the spelling which a run that is limited to a key prefix recognizes and refuses.
    """
    return flag.setting in _OWN_SETTINGS or flag.words[0].startswith(LEASING)


class ProxiedTarget(Target):
    def __init__(self, name: str, options: TargetOptions, behind: Target) -> None:
        super().__init__(name, options)
        self.passes_http = self.spec.proxy == "gateway"
        self._behind = behind
        self.configure(options)
        self.members, self.spares = self._behind.members, self._behind.spares
        self.versions, self.waiting = self._behind.versions, self._behind.waiting
        self._proxy = program(installed_instead(self.spec.proxy_program, self.spec))
        self._addresses: dict[str, str] = {}
        self._tls: dict[str, Tls | None] = {}  # for clients, by the addresses that lead to a proxy
        self._children: dict[str, Child] = {}
        self._started = AsyncExitStack()

    def configure(self, options: TargetOptions) -> None:
        self.options = options
        self._flags: list[str] = []
        others: list[str] = []
        words = options.flags
        while words:
            flag = next(iter(parse_flags(words)), None)
            if flag and flag.words[0] == words[0] and _is_for_the_proxy(flag) and not self.passes_http:
                self._flags.append("--" + "=".join(flag.words).lstrip("-"))  # A proxy needs two dashes.
                words = words[len(flag.words) :]
            else:
                others.append(words[0])
                words = words[1:]
        self._behind.configure(replace(options, flags=tuple(others)))

    @property
    def etcd_versions(self) -> list[str]:
        return self._behind.etcd_versions

    @property
    def instrumented(self) -> list[Binary]:
        return self._behind.instrumented

    def delay_locks(self, on: bool) -> None:
        super().delay_locks(on)
        self._behind.delay_locks(on)

    def _dial_by(self, wire: bool) -> Dial:
        def dial(endpoint: str, tls: Tls | None = None) -> Channel:
            behind = self._behind.wire if wire else self._behind.dial
            return behind(endpoint, tls or self._tls.get(endpoint))

        return dial

    @property
    def gateway(self) -> Dial | None:
        return self._behind.gateway if self.passes_http else None

    def reserved_addresses(self, count: int) -> Sequence[str]:
        return self._behind.reserved_addresses(count)

    @property
    def user(self) -> str:
        return self._behind.user

    @property
    def programs(self) -> Sequence[str]:
        return self._behind.programs

    @property
    def capabilities(self) -> frozenset[str]:
        return self._behind.capabilities

    def missing_for(self, capability: str) -> str | None:
        return Capabilities.of(self.capabilities).missing_for(capability)

    @property
    def member_names(self) -> list[str]:
        return self._behind.member_names

    @property
    def spare_names(self) -> list[str]:
        return self._behind.spare_names

    @property
    def tested_endpoints(self) -> dict[str, str]:
        return dict(self._addresses)

    def check(self) -> None:
        self._behind.check()
        for name, child in self._children.items():
            if child.returncode is not None:
                log = crash_excerpt(partial(tail, self.options.directory / f"proxy-{name}.log"), 60)
                raise MemberDied(f"the proxy of {name} died with status {child.returncode}", log)

    async def start(self) -> None:
        """Starts the members and then their proxies, because etcd's gRPC proxy exits if it finds no
        member.
        """
        from gauntlet.harness.transport.gateway import GatewayChannel  # loads grpcio

        await asyncio.to_thread(self._proxy.find, self.options.say)
        await self._started.enter_async_context(self._behind)
        if self._behind.dial is GatewayChannel and not self.passes_http:
            raise TargetError(f"{self.name}: the members serve no gRPC; try proxy:gateway:")
        self.whole, state_of(self).examination = self._behind.whole, state_of(self._behind).examination
        self.members, self.versions = self._behind.members, self._behind.versions  # `start` may replace them
        self._links = self._behind.links if self.can(NETWORK) else None
        ports = self._started.enter_context(closing(PortPool(_HOST)))
        for member in self.members.values():
            await self._interpose(member, f"{_HOST}:{ports.take()}")
        await self.wait_healthy(self.options.start_timeout)

    async def stop(self) -> None:
        self._children, self._links = {}, None
        await shielded(self._started.aclose())

    async def _interpose(self, member: Member, address: str) -> None:
        name, tls = member.name, member.tls
        if self.passes_http:
            arguments = ["gateway", "start", "--retry-delay=100ms"]
        else:  # the member list and the limit on requests are to be the cluster's
            arguments = ["grpc-proxy", "start", "--advertise-client-url=", f"--max-send-bytes={64 << 20}"]
            if tls is not None:
                flags, tls = self._secure(tls)
                arguments += flags
        if self._links is not None and self.links.client(name).listen[0] == _HOST:
            upstream = member.direct
            await self.links.redirect(self.links.client(name), address, tls)
        else:
            upstream, member.endpoint = member.endpoint, address
        self._addresses[name] = address
        self._tls[address] = self._tls[member.endpoint] = tls
        arguments += [f"--listen-addr={address}", f"--endpoints={'https' if tls else 'http'}://{upstream}"]
        command = [*self._proxy.executable, *arguments, *self._flags]
        self._children[name] = spawn(command, self.options.directory / f"proxy-{name}.log")
        self._started.push_async_callback(self._children[name].stop, _GRACE_SECONDS)

    def _secure(self, inner: Tls) -> tuple[list[str], Tls]:
        """Returns the TLS flags of a gRPC proxy whose member requires `inner`, and the TLS settings for the
        proxy's clients. The certificate files stay out of the run's directory, because the key may be the
        user's.
        """
        from gauntlet.harness.targets.local.certificates import make_certificates  # takes time to load

        folder = Path(self._started.enter_context(TemporaryDirectory(prefix="gauntlet-proxy-")))
        outer = inner if self.options.tls else make_certificates(folder).tls()
        files = {"cacert": inner.ca, "cert": inner.certificate, "key": inner.key}
        files |= {"trusted-ca-file": outer.ca, "cert-file": outer.certificate, "key-file": outer.key}
        flags = []
        for flag, content in files.items():
            if content is not None:
                (folder / flag).write_bytes(content)
                flags.append(f"--{flag}={folder / flag}")
        return flags, outer

    async def _serves(self, member: Member, through_link: bool) -> bool:
        """Returns whether the member is healthy. With `through_link`, this reads a key through its proxy,
        because /health of etcd's proxy always fails when authentication is on.
        """
        if not through_link:
            return await super()._serves(member, through_link)
        async with self.connect(member.endpoint, 3.0) as client:
            try:
                await client.get(probe_key(self.options.prefix))
            except RpcError as error:
                if error.message not in (USER_EMPTY.message, PERMISSION_DENIED.message):
                    return note_health(member, Health(f"a read through its proxy failed: {error.message}"))
        return note_health(member, Health())
