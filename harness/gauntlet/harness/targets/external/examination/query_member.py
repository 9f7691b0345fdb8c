"""Queries the status, reads and metrics of the member behind a connection to an external cluster."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.records.external_cluster_status import ListedMember
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.health import NOT_PERMITTED
from gauntlet.harness.targets.member import metrics_if_any
from google.protobuf.message import Message

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient

ASK_SECONDS: Final = 3.0  # for a call, with its connection
_ACTIVE_PEERS: Final = "etcd_network_active_peers"
_DENIAL: Final = re.compile(
    "permission denied|user name is empty|authentication failed|user (name )?not found"
)
_OF_A_MEMBER: Final = "etcdserver: "

Call = Callable[[str, Message, float], Awaitable[Any]]
"""A function that sends a request of the named RPC to one member, with a timeout. It raises RpcError."""


def is_silence(outcome: object) -> bool:
    """Returns whether the outcome of a call is a timeout (DEADLINE_EXCEEDED)."""
    return isinstance(outcome, RpcError) and outcome.code is Code.DEADLINE_EXCEEDED


def is_disconnection(outcome: object) -> bool:
    """Returns whether the outcome of a call is a connection that was refused or broke."""
    return (
        isinstance(outcome, RpcError)
        and outcome.code is Code.UNAVAILABLE
        and not outcome.message.startswith(_OF_A_MEMBER)
    )


def is_denial(outcome: object) -> bool:
    """Returns whether a call was denied to its user. Some releases do not translate these errors."""
    return isinstance(outcome, RpcError) and bool(_DENIAL.search(outcome.message))


async def start_time(target: Target, endpoint: str) -> int:
    """Returns when the member's process started, in seconds since 1970, or 0 if that cannot be known."""
    if examination_of(target).endpoint(endpoint).leads_to_several:
        return 0
    return await target.members[endpoint].metric(b"process_start_time_seconds")


