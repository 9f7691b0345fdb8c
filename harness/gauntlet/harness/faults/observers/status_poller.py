"""The single observer that polls the status of a run's members, bypassing the links that faults break.

It keeps one logged-in connection to each member. The waits for a leader and the detection of outside faults
and stalls are based on these statuses. The proofs that shell commands took effect, the quorum rule and the
failover guarantee make their own calls on the same connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.faults.injector_dependencies import Clock, Writer
from gauntlet.harness.faults.observers.leader import LeaderObserver
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.base import StatusClient, Target, examination_of
from gauntlet.harness.targets.external.examination.query_member import Call, Lookout, Sighting, sight
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.harness.targets.grpc_only_member import not_offered
from google.protobuf.message import Message

if TYPE_CHECKING:
    from gauntlet.harness.faults.observers.leader import Listener

STATUS_SECONDS: Final = 0.5  # for a member to say who leads, beside its latency


class Witness(StatusClient, Protocol):
    async def call(self, rpc: str, request: Message, seconds: float) -> Any:
        """Sends the request with a timeout of `seconds` and returns the response, logging in first if
        needed.
        """


class MemberObserver(LeaderObserver):
    def __init__(
        self, target: Target, witnesses: Mapping[str, Witness], prefix: str, clock: Clock, writer: Writer
    ) -> None:
        """Creates an observer that polls the members through the connections in `witnesses`.

        `prefix` is the prefix of the run's keys.
        """
        latency_ms = max((endpoint.latency_ms for endpoint in examination_of(target).endpoints), default=0)
        super().__init__({}, clock, writer, timeout=STATUS_SECONDS + latency_ms / 1000)
        self._target = target
        self.view = MemberView(target, {}, probe_key(prefix))
        self.has_seen_a_leader = False
        self._without_a_leader: set[str] = set()  # members whose status has named none, or is not offered
        self._has_heard_of_a_leader = False
        self.statuses: dict[str, pb.StatusResponse] = {}
        """The latest Status response of each member that has responded, by the member's name."""
        self.on_statuses: Listener | None = None
        self.listener = self._note
        self.observe(witnesses)

    def observe(self, witnesses: Mapping[str, Witness]) -> None:
        """Replaces the set of members that are polled, and the connections to them."""
        self.view.calls = {name: witness.call for name, witness in witnesses.items()}
        self.follow(self._target.witnesses(witnesses))

    async def names_no_leader(self) -> bool:
        """Returns whether the store is not etcd and none of its statuses has ever named a leader.

        The cluster was serving when the first statuses were requested, so it is not merely between leaders.
        """
        if self._has_heard_of_a_leader or not is_another_store(self._target):
            return False
        if not self._without_a_leader:
            await self.sample()
        return bool(self._without_a_leader) and not self._has_heard_of_a_leader

    @contextmanager
    def lending_logins(self) -> Iterator[None]:
        """Lets the members' health checks request statuses as the run's logged-in user, within the block."""
        members = [*self._target.members.values(), *self._target.spares.values()]
        for member in members:
            member._gauntlet_status_as_user = partial(self._status_of, member.name)
        try:
            yield
        finally:
            for member in members:
                member._gauntlet_status_as_user = None

    async def _status_of(self, member: str) -> pb.StatusResponse:
        if (call := self.view.calls.get(member)) is None:
            raise RpcError(Code.UNAUTHENTICATED, "the run has not logged in there")
        status: pb.StatusResponse = await call("Maintenance/Status", pb.StatusRequest(), STATUS_SECONDS)
        return status

    async def _note(self, asked_ns: int, outcomes: Mapping[str, pb.StatusResponse | RpcError]) -> None:
        self.has_seen_a_leader = self.has_seen_a_leader or self.current() is not None
        self.statuses |= {
            name: status for name, status in outcomes.items() if not isinstance(status, RpcError)
        }
        for name, outcome in outcomes.items():
            if isinstance(outcome, RpcError):
                if not_offered(outcome):
                    self._without_a_leader.add(name)
            elif outcome.leader:
                self._has_heard_of_a_leader = True
            else:
                self._without_a_leader.add(name)
        if self.on_statuses is not None:
            await self.on_statuses(asked_ns, outcomes)


@dataclass(slots=True)
class MemberView:
    """Direct access to each member, for calls that are not recorded in the history.

    `key` is a key that may be read, and that is never written.
    """

    target: Target
    calls: Mapping[str, Call]
    key: bytes

    async def look(self) -> dict[str, Sighting]:
        """Probes all members concurrently, and returns what was observed of each.

        A member counts as silent after one second, plus the round trips needed to connect.
        """

        async def look_at(name: str) -> tuple[str, Sighting]:
            latency = examination_of(self.target).endpoint(name).latency_ms / 1000
            return name, await sight(self.calls[name], self.key, 1.0 + 5 * latency)

        return dict(await asyncio.gather(*map(look_at, self.calls)))


@asynccontextmanager
async def view_of(target: Target, observer: MemberObserver | None) -> AsyncIterator[MemberView]:
    """Yields the observer's MemberView, or one on new connections for a fault injected outside a run."""
    if observer is not None:
        yield observer.view
        return
    async with aclosing(Lookout(target)) as lookout:
        calls = {name: partial(lookout.call_within, client) for name, client in lookout.by_endpoint.items()}
        yield MemberView(target, calls, probe_key(target.options.prefix))
