"""The target `docker:IMAGE`, which runs members in containers by means of testcontainers.

The image must have `etcd` on its PATH. `docker:/path/to/etcd` builds an image that holds only this (static)
binary. Podman works too, with its socket in DOCKER_HOST.

Every member has a network of its own, and Toxiproxy's container is in all of them. In m1's network the names
of the other members resolve to Toxiproxy, so m1 can reach m2 only through the proxy of that link:

    net m1:  m1 = the member     m2, m3 = Toxiproxy ---> peer-m1-m2, peer-m1-m3
    net m2:  m2 = the member     m1, m3 = Toxiproxy ---> peer-m2-m1, peer-m2-m3

Toxiproxy reaches a member by a name that only the member has, `m1.member`. Clients connect from outside,
through ports on loopback. Toxiproxy's image is built from the local toxiproxy-server, unless `--toxiproxy`
names an image.
"""

from __future__ import annotations

import asyncio
import hashlib
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from gauntlet.harness.settings.etcd_settings_parser import parse_flags, variable_of
from gauntlet.harness.targets.base import (
    COMMANDS,
    NETWORK,
    PEER_NETWORK,
    Member,
    MemberDied,
    Target,
    TargetError,
    TargetOptions,
    TargetSpecError,
)
from gauntlet.harness.targets.links import CLIENT, PEER, REPLACING
from gauntlet.harness.targets.local.container_traffic_counts import ContainerLinks
from gauntlet.harness.targets.local.member_flags import Launcher, without_planned_variables
from gauntlet.harness.targets.local.member_programs import MemberPlan, as_spelled
from gauntlet.harness.targets.local.startup_log_diagnosis import (
    ListenerWatch,
    colliding_variable,
    collision_error,
)
from gauntlet.harness.targets.member_parts import Process
from gauntlet.harness.text.member_log_parser import crash_excerpt
from gauntlet.harness.tools.cache import is_program
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.find import architecture_variables, etcd_version_in, find_toxiproxy
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.toxiproxy.client import Toxiproxy, ToxiproxyUnreachable
from gauntlet.harness.toxiproxy.launch import TOKEN_VARIABLE

_HOST = "127.0.0.1"
_CLIENT_PORT, _PEER_PORT, _API_PORT = 2379, 2380, 8474  # inside
_ITSELF = ".member"  # behind a member's name: the member, and not the way to it
_API_SECONDS = 60.0  # for an answer of Toxiproxy: all containers together may get no more than one process


class ContainerMember(Member):
    """A member that runs in a container. Faults can act on its process, but not on its disk or clock."""

    process: ContainerProcess

    def __init__(self, name: str, endpoint: str, direct: str, log: Path, container: Any) -> None:
        super().__init__(name, endpoint, direct, log)
        self.process = ContainerProcess(self, container)
        self.died: str | None = None
        self._container = container

    async def begin(self) -> None:
        """Records that the container has started, and starts a task that waits for it to exit."""
        self.process.note_start(asyncio.create_task(self._until_ended(), name=f"container of {self.name}"))

    async def _until_ended(self) -> None:
        thread = ThreadPoolExecutor(1)  # its own: a few members would use up the loop's pool
        waiting = thread.submit(self._container.wait, timeout=None)
        thread.shutdown(wait=False)
        ended = await asyncio.wrap_future(waiting)
        if not self.process.note_end():
            self.died = f"{self.name} died with exit code {ended['StatusCode']}"
        await asyncio.to_thread(self.keep_log)

    def keep_log(self) -> None:
        """Writes the container's output, across all restarts, to the member's log file."""
        assert self.log is not None
        self.log.write_bytes(self._container.logs())

    def log_tail(self, lines: int = 20) -> list[str]:
        return str(self._container.logs(tail=lines).decode("utf-8", "replace")).splitlines()


