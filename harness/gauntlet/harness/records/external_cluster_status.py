"""The result of examining an external cluster: its endpoints, members, alarms and problems.

A run saves it in members.json, as `examination`.

An *endpoint* is an address that the user gave, and is named m1, m2 and so on. A *member* is what the cluster
itself lists, with its own name and ID. An endpoint may lead to one member or to several.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from gauntlet.harness.errors import printable
from msgspec import Struct

UNSEEN_VOTERS = "unseen_voters"  # a fault measures how many there were, if the quorum depended on them
SLOW_DISK_REMEDY = "etcd needs a disk that syncs within about 10 ms"
STATUS_DENIED = "this release denies Status to users without the role root, so the leader cannot be followed"


class Severity(StrEnum):
    FATAL = "fatal"  # Nothing can begin until somebody mends it.
    TEMPORARY = "temporary"  # Nothing can begin now, but a cluster that is starting looks the same.
    WARNING = "warning"


class Problem(Struct, frozen=True):
    severity: Severity
    cause: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.cause}; {self.remedy}"


def in_a_line(problems: Iterable[object]) -> str:
    """Joins the problems' messages into one line, and escapes any control characters that came from the
    cluster.
    """
    return printable("; ".join(map(str, problems)))


class State(StrEnum):
    """The kinds of replicated state, such as keys, leases and alarms, on which a cluster's members must
    agree.
    """

    KEYS = "keys"
    REVISION = "revision"
    COMPACTION = "compaction"
    LEASES = "leases"
    MEMBERS = "member lists"
    ALARMS = "alarms"
    AUTHENTICATION = "authentication"
    AUTH_REVISION = "auth revision"
    USERS = "users"
    ROLES = "roles"


class Difference(Struct, frozen=True):
    """A kind of replicated state on which the members disagree.

    `members` are those that differ from the majority, or all if there is no majority. `cause` describes the
    difference without any key, value or user name.
    """

    state: State
    members: tuple[str, ...]
    cause: str


class Comparison(Struct):
    """The result of comparing the replicated state of a cluster's members.

    `members` has the IDs of the members that were compared. `unread` says why some state was not compared.
    """

    members: list[int] = []
    differences: list[Difference] = []
    unread: dict[State, str] = {}
    has_failed: bool = False  # to read something that the store offers and the user may read
    has_auth: bool = False
    voters: int = 0  # of the cluster, whether they took part or not

    @property
    def causes(self) -> str:
        return in_a_line(difference.cause for difference in self.differences)

    @property
    def remedy(self) -> str:
        names = sorted({name for difference in self.differences for name in difference.members})
        if 2 * (len(self.members) - len(names)) > max(len(self.members), self.voters):
            return f"remove {' and '.join(names)} from the cluster, and add it again without its data"
        if len(self.members) < self.voters:
            return "examine all voters together, to learn which members differ from the majority"
        return "no majority agrees, so restore every member from a snapshot of the one that you trust"

    @property
    def gaps(self) -> list[str]:
        """Messages that name the state which was not compared, one for each reason."""
        by_reason: dict[str, list[str]] = {}
        for state, reason in self.unread.items():
            by_reason.setdefault(reason, []).append(state)
        return [
            printable(f"not compared: {', '.join(states)} ({reason})") for reason, states in by_reason.items()
        ]


class VoterState(StrEnum):
    SERVES = "serves"
    DOES_NOT_SERVE = "does not serve"
    UNSEEN = "unseen"


class ListedMember(Struct):
    """A member as the cluster's `MemberList` response gives it. Its name and URLs are untrusted input."""

    id: int
    name: str
    learner: bool = False
    peer_urls: list[str] = []
    client_urls: list[str] = []

    @property
    def has_never_started(self) -> bool:
        """Whether the member has neither a name nor client URLs, which it publishes when it first joins."""
        return not (self.name or self.client_urls)

    def advertises(self, address: str) -> bool:
        """Returns whether one of the member's client URLs has the HOST:PORT `address`."""
        return any(url.rpartition("://")[2].rstrip("/") == address for url in self.client_urls)


class Responder(Struct):
    """A member that responded at an endpoint, with the status that it reported. IDs that it did not report
    are 0.
    """

    id: int
    cluster_id: int
    revision: int = 0
    version: str = ""
    leads: bool = False
    learner: bool = False
    size_bytes: int = 0  # of its database; this and the next two are 0 if it does not tell
    quota_bytes: int = 0
    sync_ms: float = 0.0  # that 99% of the syncs of its log kept to, since it started
    hides_status: bool = False  # from this user


