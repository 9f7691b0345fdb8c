"""Keeps a pool of recording clients, and picks one for each call of a scenario test."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

from gauntlet.api.errors import INVALID_AUTH_TOKEN, RpcError
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.records.schema import ScenarioRecord
from gauntlet.harness.scenario.member_choice import PATIENT_SECONDS, MemberChoice
from gauntlet.harness.scenario.named_clients import NamedClients
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.workloads.client import Client


class Identity(NamedTuple):
    """The member that a scenario's client talks to, and the user and name under which it calls.

    An empty `member` means any member. The `user` None means the run's own user.
    """

    member: str = ""
    user: str | None = None
    password: str = ""
    name: str = ""
    requires_leader: bool = False
    in_background: bool = False
    """Whether these are background calls, such as lease renewals, which are not listed among the test's
    steps.
    """


class Callers:
    def __init__(
        self, live: LiveRun, members: MemberChoice, names: NamedClients, record: ScenarioRecord
    ) -> None:
        self._live, self._members, self._names, self._record = live, members, names, record
        self._idle: dict[Identity, list[Client]] = {}
        self._first_lives = {name: self._life_of(name) for name in live.run.target.members}
        self._served_in: dict[Identity, tuple[int | None, int]] = {}  # the member's life at the last success

    async def connect(self, identity: Identity) -> Client:
        """Returns a new client that is connected to the identity's member and acts as its user."""
        live, member = self._live, await self._members.for_call(identity.member)
        if identity.name:
            client = live.clients.connect_as(member, identity.name, self._names.gates[identity.name])
            live.load.adopt(client)
        else:
            client = live.connect(member)
        numbers = self._record.background if identity.in_background else self._record.clients
        numbers.append(client.number)
        if not self._members.is_hit(member):  # a slow dial is not to count against the first call
            await live.clients.wait_for_connection(client, PATIENT_SECONDS)
        if identity.requires_leader:
            client.require_leader()
        if identity.user:
            client.be(identity.user, identity.password)
        elif identity.user is not None:
            client.logout()
        return client

    @asynccontextmanager
    async def borrowed(self, identity: Identity) -> AsyncIterator[Client]:
        """Lends a client that makes no other call meanwhile, as the history requires."""
        identity = identity._replace(member=await self._members.for_call(identity.member))
        idle = self._idle.setdefault(identity, [])
        client = idle.pop() if idle else await self.connect(identity)
        client.timeout = self._members.timeout_at(identity.member)
        try:
            yield client
        finally:
            idle.append(client)

    async def call[T](
        self, identity: Identity, timeout: float | None, ask: Callable[[Client], Awaitable[T]]
    ) -> T:
        """Calls `ask` with a client for this identity, and returns its result.

        If a member's restart has invalidated the client's token, it logs in and calls again.
        """
        async with self.borrowed(identity) as client:
            client.timeout = timeout or client.timeout
            identity, life = identity._replace(member=client.member), self._life_of(client.member)
            has_restarted = life != self._served_in.get(identity, self._first_lives.get(client.member))
            try:
                await self._log_in_for_a_learner(client, identity)
                result = await ask(client)
            except RpcError as error:
                if not (
                    has_restarted
                    and error.message.endswith(INVALID_AUTH_TOKEN.message.removeprefix("etcdserver"))
                ):
                    raise
                client.refused(INVALID_AUTH_TOKEN.message)  # `Snapshot` has other words for it
                await self._log_in_for_a_learner(client, identity)
                result = await ask(client)
            self._served_in[identity] = life
            return result

    async def _log_in_for_a_learner(self, client: Client, identity: Identity) -> None:
        """Gets a token from a voter for a client that talks to a learner, since a learner accepts tokens but
        no logins.
        """
        if client.needs_token and client.member in self._live.run.target.spares:
            async with self.borrowed(identity._replace(member="", in_background=True)) as at_a_voter:
                await at_a_voter.log_in_again()
                client.use_token_of(at_a_voter)

    def _life_of(self, member: str) -> tuple[int | None, int]:
        """Returns a value that changes when the member restarts. On an external cluster, only restarts by
        faults change it.
        """
        restarts = [fault for fault in self._live.schedule.records if fault.get("restarts")]
        return member_or_spare(self._live.run.target, member).pid, len(restarts)

    async def reconnect(self) -> None:
        """Closes the idle clients, because a client whose connection a fault has broken would fail its next
        call.
        """
        idle, self._idle = self._idle, {}
        await self._live.clients.release(client for clients in idle.values() for client in clients)