class ContainerProcess(Process):
    """The process of a container. The container stays when the process ends."""

    def __init__(self, member: ContainerMember, container: Any) -> None:
        self._member = member
        self._container = container  # docker's
        self._lives = 0
        self._state: str | None = None  # as in `Member.state`; None while it is down
        self._told_to_end = False
        self._watch: asyncio.Task[None] | None = None

    @property
    def pid(self) -> int | None:
        """A stand-in for the process ID, which changes with each start. None while the container is down."""
        return self._lives if self._state is not None else None

    @property
    def paused(self) -> bool:
        return self._state == "T"

    def note_start(self, watch: asyncio.Task[None]) -> None:
        """Records that the container runs. The task `watch` finishes once its exit has been handled."""
        self._lives += 1
        self._state, self._told_to_end = "S", False
        self._watch = watch

    def note_end(self) -> bool:
        """Records that the container has exited, and returns whether Gauntlet had stopped or killed it."""
        self._state = None
        return self._told_to_end

    async def kill(self) -> None:
        await self._end(self._container.kill)

    async def terminate(self, grace: float) -> int:
        await self._end(lambda: self._container.stop(timeout=int(grace)))
        await asyncio.to_thread(self._container.reload)
        return int(self._container.attrs["State"]["ExitCode"])

    async def restart(self) -> None:
        await shielded(self._start_again())

    async def _start_again(self) -> None:
        await asyncio.to_thread(self._container.start)
        await self._member.begin()

    async def pause(self) -> None:
        await shielded(self._become("T", self._container.pause))

    async def resume(self) -> None:
        await shielded(self._become("S", self._container.unpause))

    async def _become(self, state: str, change: Callable[[], object]) -> None:
        await asyncio.to_thread(change)
        self._state = state

    async def end(self) -> None:
        """Kills the container at the end of the run, unless it is already down."""
        if self._state is not None:
            await self._end(self._kill_unless_ended)

    def _kill_unless_ended(self) -> None:
        from docker.errors import APIError

        try:
            self._container.kill()
        except APIError as error:
            if error.status_code != HTTPStatus.CONFLICT:  # it has exited just now
                raise

    async def _end(self, how: Callable[[], None]) -> None:
        self._told_to_end = True
        if self.paused:
            await self.resume()  # a container that stands still cannot be stopped everywhere
        assert self._watch is not None
        await shielded(asyncio.to_thread(how))
        await asyncio.shield(self._watch)


