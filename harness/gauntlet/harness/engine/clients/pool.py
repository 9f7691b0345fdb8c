"""Manages the clients that record a run's history, with their connections and logins."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.guarded_channel import guarded
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.engine.clients.named_isolatable_client import GatedConnection, NamedHistory
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.engine.recorder import Recorder
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.known_bugs.matching import avoided, meets
from gauntlet.harness.plan import DEFAULT, NotPossible, Plan
from gauntlet.harness.targets import Target, TargetError
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.transport.channel import Channel, Dial
from gauntlet.workloads.chase import PATIENCE
from gauntlet.workloads.client import PATHS, Client, Connection
from gauntlet.workloads.logins import Logins
from google.protobuf.message import Message

CONNECT_SECONDS = 20.0
LATENCIES = 6  # of its member, that a call gets at least


class ClientPool:
    """Creates a run's clients, each with its own number and its own connection through the links that faults
    break.

    `store` is the watch of the whole store. A compaction waits until it has received the revision's events.
    """

    store: StoreWatch | None = None

    def __init__(
        self, plan: Plan, target: Target, recorder: Recorder, guard: Guard | None, lacks: Container[str] = ()
    ) -> None:
        """Creates an empty pool. `lacks` names the RPCs that the store does not serve."""
        self._guard = guard
        self._plan = plan
        self._target = target
        self._recorder = recorder
        self._meets_a_bug = meets(avoided(plan, [*target.etcd_versions, plan.bugs_of]))
        self._lacks = lacks
        self._user = (target.user, "") if target.user else None  # whom every client begins as
        self._logins = Logins()
        self.numbers = itertools.count()
        self._open: list[tuple[Client, EtcdClient | None]] = []
        self.lent_in_phase: list[Client] = []
        self._lent_before: list[Client] = []
        self._probe_channels: dict[str, Channel] = {}  # by endpoint
        self._extra_seconds = 0.0
        self._usual_timeouts: dict[Client, float] = {}  # of the clients that wait longer now

    def connect(self, member: str) -> Client:
        there = self._target.spares.get(member) or self._target.members[member]
        return self._on(there.endpoint, self._target.dial, member)

    def connect_as(self, member: str, name: str, gate: Gate) -> Client:
        """Returns a client that the checks treat as part of the tested service `name`, and that `gate` can
        cut off.
        """
        connection = self._connection(member_or_spare(self._target, member).endpoint, self._target.dial)
        client = self.of(GatedConnection(connection, gate), member, name=name)
        self._open[-1] = client, connection
        return client

    def lend(self, member: str) -> Client:
        """Returns a new client of `member` for a fault that sends requests of its own.

        It stays open until the end of the epoch (separately checked part of a run) in which the fault's phase
        ends.
        """
        self.lent_in_phase.append(client := self.connect(member))
        return client

    def end_phase(self) -> None:
        self._lent_before += self.lent_in_phase
        self.lent_in_phase = []

    async def release_lent(self) -> None:
        lent, self._lent_before = self._lent_before, []
        await self.release(lent)

    async def release(self, clients: Iterable[Client]) -> None:
        """Closes these clients and their connections, and removes them from the pool."""
        gone = set(clients)
        for client, connection in [each for each in self._open if each[0] in gone]:
            await client.close()
            if connection is not None:
                await connection.close()
        self._open = [each for each in self._open if each[0] not in gone]

    async def move(self, numbers: Container[int], members: Sequence[str]) -> None:
        """Reconnects each client in `numbers` to one of `members`, unless it already uses one of them."""
        abandoned = []
        for place, (client, connection) in enumerate(self._open):
            if connection is None or client.number not in numbers or client.member in members:
                continue
            member = members[client.number % len(members)]
            dial = self._target.gateway if client.by_gateway else self._target.dial
            assert dial is not None
            new = self._connection(self._target.members[member].endpoint, dial)
            client.move_to(member, new)
            self._open[place] = client, new
            abandoned.append(connection)
        for connection in abandoned:
            await connection.close()

    def by_gateway(self, member: str) -> Client:
        assert self._target.gateway is not None
        endpoint = self._target.members[member].endpoint
        client = self._on(endpoint, self._target.gateway, member)
        client.by_gateway = True
        return client

    def lanes(self, member: str, count: int) -> list[Client]:
        """Returns `count` clients of `member` that share one connection of Gauntlet's own gRPC client."""
        endpoint = self._target.members[member].endpoint
        channel = self._target.wire(endpoint, None)
        return [self._on(endpoint, lambda _endpoint, _tls: channel, member) for _ in range(count)]

    def probe(self, member: str, is_patient: bool = False) -> Client:
        """Returns a client that adds as little delay to its calls as possible.

        Its calls have a short timeout, unless it `is_patient`: another store may be far slower than etcd, and
        may respond to a cancelled call with an error of its database. All such clients of a member share one
        connection of Gauntlet's own gRPC client, which bypasses the links that faults break.
        """
        endpoint = self._target.tested_endpoints.get(member) or member_or_spare(self._target, member).direct
        if endpoint not in self._probe_channels:
            self._probe_channels[endpoint] = self._target.wire(endpoint, None)
        connection = self._connection(endpoint, lambda _endpoint, _tls: self._probe_channels[endpoint])
        latency = examination_of(self._target).endpoint(member).latency_ms / 1000
        return self.of(connection, member, None if is_patient else PATIENCE + LATENCIES * latency)

    def _connection(self, endpoint: str, dial: Dial) -> EtcdClient:
        return EtcdClient(endpoint, timeout=self._plan.timeout, dial=guarded(dial, self._guard))

    def _on(self, endpoint: str, dial: Dial, member: str) -> Client:
        connection = self._connection(endpoint, dial)
        client = self.of(connection, member)
        self._open[-1] = client, connection
        return client

    def of(self, connection: Connection, member: str, timeout: float | None = None, name: str = "") -> Client:
        """Returns a new recording client on an existing connection, which the caller must close.

        `timeout` is in seconds. None means the run's timeout.
        """
        client = Client(
            next(self.numbers),
            member,
            connection,
            NamedHistory(self._recorder, name) if name else self._recorder,
            self._timeout_at(member) if timeout is None else timeout,
            self._meets_a_bug,
            self._witnessed,
            None if self._guard is None else self._guard.check,
            self._logins,
        )
        client.lacks = self._lacks
        self._wait_longer(client)
        if self._user is not None:
            client.be(*self._user)
        self._open.append((client, None))
        return client

    @contextmanager
    def waiting_longer(self, seconds: float) -> Iterator[None]:
        """Adds `seconds` to the timeout of every call that begins within the `with` block."""
        self._extra_seconds = seconds
        for client, _ in self._open:
            self._wait_longer(client)
        try:
            yield
        finally:
            for client, timeout in self._usual_timeouts.items():
                client.timeout = timeout
            self._extra_seconds, self._usual_timeouts = 0.0, {}

    def _wait_longer(self, client: Client) -> None:
        if self._extra_seconds:
            self._usual_timeouts[client] = client.timeout
            client.timeout += self._extra_seconds

    def _timeout_at(self, member: str) -> float:
        """Returns the timeout for calls to `member`: the user's choice, or else the default, raised for high
        latency.
        """
        if self._plan.timeout != DEFAULT.timeout:
            return self._plan.timeout
        latency = examination_of(self._target).endpoint(member).latency_ms / 1000
        return max(self._plan.timeout, LATENCIES * latency)

    async def _witnessed(self, revision: int) -> None:
        if self.store is not None:
            await self.store.told(revision)

    async def ready(self, seconds: float) -> None:
        """Waits up to `seconds` for all clients to connect. Raises TargetError if a member cannot be
        reached.
        """

        async def one(client: Client, connection: EtcdClient) -> None:
            try:
                await connection.ready(seconds)
            except TimeoutError as error:
                where = f"{client.member} ({connection.endpoint})"
                raise TargetError(f"no connection to {where} within {seconds:.0f} s") from error

        await asyncio.gather(*(one(client, link) for client, link in self._open if link is not None))

    async def wait_for_connection(self, client: Client, seconds: float) -> None:
        """Waits at most `seconds` until this client is connected. A timeout is no error."""
        connection = next(link for known, link in self._open if known is client)
        assert connection is not None
        with suppress(TimeoutError):
            await connection.ready(seconds)

    async def turn_auth_on(self, client: Client) -> None:
        """Creates the user root and enables authentication, unless it is on already.

        Afterwards every client is root until it logs in as another user. `client` must not belong to a
        workload.
        """
        if self._user is not None:  # it is on, and who we are is somebody else's business
            return
        await _enable_auth(partial(client.call, timeout=CONNECT_SECONDS))  # a password can take seconds
        self.as_root(True)

    @property
    def is_root(self) -> bool:
        return self._user == (ROOT, ROOT)

    async def wait_for_logins(self) -> None:
        """Waits for the logins that are under way now."""
        for login in list(self._logins.values()):
            await login.wait()

    def as_root(self, root: bool) -> None:
        """Makes all present and future clients act as root, or as no user if `root` is false, from their next
        call on.
        """
        self._user = (ROOT, ROOT) if root else None
        for login in self._logins.values():
            login.forget()
        for client, _ in self._open:
            if root:
                client.be(ROOT, ROOT)
            else:
                client.logout()

    async def close(self) -> None:
        for login in list(self._logins.values()):
            await login.close()
        await self.release(client for client, _ in self._open)
        for channel in self._probe_channels.values():
            await channel.close()


