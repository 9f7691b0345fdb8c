"""Target `proxy:[KIND[@ETCD]:]TARGET`: a local cluster with one of etcd's proxies in front of each member.

    proxy:reference                     our gRPC proxy before our node
    proxy:gateway:etcd:3.7.4            our gateway before etcd
    proxy:grpc@3.7.4:etcd:3.7.4         etcd's gRPC proxy (a version or a path) before etcd

Clients go through their link, then the proxy, to the member. Each proxy has one member as its endpoint, so
the history still says who answered. Faults hit links and members, not proxies. The harness's own observers
bypass the proxies, and spare members have none.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from gauntlet.api.errors import PERMISSION_DENIED, USER_EMPTY, RpcError
from gauntlet.harness.targets.base import MemberDied, TargetOptions, TargetSpecError
from gauntlet.harness.targets.cluster import LocalCluster, LocalMember
from gauntlet.harness.targets.programs import REFERENCE, parse_programs
from gauntlet.harness.tls import Tls
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import Child, spawn, tail

if TYPE_CHECKING:
    from gauntlet.harness.channel import Dial

_SPEC = re.compile(
    r"proxy:(?:(?P<kind>grpc|gateway)(?:@(?P<program>[^:,]+))?:)?(?:reference|etcd:(?P<members>.+))"
)


class ProxiedMember(LocalMember):
    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """The proxy is asked for a key: with authentication on, /health of etcd's always fails."""
        if not through_link:
            return await super().is_healthy(timeout)
        async with self.connect(self.endpoint, timeout) as client:
            try:
                await client.get(b"health")
            except RpcError as error:
                return error.message in (USER_EMPTY.message, PERMISSION_DENIED.message)
        return True


class ProxyCluster(LocalCluster):
    member_kind = ProxiedMember

    def __init__(self, name: str, options: TargetOptions) -> None:
        spec = _SPEC.fullmatch(name)
        if spec is None:
            raise TargetSpecError(
                f"{name!r} is not proxy:TARGET, proxy:KIND:TARGET or proxy:KIND@VERSION:TARGET,"
                " where KIND is grpc or gateway, and TARGET is reference or etcd:..."
            )
        # A limit on a client's connection belongs where that connection ends.
        limits = [flag for flag in options.flags if flag.startswith("--max-concurrent-streams=")]
        self._flags = [] if spec["kind"] == "gateway" else limits
        options = replace(options, flags=tuple(flag for flag in options.flags if flag not in self._flags))
        super().__init__(name, options, parse_programs(spec["members"] or REFERENCE, options.nodes))
        self.passes_http = spec["kind"] == "gateway"
        (self._proxy,) = parse_programs(spec["program"] or REFERENCE, 1)
        self._addresses: dict[str, str] = {}
        self._children: dict[str, Child] = {}

    @property
    def gateway(self) -> Dial | None:
        return super().gateway if self.passes_http else None

    @property
    def tested_endpoints(self) -> dict[str, str]:
        return dict(self._addresses)

    def prepare(self) -> None:
        super().prepare()
        self._proxy.find(self.options.say)

    def check(self) -> None:
        super().check()
        for name, child in self._children.items():
            if child.returncode is not None:
                log = tail(self.options.directory / f"proxy-{name}.log", 60)
                raise MemberDied(
                    f"the proxy of {name} ended by itself with status {child.returncode}", "\n".join(log)
                )

    def _take_addresses(self, ports: PortPool) -> None:
        self._addresses = {name: f"127.0.0.1:{ports.take()}" for name in self.member_names}

    async def _interpose(
        self, clients: Mapping[str, str], peers: Mapping[str, str], ports: PortPool, tls: Tls | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        self._take_addresses(ports)
        return await super()._interpose({**clients, **self._addresses}, peers, ports, tls)

    async def _wait_started(self) -> None:
        """The members first: etcd's gRPC proxy exits if it finds none."""
        linked = self.endpoints
        if not self.options.proxied:
            assert self._ports is not None
            self._take_addresses(self._ports)
            linked = self._addresses
        for member in self.members.values():
            member.endpoint = member.direct
        await super()._wait_started()
        for name, member in self.members.items():
            member.endpoint = linked[name]
            command = [*self._proxy.executable, *self._arguments(self._local[name])]
            self._children[name] = spawn(command, self.options.directory / f"proxy-{name}.log")
        await super()._wait_started()

    def _arguments(self, member: LocalMember) -> list[str]:
        flags = [f"--listen-addr={self._addresses[member.name]}", f"--endpoints={member.plan.client_url}"]
        if self.passes_http:
            return ["gateway", "start", *flags, "--retry-delay=100ms"]
        # The member list and the limit on requests are to be the cluster's.
        flags += ["--advertise-client-url=", f"--max-send-bytes={64 << 20}"]
        if files := member.plan.certificates:
            flags += [f"--{flag}={files.authority}" for flag in ("cacert", "trusted-ca-file")]
            flags += [f"--{flag}={files.certificate}" for flag in ("cert", "cert-file")]
            flags += [f"--{flag}={files.key}" for flag in ("key", "key-file")]
        return ["grpc-proxy", "start", *flags, *self._flags]

    async def _halt(self, grace: float) -> None:
        children, self._children = self._children, {}
        try:
            await asyncio.gather(*(child.stop(grace) for child in children.values()))
        finally:
            await super()._halt(grace)