class ContainerCluster(Target):
    parts = (ContainerProcess,)

    def __init__(self, spec: str, options: TargetOptions) -> None:
        super().__init__(spec, options)
        self._image = self.spec.argument
        if not self._image:
            raise TargetSpecError("which image? Say docker:IMAGE or docker:/path/to/etcd")
        if options.tls:
            raise TargetSpecError("--tls is for members that are processes of this machine")
        self._proxy_image = _toxiproxy(options.toxiproxy)
        self._containers: list[Any] = []
        self._networks: list[Any] = []
        self._ports: PortPool | None = None
        self._listeners: ListenerWatch | None = None  # only while the cluster starts
        self._contained: dict[str, ContainerMember] = {}

    def missing_for(self, capability: str) -> str | None:
        if capability in (NETWORK, PEER_NETWORK):
            return None
        missing = super().missing_for(capability)
        if missing is None or capability == COMMANDS:
            return missing
        return "members that are local processes, not containers"

    def check(self) -> None:
        for member in self._contained.values():
            if member.died is not None:
                raise MemberDied(member.died, crash_excerpt(member.log_tail))

    async def start(self) -> None:
        self.options.directory.mkdir(parents=True, exist_ok=True)
        launcher = Launcher(without_planned_variables(self.options), self.member_names)
        while True:
            with _in_a_line(self.name):
                _require_local_daemon()
                await self._start(launcher)
            self._listeners = ListenerWatch()
            try:
                await self.wait_healthy(self.options.start_timeout)
                break
            except MemberDied as error:
                variable = colliding_variable(error.detail)
                if variable is None:
                    raise
                if variable in launcher.withheld:
                    raise collision_error(variable, error.detail) from error
                launcher.withheld.add(variable)
                self.options.say(f"{variable} collides with a flag; starting again without it")
            finally:
                self._listeners = None
            await self.stop()
        for name, member in self.members.items():
            member.version = self.versions[name] = await member.ask_version()

    async def _serves(self, member: Member, through_link: bool) -> bool:
        if self.members[member.name] is not member:
            raise TargetError(f"{member.name} was replaced")  # This ends the waits of an abandoned start.
        serves = await super()._serves(member, through_link)
        if not serves and self._listeners is not None:
            self._listeners.check(member, str(_CLIENT_PORT))
        return serves

    async def _start(self, launcher: Launcher) -> None:
        names, ports = self.member_names, PortPool(_HOST)
        self._ports = ports
        image = await self._in_thread(_image_of, self._image, "etcd", self.options.say)
        proxy_image = await self._in_thread(
            _image_of, self._proxy_image, "toxiproxy-server", self.options.say
        )
        asked = [flag for name in names for flag in self.options.flags_of(name)]
        by_release = self.options.short_log or as_spelled(asked, (3, 4)) != asked
        version = await self._in_thread(_version_of, image) if by_release else ""
        networks = dict(zip(names, await self._in_thread(self._make_networks, len(names)), strict=True))

        # Of every member: where clients come, past the link too, and where the others come, inside.
        links, direct, peers = ({name: ports.take() for name in names} for _ in range(3))
        api_port = ports.take()
        relays = {name: f"{_HOST}:{ports.take()}" for name in names if self.options.relayed}
        inside = {_API_PORT: api_port, **{port: port for port in links.values()}}
        others = {name: [other for other in names if other != name] for name in names}
        proxy = await self._in_thread(
            self._run,
            proxy_image,
            None,
            ["-host=0.0.0.0"],
            inside,
            networks[names[0]],
            others[names[0]],
            {TOKEN_VARIABLE: ""},  # which an image may set
        )
        for name in names[1:]:
            await self._in_thread(networks[name].connect, proxy.id, others[name])
        await self._in_thread(proxy.reload)
        addresses = {
            name: proxy.attrs["NetworkSettings"]["Networks"][network.name]["IPAddress"]
            for name, network in networks.items()
        }
        api = Toxiproxy(_HOST, api_port, _API_SECONDS)
        await self._in_thread(_until_it_answers, api)

        async def restart() -> None:
            self.options.say(REPLACING)
            with _in_a_line(self.name):
                await self._in_thread(lambda: proxy.restart(timeout=0))
            await self._in_thread(_until_it_answers, api)

        made = self._links = ContainerLinks(api, self.members, restart)
        for name in names:
            inner = f"{name}{_ITSELF}"
            await made.create(CLIENT, "client", name, f"{inner}:{_CLIENT_PORT}", f"0.0.0.0:{links[name]}")
            for dialer in others[name]:
                listen = f"{addresses[dialer]}:{peers[name]}"
                await made.create(PEER, dialer, name, f"{inner}:{_PEER_PORT}", listen)

        cluster = ",".join(f"{name}=http://{name}:{peers[name]}" for name in names)
        for name in names:
            plan = MemberPlan(
                name=name,
                data=Path("/tmp", f"{name}.etcd"),  # noqa: S108 - in the container, whoever its user is
                client_url=f"http://0.0.0.0:{_CLIENT_PORT}",
                peer_url=f"http://0.0.0.0:{_PEER_PORT}",
                advertised_client_url="http://" + relays.get(name, f"{_HOST}:{links[name]}"),
                advertised_peer_url=f"http://{name}:{peers[name]}",
                initial_cluster=cluster,
                token=networks[names[0]].name,
            )
            launch = launcher.in_container(plan, version)
            flags = [*plan.etcd_flags(), *map(_for_linux, launch.flags)]
            environment: dict[str, str | None] = {}
            if launcher.withheld:  # None removes a variable that the image sets.
                names_of_flags = (variable_of(flag.setting) for flag in parse_flags(flags))
                environment = dict.fromkeys((*launcher.withheld, *names_of_flags))
            environment |= architecture_variables() | launch.env
            container = await self._in_thread(
                self._run,
                image,
                "etcd",
                flags,
                {_CLIENT_PORT: direct[name]},
                networks[name],
                [name, f"{name}{_ITSELF}"],
                environment,
            )
            log = self.options.directory / f"{name}.log"
            endpoint, past = (f"{_HOST}:{port}" for port in (links[name], direct[name]))
            member = ContainerMember(name, endpoint, past, log, container)
            member.log_entries = launch.log_entries
            member.peer_url = plan.advertised_peer_url
            member.advertised = relays.get(name, "")
            self.members[name] = self._contained[name] = member
            await member.begin()

    async def _in_thread[T](self, work: Callable[..., T], *arguments: Any) -> T:
        """Runs `work` in a thread, to completion even if cancelled, so that `stop` finds all it created."""
        return await shielded(asyncio.to_thread(work, *arguments))

    def _make_networks(self, count: int) -> list[Any]:
        from testcontainers.core.network import Network

        for _ in range(count):
            self._networks.append(Network().create())
        return self._networks

    def _run(
        self,
        image: str,
        program: str | None,
        arguments: Sequence[str],
        ports: Mapping[int, int],
        network: Any,
        aliases: Sequence[str],
        environment: Mapping[str, str | None] | None = None,
    ) -> Any:
        """Starts a container with its ports published on loopback, and returns docker's object for it.

        The container runs `program`, or the image's own entrypoint if `program` is None.
        """
        from testcontainers.core.container import DockerContainer

        container = DockerContainer(image, entrypoint=program).with_command(list(arguments))
        container.image = image  # without the hub prefix, which _image_of has added where it applies
        container.with_network(network).with_network_aliases(*aliases)
        for inner, outer in ports.items():
            container.ports[inner] = (_HOST, outer)
        for name, value in (environment or {}).items():
            container.with_env(name, value)
        self._containers.append(container)
        container.start()
        return container.get_wrapped_container()

    async def stop(self) -> None:
        await shielded(self._stop())

    async def _stop(self) -> None:
        links, self._links = self._links, None
        members, self._contained = self._contained, {}
        for member in members.values():
            await member.process.end()
        if links is not None:
            await links.close()
        with _in_a_line(self.name):
            await asyncio.to_thread(self._remove)
        if self._ports is not None:
            self._ports.close()
            self._ports = None

    def _remove(self) -> None:
        while self._containers:
            self._containers.pop().stop()
        while self._networks:
            network = self._networks.pop()
            network.remove()
            network._docker.client.close()  # containers close theirs, networks have no way to


