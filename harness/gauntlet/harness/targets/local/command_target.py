"""Target `command:COMMAND LINE`: any program that serves etcd's API.

    command:kine --endpoint sqlite://{data}/kine.db --listen-address 127.0.0.1:{port}
    command:antietcd --ip 127.0.0.1 --port {port} --node_id {name} --cluster {cluster} --data {data}/db
    command:kine --endpoint postgres://kine@{link:127.0.0.1:5432}/{run} --listen-address 127.0.0.1:{port}
    command:/path/to/something-like-etcd {flags}

Every member runs it, with these filled in:

    {name}            m1, m2 ...
    {data}            a folder of its own, which outlives restarts
    {port}            where it serves clients, on 127.0.0.1
    {peer_port}       where it serves the other members; where this is missing they come to {port}
    {cluster}         name=URL of every member, with commas
    {advertised}      the HOST:PORT of its own entry there
    {link:HOST:PORT}  its own address for a database or an object store that the user runs there
    {run}             a name that is new for each cluster, and the same for all its members
    {state}           new, or existing for a member that joins
    {flags}           all that etcd would be given

The program must serve gRPC, or etcd's JSON gateway. A call that it lacks is no failure, but an exit is.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from gauntlet.api.errors import RpcError
from gauntlet.harness.settings.etcd_settings_parser import parse_flags
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.base import FILES, LOCAL_FILES, TargetError, TargetOptions, TargetSpecError
from gauntlet.harness.targets.capabilities import BACKEND_LINKS, PEER_NETWORK, Capabilities
from gauntlet.harness.targets.grpc_only_member import ApiOnlyMember, offers_all
from gauntlet.harness.targets.local.cluster import LocalCluster
from gauntlet.harness.targets.local.member import LocalMember
from gauntlet.harness.targets.local.member_programs import MemberPlan, Program

if TYPE_CHECKING:
    from gauntlet.harness.transport.channel import Dial

_FIELD = re.compile(r"\{([a-z_]+)\}")
_ADDRESS = re.compile(r"(?:[\w.-]+|\[[\w:.%]+\]):([0-9]{1,5})")
_LIKE_A_LINK = re.compile(r"(?<!\$)\{link:", re.IGNORECASE)
_ARGUMENTS = re.compile(r"\$\{?[@*0-9]")  # as a shell script refers to them
_FIELDS = ("name", "data", "port", "peer_port", "cluster", "advertised", "run", "state", "flags")
_DIAL_SECONDS = 5.0  # for a backend to accept a connection
_HEAD_START = 5.0  # seconds in which the first member may set a backend up alone


class Command(Program):
    """The program of a `command:` target: a command line with placeholders such as `{port}` and `{data}`."""

    def __init__(self, line: str) -> None:
        """Parses the command line. Raises TargetSpecError if it is invalid."""
        super().__init__(line)
        try:
            self._words = shlex.split(line)
        except ValueError as error:
            raise TargetSpecError(f"command:{line}: {error}") from error
        if not self._words:
            raise TargetSpecError("which command? Say command:PROGRAM ... {port} ... {data}")
        self.fields = set(_FIELD.findall(line))
        if wrong := sorted(self.fields - {*_FIELDS}):
            listed = ", ".join(f"{{{name}}}" for name in _FIELDS)
            raise TargetSpecError(f"command: there is no {{{wrong[0]}}}, but {listed}, {{link:HOST:PORT}}")
        if not self.fields & {"port", "flags"}:
            raise TargetSpecError("command: it has to serve clients on {port}")
        self.line = line
        self.follows_plan = "flags" in self.fields and not self.fields & {"port", "peer_port"}

    def find(self, say: Callable[[str], None]) -> None:
        program = self._words[0]
        found = shutil.which(Path(program).expanduser())
        if found is None:
            raise TargetSpecError(f"command: {program} is no program, on PATH or elsewhere")
        self._words[0] = str(Path(found).absolute())

    def command(self, plan: MemberPlan) -> Sequence[str]:
        return self.command_with(plan, ())

    def command_with(self, plan: MemberPlan, flags: Sequence[str]) -> list[str]:
        plan.data.mkdir(mode=0o700, parents=True, exist_ok=True)
        in_script = "flags" in self.fields and "{flags}" not in self._words
        if in_script and not _ARGUMENTS.search(self.line):  # it would ignore words that come after it
            return self._filled(self._words, plan, flags)
        return [*self._filled(self._words, plan), *flags]

    def later_flags(self, plan: MemberPlan | None) -> list[str]:
        if "{flags}" not in self._words:
            return []
        position = self._words.index("{flags}")
        # Earlier flags may be a wrapper's. But a config file overrides the plan wherever it is named.
        earlier = parse_flags(self._words[:position])
        words = [word for flag in earlier if flag.setting == "config-file" for word in flag.words]
        words += self._words[position + 1 :]
        return self._filled(words, plan) if plan else words

    @staticmethod
    def _filled(words: Sequence[str], plan: MemberPlan, script_flags: Sequence[str] = ()) -> list[str]:
        values = {
            "name": plan.name,
            "data": str(plan.data),
            "port": plan.client_url.rpartition(":")[2],
            "peer_port": plan.peer_url.rpartition(":")[2],
            "cluster": plan.initial_cluster,
            "advertised": plan.advertised_peer_url.partition("://")[2],
            "run": plan.cluster_name,
            "state": plan.state,
            "flags": shlex.join([*plan.etcd_flags(), *script_flags]),  # within `sh -c "..."`
        }
        command: list[str] = []
        for word in words:
            if word == "{flags}":
                command += plan.etcd_flags()
                continue
            filled = word
            for backend, address in plan.backends:
                filled = filled.replace(f"{{link:{backend}}}", address)
            command.append(_FIELD.sub(lambda field: values[field[1]], filled))
        return command


class CommandMember(ApiOnlyMember, LocalMember):
    """A member of a `command:` target: a local process of any program that serves etcd's API."""