class Endpoint(Struct):
    """An address that the user gave for an external cluster, with the members that responded there.

    `round_trip_ms` is the time of a local read, and `latency_ms` that of a read which the leader confirms.
    """

    name: str
    address: str
    responders: list[Responder] = []
    round_trip_ms: float = 0.0
    latency_ms: float = 0.0
    serves: bool = False

    @property
    def member_id(self) -> int:
        """The ID of the one member to which every connection led, or else 0."""
        return self.responders[0].id if len(self.responders) == 1 else 0

    @property
    def leads_to_several(self) -> bool:
        """Whether more than one member has responded at this address, as behind a load balancer."""
        return len(self.responders) > 1


class Examination(Struct):
    """The result of examining an external cluster: its endpoints, members, alarms and problems.

    `members` is empty if the cluster does not list them. `alarms` has the names of the alarms by member ID.
    """

    endpoints: list[Endpoint] = []
    members: list[ListedMember] = []
    alarms: dict[int, list[str]] = {}
    problems: list[Problem] = []
    is_split: bool = False  # into several clusters
    comparison: Comparison | None = None
    voter_states: dict[int, VoterState] = {}  # by ID
    seen_by_peers: list[int] = []  # voters that were not reached, but are connected to a member that serves

    @property
    def differences(self) -> list[Difference]:
        return self.comparison.differences if self.comparison else []

    @property
    def hides_status(self) -> bool:
        """Whether a member denies `Status` to this user, so that its role is unknown."""
        return any(responder.hides_status for endpoint in self.endpoints for responder in endpoint.responders)

    def state_of(self, voter_id: int) -> VoterState:
        """Returns whether the voter serves requests, does not serve them, or was not seen.

        For records of earlier releases, which have no states, this is derived from the endpoints that served.
        """
        if voter_id in self.voter_states:
            return self.voter_states[voter_id]
        responders = (
            responder for endpoint in self.endpoints if endpoint.serves for responder in endpoint.responders
        )
        has_served = any(responder.id == voter_id for responder in responders)
        return VoterState.SERVES if has_served else VoterState.UNSEEN

    def voters_that(self, state: VoterState) -> list[ListedMember]:
        return [voter for voter in self.voters if self.state_of(voter.id) is state]

    @property
    def can_lose(self) -> int | None:
        """How many of the voters that serve can fail without costing the quorum. None if the voters are
        unknown, none serves, or they are not one cluster."""
        serving = len(self.voters_that(VoterState.SERVES))
        if self.is_split or not serving:
            return None
        return max(0, serving - self.quorum)

    @property
    def quorum(self) -> int:
        return len(self.voters) // 2 + 1

    @property
    def may_hide_a_quorum(self) -> bool:
        """Whether the voters that were not seen serving requests are numerous enough to form a quorum by
        themselves.
        """
        return len(self.voters) - len(self.voters_that(VoterState.SERVES)) >= self.quorum

    def member_at(self, endpoint: Endpoint) -> int:
        """Returns the ID of the single member that responded at the endpoint.

        If none responded, returns the ID of the single member that advertises the address. Otherwise returns
        0.
        """
        if endpoint.responders:
            return endpoint.member_id
        owners = [member.id for member in self.members if member.advertises(endpoint.address)]
        return owners[0] if len(owners) == 1 else 0

    def endpoint(self, name: str) -> Endpoint:
        """Returns the endpoint with this name, or an empty `Endpoint` if there is none."""
        return next((known for known in self.endpoints if known.name == name), Endpoint(name, ""))

    def name_of(self, member_id: int) -> str:
        """Returns the member's own name, or its ID as etcdctl prints it."""
        names = (member.name for member in self.members if member.id == member_id)
        return printable(next(names, "")[:80]) or f"{member_id:x}"

    def label(self, endpoint: str) -> str:
        """Returns the endpoint's name with its member's own name, such as `m2 (cp2)`.

        Returns only `m2` unless the endpoint leads to a single member that has another name.
        """
        member_id = self.endpoint(endpoint).member_id
        if not member_id or self.name_of(member_id) == endpoint:
            return endpoint
        return f"{endpoint} ({self.name_of(member_id)})"

    @property
    def voters(self) -> list[ListedMember]:
        return [member for member in self.members if not member.learner]

    @property
    def reached(self) -> set[int]:
        """The IDs of the members that have responded at some endpoint."""
        return {responder.id for endpoint in self.endpoints for responder in endpoint.responders}

    @property
    def given(self) -> set[int]:
        """The IDs of the members for which the user gave an address that leads to that member alone."""
        return {endpoint.member_id for endpoint in self.endpoints} - {0}

    @property
    def has_distinct_members(self) -> bool:
        """Whether each endpoint is one of the listed members, and no two are the same."""
        return 0 < len(self.given & {member.id for member in self.members}) == len(self.endpoints)

    @property
    def has_an_endpoint_for_each_voter(self) -> bool:
        """Whether the endpoints are distinct members, and all voters are among them."""
        return self.has_distinct_members and self.given >= {voter.id for voter in self.voters}

    def problems_of(self, severity: Severity) -> list[Problem]:
        return [problem for problem in self.problems if problem.severity is severity]