def _for_linux(flag: str) -> str:
    """Returns an etcd flag in a form that works inside a container.

    The `--auth-token` flag of the `auth` workload may name a signing key file on the host. That is replaced
    by a file that containers have. Other flags are unchanged.
    """
    from gauntlet.workloads.auth import SIGNED_TOKENS, signed_tokens_flag  # loads all workloads

    return SIGNED_TOKENS if flag == signed_tokens_flag() else flag


def _require_local_daemon() -> None:
    """Raises TargetError if the Docker daemon is on another machine.

    Members and Toxiproxy have no authentication, so their ports are published on loopback only.
    """
    from testcontainers.core.docker_client import get_docker_host

    host = get_docker_host() or "unix://"
    address = urlsplit(host if "://" in host else f"tcp://{host}")
    if not address.scheme.endswith("unix") and address.hostname not in (None, "localhost", _HOST, "::1"):
        raise TargetError(
            f"docker: needs a daemon on this machine, not on {address.hostname}: run Gauntlet there,"
            " or use etcd:VERSION, etcd:/path/to/etcd or endpoints:HOST:PORT"
        )


def _image_of(spec: str, program: str, say: Callable[[str], None]) -> str:
    """Returns the name of the image for `spec`. If `spec` is a path, builds an image of just that file."""
    from testcontainers.core.config import testcontainers_config
    from testcontainers.core.docker_client import DockerClient
    from testcontainers.core.image import DockerImage

    if not spec.startswith(("/", ".", "~")):
        return getattr(testcontainers_config, "hub_image_name_prefix", "") + spec  # older versions have none
    path = Path(spec).expanduser()
    if not is_program(path):
        raise TargetSpecError(f"docker: {path} is no executable file")
    if b"/ld-" in path.read_bytes()[:4096]:  # the name of its ELF interpreter
        raise TargetSpecError(
            f"docker: {path} is linked dynamically, and cannot start in an image of its own; build it with"
            " CGO_ENABLED=0, as `gauntlet tools install` does, or name an image"
        )
    recipe = f'FROM scratch\nCOPY {program} /usr/local/bin/\nENTRYPOINT ["/usr/local/bin/{program}"]\n'
    tag = f"gauntlet-{program}:{hashlib.sha256(recipe.encode() + path.read_bytes()).hexdigest()[:16]}"
    with closing(DockerClient().client) as client:
        if client.images.list(tag):
            return tag
    say(f"making an image of {path}")
    with tempfile.TemporaryDirectory(prefix="gauntlet-image-") as folder:
        shutil.copy(path, Path(folder, program))
        Path(folder, "Dockerfile").write_text(recipe)
        with DockerImage(folder, tag=tag, clean_up=False):
            pass  # it stays
    return tag