async def turn_auth_on_unrecorded(target: Target) -> None:
    """Creates the user root and enables authentication before any run has begun, and records nothing."""
    async with target.connect(next(iter(target.members.values())).direct, CONNECT_SECONDS) as client:
        await _enable_auth(lambda rpc, request: client.call(PATHS[rpc], request))


async def _enable_auth(call: Callable[[str, Message], Awaitable[object]]) -> None:
    try:
        await call("Auth/UserAdd", pb.AuthUserAddRequest(name=ROOT, password=ROOT))
        await call("Auth/RoleAdd", pb.AuthRoleAddRequest(name=ROOT))
        await call("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=ROOT, role=ROOT))
        await call("Auth/AuthEnable", pb.AuthEnableRequest())
    except RpcError as error:
        if not_offered(error):
            raise NotPossible(f"this store does not offer authentication: {error.message}") from error
        raise TargetError(f"authentication could not be turned on: {error}") from error


async def turn_auth_off(target: Target) -> None:
    """Undoes `ClientPool.turn_auth_on` between two runs on one cluster, and records nothing.

    Nothing happens if root cannot log in with Gauntlet's password, because then the state is the user's.
    """
    member = next((member for member in target.members.values() if member.running), None)
    if member is None or target.user:
        return
    async with target.connect(member.direct, CONNECT_SECONDS) as client:
        try:
            await client.authenticate(ROOT, ROOT)
        except RpcError:
            return
        try:
            await client.call(PATHS["Auth/AuthDisable"], pb.AuthDisableRequest())
            client.token = None
            await client.call(PATHS["Auth/UserDelete"], pb.AuthUserDeleteRequest(name=ROOT))
            await client.call(PATHS["Auth/RoleDelete"], pb.AuthRoleDeleteRequest(role=ROOT))
        except RpcError as error:
            raise TargetError(f"the authentication of the last run could not be undone: {error}") from error