class CommandCluster(LocalCluster):
    member_kind = CommandMember

    def __init__(self, name: str, options: TargetOptions) -> None:
        self._command = Command(TargetSpec.parse(name).argument)
        if options.tls:
            raise TargetSpecError("--tls is for programs that take etcd's flags: --target etcd:PATH")
        super().__init__(name, options, [self._command] * options.nodes)
        self._speaks_json = False
        self.one_port = not self._command.fields & {"peer_port", "flags"}
        rest = self.spec.argument
        for backend in self.spec.backends:
            rest = rest.replace(f"{{link:{backend}}}", "")
        if _LIKE_A_LINK.search(rest):
            raise TargetSpecError("command: write a link as {link:HOST:PORT}, with no other field inside")
        for backend in self.spec.backends:
            address = _ADDRESS.fullmatch(backend)
            if address is None or not 0 < int(address[1]) < 65536:
                raise TargetSpecError(
                    f"command: {{link:{backend}}} has to name a HOST:PORT, as in {{link:127.0.0.1:5432}}"
                )

    @property
    def member_names(self) -> list[str]:
        return ["m1"] if self.spec.is_one_member else super().member_names

    @property
    def capabilities(self) -> frozenset[str]:
        capabilities = super().capabilities
        if self.spec.backends and PEER_NETWORK in capabilities:
            return Capabilities.of(capabilities, BACKEND_LINKS)
        return capabilities

    def missing_for(self, capability: str) -> str | None:
        if capability in (FILES, LOCAL_FILES) and "flags" not in self._command.fields:
            return "a command with {flags}, whose files and way of joining a cluster are etcd's"
        return super().missing_for(capability)

    @property
    def spare_names(self) -> list[str]:
        return [] if self.spec.is_one_member else super().spare_names

    @property
    def gateway(self) -> Dial | None:
        return None

    def prepare(self) -> None:
        """Finds the program that the members run, and checks that the databases or object stores that it
        depends on accept connections. Raises TargetError if one does not.
        """
        super().prepare()
        for backend in self.spec.backends:
            host, _, port = backend.rpartition(":")
            try:
                socket.create_connection((host.strip("[]"), int(port)), _DIAL_SECONDS).close()
            except OSError as error:
                raise TargetError(
                    f"nothing accepts connections at {backend} ({error.strerror or error}): start the backend"
                    f" that {{link:{backend}}} names, because Gauntlet does not"
                ) from error

    async def _start_members(self) -> None:
        """Starts the members. If they share a backend, the first gets a head start to set it up.

        Members that create their tables or their bucket at the same moment often collide. There is no head
        start if the first member is given the others' addresses, because it may wait for them.
        """
        first = next(iter(self.members.values()))
        if self.spec.shares_a_backend and not self._command.fields & {"cluster", "flags"}:
            self._local[first.name].start()
            await self.members_changed()
            with suppress(TimeoutError):
                async with asyncio.timeout(_HEAD_START):
                    while first.pid is not None and not await first.is_healthy(1.0):  # noqa: ASYNC110 - no event
                        await asyncio.sleep(0.05)
            for name in self.member_names[1:]:
                self._local[name].start()
        else:
            await super()._start_members()

    def _dial_by(self, wire: bool) -> Dial:
        if not self._speaks_json:
            return super()._dial_by(wire)
        from gauntlet.harness.transport.gateway import GatewayChannel

        return GatewayChannel

    async def _wait_started(self) -> None:
        await self._find_protocol()
        await super()._wait_started()
        for member in self.members.values():
            self.whole = self.whole and await offers_all(member)
        await self._warn_of_old_keys()

    async def _warn_of_old_keys(self) -> None:
        """Prints a warning if the new cluster already has keys below the prefix.

        A store that keeps its data elsewhere may still have that of an earlier cluster.
        """
        prefix = self.options.prefix
        with suppress(RpcError):
            async with self.connect(next(iter(self.members.values())).direct, _DIAL_SECONDS) as client:
                if (await client.get(f"{prefix}/".encode(), f"{prefix}0".encode(), limit=1)).kvs:
                    self.options.say(
                        f"warning: the new cluster already has keys below {prefix}/, which can cause false"
                        " violations: keep its data in {data}, or name its database {run}"
                    )

    async def _find_protocol(self) -> None:
        """Waits for the first member to serve, and selects gRPC, or the JSON gateway if only that
        responds.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + self.options.start_timeout
        first = next(iter(self.members.values()))
        while all(member.pid is not None for member in self.members.values()) and now() < deadline:
            for self._speaks_json in (False, True):
                if await first.is_healthy(1.0):
                    if self._speaks_json:  # it may have begun to serve since gRPC was tried
                        self._speaks_json = False
                        self._speaks_json = not await first.is_healthy()
                    return
            self._check_listener(first)
            await asyncio.sleep(0.05)
        self._speaks_json = False