def _version_of(image: str) -> str:
    """Returns the version that the etcd in the image reports, or an empty string."""
    from testcontainers.core.docker_client import DockerClient

    said = DockerClient().client.containers.run(
        image, ["--version"], entrypoint=["etcd"], environment=architecture_variables(), remove=True
    )
    return etcd_version_in(said.decode("utf-8", "replace")) or ""


def _toxiproxy(spec: str) -> str:
    """Resolves `--toxiproxy` to an image name, or to the path of a binary to build an image from."""
    if spec == "embedded" or "://" in spec:
        raise TargetSpecError(f"with docker: Toxiproxy is a container too: --toxiproxy {spec} cannot be one")
    if spec not in ("auto", "real"):
        return spec
    if sys.platform != "linux":
        raise TargetSpecError("docker: making an image of Toxiproxy needs Linux; give --toxiproxy IMAGE")
    found = find_toxiproxy()
    if found is None:
        raise TargetSpecError(
            "docker: there is no toxiproxy-server to make an image of; run `gauntlet tools install"
            " toxiproxy`, or name an image that has it with --toxiproxy IMAGE"
        )
    return str(found.path)


def _until_it_answers(api: Toxiproxy) -> None:
    deadline = time.monotonic() + _API_SECONDS
    while True:
        try:
            api.version()
            return
        except ToxiproxyUnreachable as error:
            if time.monotonic() > deadline:
                raise TargetError(
                    f"{error}; if Gauntlet runs in a container, it needs --network=host"
                ) from error
        time.sleep(0.05)


@contextmanager
def _in_a_line(name: str) -> Iterator[None]:
    """Turns docker's exceptions, and a missing docker package, into one-line TargetErrors."""
    try:
        from docker.errors import DockerException
    except ModuleNotFoundError as error:
        raise TargetError(f"{name} needs testcontainers: pip install '.[docker]' in a clone") from error
    try:
        yield
    except DockerException as error:
        text = " ".join(str(getattr(error, "explanation", "") or error).split())
        raise TargetError(f"{name}: docker says: {text}") from error
