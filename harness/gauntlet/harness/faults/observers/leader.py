"""Tracks the leader by polling every member's status, bypassing the links that faults break.

A member claims to lead if its status names its own id as the leader's. If several do (an isolated leader does
not notice for a while), the one with the highest term is the leader. A paused or dead member claims nothing.
Each poll with several claims is recorded too, because the `cluster` check judges how long that lasts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.injector_dependencies import Clock, Writer
from gauntlet.harness.targets.base import StatusClient

if TYPE_CHECKING:
    from gauntlet.api.messages import etcdserverpb as pb

    Listener = Callable[[int, Mapping[str, pb.StatusResponse | RpcError]], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Leadership:
    member: str | None
    term: int


class LeaderObserver:
    def __init__(
        self,
        clients: Mapping[str, StatusClient],
        clock: Clock,
        writer: Writer,
        interval: float = 0.2,
        timeout: float = 0.5,
    ) -> None:
        """Creates an observer that polls `clients`, one for each member's direct endpoint.

        `interval` and `timeout` are in seconds.
        """
        self._clients = dict(clients)
        self._clock = clock
        self._writer = writer
        self._interval = interval
        self._timeout = timeout
        self.listener: Listener | None = None
        """A callback that gets the time of each poll, in ns, and each member's status or error."""
        self._seen: Leadership | None = None
        self._claimants: list[str] = []  # whose last word was that they lead, the first to say so first

    def current(self) -> str | None:
        """Returns the leader found by the latest poll, or None if there was none."""
        return self._seen.member if self._seen is not None else None

    @property
    def term(self) -> int:
        return self._seen.term if self._seen is not None else 0

    def follow(self, clients: Mapping[str, StatusClient]) -> None:
        """Replaces the set of members whose status is polled."""
        self._clients = dict(clients)
        self._claimants = [name for name in self._claimants if name in clients]

    async def run(self) -> None:
        """Polls the members at every interval until it is cancelled."""
        while True:
            await self.sample()
            await asyncio.sleep(self._interval)

    async def sample(self) -> Leadership:
        clients, asked_ns = self._clients, self._clock.ns()
        answers = await asyncio.gather(*(self._ask(client) for client in clients.values()))
        outcomes = dict(zip(clients, answers, strict=True))
        told = {name: status for name, status in outcomes.items() if not isinstance(status, RpcError)}
        terms = _claims(told)
        self._claimants = [name for name in self._claimants if name in terms or name not in told]
        self._claimants += [name for name in terms if name not in self._claimants]
        if len(terms) > 1:
            self._write("rivals", terms={name: terms[name] for name in self._claimants if name in terms})
        found = judge(told)
        if found != self._seen:
            self._seen = found
            self._write("leader", member=found.member, term=found.term)
        if self.listener is not None:
            await self.listener(asked_ns, outcomes)
        return found

    def _write(self, type: str, **fields: object) -> None:
        self._writer.write({"type": type, "at_ns": self._clock.ns(), **fields})
        self._writer.flush()

    async def _ask(self, client: StatusClient) -> pb.StatusResponse | RpcError:
        try:
            status: pb.StatusResponse = await client.status(timeout=self._timeout)
        except RpcError as error:
            return error
        return status


def judge(answers: Mapping[str, pb.StatusResponse]) -> Leadership:
    """Returns the leader and its term: of the members that claim to lead, the one with the highest term.

    If none claims to lead, the member is None and the term is the highest one reported.
    """
    claims = [(term, name) for name, term in _claims(answers).items()]
    if not claims:
        return Leadership(None, max((status.raftTerm for status in answers.values()), default=0))
    term, member = max(claims)
    return Leadership(member, term)


def _claims(answers: Mapping[str, pb.StatusResponse]) -> dict[str, int]:
    """The term of each member that says it leads."""
    return {
        name: status.raftTerm
        for name, status in answers.items()
        if status.leader != 0 and status.leader == status.header.member_id
    }