class StartTimes:
    """Tracks when each member's process started, to distinguish a restart from a pause."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._known: dict[str, int] = {}

    async def has_changed(self, endpoint: str) -> bool | None:
        """Returns whether the member has restarted since its start time was last read.

        Returns None if either the earlier or the current start time is unknown.
        """
        before = self._known.get(endpoint)
        now = self._known[endpoint] = await start_time(self._target, endpoint)
        return now != before if before and now else None


async def connected_members(target: Target, endpoints: Sequence[str]) -> set[int] | None:
    """Returns the member IDs at both ends of these endpoints' active peer connections, from their metrics.

    Returns None if no endpoint reports that metric.
    """
    pages = [await metrics_if_any(target.members[name]) for name in endpoints]
    if not any(_ACTIVE_PEERS in metrics.page for metrics in pages):
        return None
    links = [labels for metrics in pages for labels, value in metrics.samples(_ACTIVE_PEERS) if value == 1]
    ends = (labels.get(end, "") for labels in links for end in ("Local", "Remote"))
    return {int(end, 16) for end in ends if re.fullmatch("[0-9a-f]+", end)}


async def unconnected(target: Target, endpoints: Sequence[str], ids: Collection[int]) -> list[int]:
    """Returns the member IDs among `ids` to which none of the endpoints' metrics show a peer connection.

    The list is empty if no such metrics are available.
    """
    connected = await connected_members(target, endpoints)
    return [] if connected is None else [member for member in ids if member not in connected]


@dataclass(frozen=True, slots=True)
class Sighting:
    """The outcomes of a Status call, a serializable read and a linearizable read over one connection.

    A store may lack the first two, or deny any of them to this user.
    """

    status: pb.StatusResponse | RpcError
    local_read: pb.RangeResponse | RpcError
    read: pb.RangeResponse | RpcError
    local_read_seconds: float
    read_seconds: float

    @property
    def serves(self) -> bool:
        """Whether the linearizable read through this member succeeded, or failed only for lack of
        permission.
        """
        return not isinstance(self.read, RpcError) or self.read.code in NOT_PERMITTED

    @property
    def serving_ids(self) -> set[int]:
        """The IDs of the members that these responses show to be serving.

        A load balancer that routes each call separately may send Status to another member than the read. That
        member counts too if it has a leader.
        """
        if not self.serves:
            return set()
        ids = set() if isinstance(self.read, RpcError) else {self.read.header.member_id}
        return ids | {self.known_status.header.member_id} if self.known_status.leader else ids

    @property
    def failures(self) -> dict[int, str]:
        """What is wrong with each member that has responded, by its ID."""
        failures = {}
        if isinstance(self.read, RpcError) and not self.serves:
            failure = f"fails a linearizable read ({self.read.message})"
            failures = {header.member_id: failure for header in self.headers}
        if self.has_no_leader:
            failures[self.known_status.header.member_id] = "has no leader"
        return failures

    @property
    def is_silent(self) -> bool:
        return all(map(is_silence, self._outcomes))

    @property
    def is_disconnected(self) -> bool:
        return all(map(is_disconnection, self._outcomes))

    @property
    def responds(self) -> bool:
        return not (self.is_silent or self.is_disconnected)

    @property
    def header(self) -> pb.ResponseHeader:
        """The header of a response, or an empty one if every call failed."""
        return next(iter(self.headers), pb.ResponseHeader())

    @property
    def headers(self) -> list[pb.ResponseHeader]:
        return [outcome.header for outcome in self._outcomes if not isinstance(outcome, RpcError)]

    @property
    def known_status(self) -> pb.StatusResponse:
        """The status, or an empty one if the call failed."""
        return pb.StatusResponse() if isinstance(self.status, RpcError) else self.status

    @property
    def leads(self) -> bool:
        status = self.known_status
        return status.leader != 0 and status.leader == status.header.member_id

    @property
    def has_no_leader(self) -> bool:
        return not isinstance(self.status, RpcError) and self.status.leader == 0

    @property
    def _outcomes(self) -> Sequence[pb.StatusResponse | pb.RangeResponse | RpcError]:
        return self.read, self.local_read, self.status


async def sight(call: Call, key: bytes, seconds: float) -> Sighting:
    """Sends a member a Status call, a serializable read and a linearizable read, and returns the outcomes."""
    (status, _), (local_read, local_seconds), (read, read_seconds) = await asyncio.gather(
        _timed(call, "Maintenance/Status", pb.StatusRequest(), seconds),
        _timed(call, "KV/Range", pb.RangeRequest(key=key, serializable=True), seconds),
        _timed(call, "KV/Range", pb.RangeRequest(key=key), seconds),
    )
    return Sighting(status, local_read, read, local_seconds, read_seconds)


async def listed_members(call: Call) -> list[ListedMember]:
    """Returns the cluster's members as one member lists them, or an empty list if it gives no usable list."""
    listed, _ = await _timed(call, "Cluster/MemberList", pb.MemberListRequest(), ASK_SECONDS)
    if isinstance(listed, RpcError):
        return []
    if not any(member.ID for member in listed.members):
        return []  # A gRPC proxy lists itself, without an ID.
    return [
        ListedMember(member.ID, member.name, member.isLearner, [*member.peerURLs], [*member.clientURLs])
        for member in listed.members
    ]


async def _timed(call: Call, rpc: str, request: Message, seconds: float) -> tuple[Any, float]:
    """Returns the response or the error, and the seconds that it took."""
    now = asyncio.get_running_loop().time
    began = now()
    try:
        outcome = await call(rpc, request, seconds)
    except RpcError as error:
        outcome = error
    return outcome, now() - began


class Lookout(Session):
    """A read-only session that inspects members outside a run. The only key that it reads is the probe
    key.
    """

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self.by_endpoint = dict(zip(target.direct_endpoints, self.clients, strict=True))
        self.key = probe_key(target.options.prefix)

    async def look(self, client: EtcdClient, seconds: float = ASK_SECONDS) -> Sighting:
        return await sight(partial(self.call_within, client), self.key, seconds)

    async def list_members(self, client: EtcdClient) -> list[ListedMember]:
        return await listed_members(partial(self.call_within, client))

    async def call_within(self, client: EtcdClient, rpc: str, request: Message, seconds: float) -> Any:
        """Sends a request through this client, and raises RpcError if it fails or takes more than `seconds`.

        A login that the call needs gets more time, because checking a password may be slow.
        """
        try:
            return await self.call_at(client, rpc, request, seconds)
        except TimeoutError:
            raise RpcError(Code.DEADLINE_EXCEEDED, f"no response within {seconds:.0f} s") from None
