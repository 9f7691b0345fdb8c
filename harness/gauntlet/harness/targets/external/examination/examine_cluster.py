"""Examines an external cluster through the addresses that the user gave, and through no others.

Each endpoint gets several connections, because a load balancer leads them to different members. Then every
member that was reached is read a few more times, which gives its latency and its state (voter_states.py). The
same connections then serve to compare those that claim one ID (duplicate_member_ids.py), and the members
(compare_members.py).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from gauntlet.api.errors import AUTH_FAILED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.records.external_cluster_status import (
    STATUS_DENIED,
    Endpoint,
    Examination,
    ListedMember,
    Problem,
    Responder,
    Severity,
    State,
)
from gauntlet.harness.settings.target_spec import Version
from gauntlet.harness.targets.base import Member, Target, examination_of
from gauntlet.harness.targets.external.examination import duplicate_member_ids
from gauntlet.harness.targets.external.examination.compare_members import compare_keys, compare_state
from gauntlet.harness.targets.external.examination.connection_errors import (
    CHECK_THE_SPELLING,
    why_unreachable,
)
from gauntlet.harness.targets.external.examination.query_member import Lookout, Sighting, is_denial
from gauntlet.harness.targets.external.examination.replicated_state_reader import ALARM, StateReader
from gauntlet.harness.targets.external.examination.storage import add_metrics, storage_problems
from gauntlet.harness.targets.external.examination.voter_states import add_voter_states
from gauntlet.harness.targets.member import metrics_if_any
from gauntlet.harness.targets.metrics import Metrics

CONNECTIONS: Final = 8  # to each endpoint; a balancer that draws among three then hides once in 2,000 times
FOR_EACH_VOTER: Final = 14  # connections to a balancer, before a voter counts as not behind it
MOST_CONNECTIONS: Final = 100  # to one endpoint
ROUNDS: Final = 2  # of reads after the first
NO_SPACE_REMEDY: Final = "compact, defragment every member, and then run `etcdctl alarm disarm`"
IS_A_LEARNER: Final = "is a learner, which serves no clients"
_LEARNER: Final = "rpc not supported for learner"
_JOIN_THEM: Final = (
    "give the addresses of one cluster; members that were restored one by one have to be joined again"
)


@dataclass(slots=True)
class _Contact:
    """One connection to an endpoint, with the responses received over it in each round of reads."""

    endpoint: str
    client: EtcdClient
    sightings: list[Sighting]
    members: list[ListedMember] = field(default_factory=list)
    can_log_in: bool = True

    @property
    def first(self) -> Sighting:
        return self.sightings[0]

    @property
    def member_id(self) -> int:
        return self.first.header.member_id


async def examine(target: Target) -> Examination:
    """Examines the target's endpoints, and returns the members and problems found, without comparing
    state.
    """
    async with surveyed(target) as survey:
        return survey.found


@asynccontextmanager
async def surveyed(target: Target, tokens: Mapping[str, str | None] | None = None) -> AsyncIterator[Survey]:
    """Examines the target's endpoints, and yields the result as a `Survey` whose connections are still open.

    That takes some round trips, or about eight seconds if an endpoint does not respond. `tokens` are auth
    tokens by endpoint, for a run that has turned authentication on itself.
    """
    async with aclosing(Lookout(target)) as lookout:
        for name, client in lookout.by_endpoint.items():
            client.token = (tokens or {}).get(name)
        earlier = examination_of(target)
        by_endpoint = await asyncio.gather(
            *(_connect(lookout, member, earlier) for member in target.members.values())
        )
        contacts = [contact for contacts in by_endpoint for contact in _one_for_each_member(contacts)]
        failures, _ = await asyncio.gather(
            asyncio.gather(*map(_why_not_serving, target.members.values(), by_endpoint, strict=True)),
            _read_again(lookout, [contact for contact in contacts if contact.can_log_in]),
        )
        serving = [contact for contact in contacts if contact.first.serves]
        found = Examination(
            [_endpoint(member, contacts) for member in target.members.values()],
            list(
                {member.id: member for contact in serving or contacts for member in contact.members}.values()
            ),
            _alarms(contacts),
        )
        connections = [contact for contacts in by_endpoint for contact in contacts]
        found.problems = list(_several_clusters(found, serving)) or await _twins(found, lookout, connections)
        found.is_split = bool(found.problems)
        found.problems += [*_of_alarms(found), *_with_their_endpoints(found, failures)]
        if found.hides_status:
            remedy = "a fault that aims at the leader needs that role, or a later release"
            found.problems.append(Problem(Severity.WARNING, STATUS_DENIED, remedy))
        if not found.is_split:
            found.problems += _same_member_twice(found)
            sightings = [sighting for contact in connections for sighting in contact.sightings]
            await add_voter_states(found, sightings, target)
        found.problems += await _of_storage(found, target)
        yield Survey(found, lookout, serving)


class Survey:
    """The result of examining an external cluster, with the connections still open for comparing members."""

    def __init__(self, found: Examination, lookout: Lookout, serving: Sequence[_Contact]) -> None:
        self.found, self._lookout = found, lookout
        by_member: dict[int, _Contact] = {}
        for contact in serving:
            by_member.setdefault(contact.member_id, contact)
        self._contacts = list(by_member.values())

    @property
    def has_wrong_password(self) -> bool:
        """Whether every member that serves has refused the login.

        If only some have refused it, that is a difference between the members and not a wrong password.
        """
        return bool(self._contacts) and not any(contact.can_log_in for contact in self._contacts)

    async def compare(self, with_keys: bool = True) -> None:
        """Compares the members that serve, and adds the result to the examination."""
        found, lookout, readers = self.found, self._lookout, {}
        names = [
            found.name_of(contact.member_id) if contact.member_id else contact.endpoint
            for contact in self._contacts
        ]
        why_no_auth_status = harm_of_auth_status(found)
        for name, contact in zip(names, self._contacts, strict=True):
            label = name if names.count(name) == 1 else f"{name} ({contact.member_id:x})"
            call = partial(lookout.call_within, contact.client)
            reader = StateReader(label, contact.member_id, call, lookout.key, why_no_auth_status)
            readers[reader] = contact.client
        found.comparison = await compare_state(list(readers))
        found.comparison.voters = len(found.voters)
        if why_no_auth_status and len(readers) > 1:  # they were only compared by whom they admit
            found.comparison.unread.setdefault(State.AUTHENTICATION, why_no_auth_status)
        if with_keys and len(readers) > 1:
            size = max(contact.first.known_status.dbSizeInUse for contact in self._contacts)
            await compare_keys(found.comparison, readers, size)

    def one_for_each_member(self, clients: Mapping[str, EtcdClient]) -> dict[str, EtcdClient]:
        """Returns `clients`, with a load balancer's client replaced by one client for each member behind it.

        Those get names such as `cp2 behind m1`.
        """
        found = self.found
        members = {
            name: client for name, client in clients.items() if not found.endpoint(name).leads_to_several
        }
        for contact in self._contacts:
            if contact.endpoint not in members and contact.member_id not in found.given:
                members[f"{found.name_of(contact.member_id)} behind {contact.endpoint}"] = contact.client
        return members or dict(clients)


def harm_of_auth_status(found: Examination) -> str:
    """Returns why `AuthStatus` could harm this cluster, or an empty string if it cannot.

    It can make any member of 3.4 panic, also one that was not reached. Members differ by one minor release at
    the most, so one of 3.6 rules those out. The bug etcd#14429 harms only the member that gets the request,
    and no release that has it denies its status.
    """
    responders = [responder for endpoint in found.endpoints for responder in endpoint.responders]
    releases = {responder.id: (Version.find(responder.version) or ())[:2] for responder in responders}
    are_all_of_3_5 = found.members and all(releases.get(member.id) == (3, 5) for member in found.members)
    if not (are_all_of_3_5 or any(release >= (3, 6) for release in releases.values())):
        return "not every member is known to run 3.5 or later"
    for responder in responders:
        if BY_REFERENCE["etcd#14429"].affects(responder.version):
            return f"asking can keep etcd {responder.version} from starting again"
        if not (Version.find(responder.version) or responder.hides_status):
            return f"{found.name_of(responder.id)} has not told its release, and asking harms some"
    return ""


async def _of_storage(found: Examination, target: Target) -> list[Problem]:
    """Returns warnings about slow disks and unequal quotas, from the members' metrics.

    Endpoints behind a load balancer are skipped, because their metrics may be any member's.
    """
    single = [endpoint for endpoint in found.endpoints if len(endpoint.responders) == 1]
    pages = await asyncio.gather(*(metrics_if_any(target.members[endpoint.name]) for endpoint in single))
    slow = []
    for endpoint, metrics in zip(single, pages, strict=True):
        if add_metrics(endpoint.responders[0], metrics):
            slow.append(endpoint.responders[0])
    return list(storage_problems(found, slow))


async def _connect(lookout: Lookout, member: Member, earlier: Examination) -> list[_Contact]:
    endpoint = member.name

    async def contact(client: EtcdClient) -> _Contact:
        return _Contact(endpoint, client, [await lookout.look(client)])

    first = await contact(lookout.by_endpoint[endpoint])
    if first.first.responds and not (first.first.serves or first.member_id):
        _take_status_from(await metrics_if_any(member), first)
    if first.first.read == AUTH_FAILED:
        first.can_log_in = False
    if not first.can_log_in:
        return [first]

    async def more(count: int) -> list[_Contact]:
        return await asyncio.gather(*(contact(lookout.connect_again(first.client)) for _ in range(count)))

    contacts = [first, *await more(CONNECTIONS - 1)]
    serving = [contact for contact in contacts if contact.first.serves]
    if not serving:
        return contacts
    if len(_one_for_each_member(contacts)) == 1 and not earlier.endpoint(endpoint).leads_to_several:
        return contacts if first.first.serves else contacts[1:]  # the member may just have started
    contacts += await more(2 * CONNECTIONS)  # so that no member behind the balancer is missed
    voters = {listed.id for listed in await lookout.list_members(serving[0].client) if not listed.learner}
    if voters.difference(contact.member_id for contact in contacts):
        contacts += await more(min(FOR_EACH_VOTER * len(voters), MOST_CONNECTIONS) - len(contacts))
    return contacts


def _take_status_from(metrics: Metrics, contact: _Contact) -> None:
    """Gives the connection a substitute status from the metrics, if those show a member without a leader.

    Status needs a login, which needs a quorum. The metrics still show which member lacks the quorum.
    """
    ids = [labels.get("server_id", "") for labels, _ in metrics.samples("etcd_server_id")]
    if metrics.total("etcd_server_has_leader") == 0 and ids and re.fullmatch("[0-9a-f]{1,16}", ids[0]):
        status = pb.StatusResponse(header=pb.ResponseHeader(member_id=int(ids[0], 16)))
        contact.sightings, contact.can_log_in = [replace(contact.first, status=status)], False


def _one_for_each_member(contacts: Sequence[_Contact]) -> list[_Contact]:
    """Returns one connection for each member that was reached, preferring a connection that serves."""
    found: dict[tuple[int, int], _Contact] = {}
    for contact in sorted(contacts, key=lambda contact: not contact.first.serves):
        if contact.first.serves or contact.member_id:
            found.setdefault((contact.first.header.cluster_id, contact.member_id), contact)
    return list(found.values())


async def _read_again(lookout: Lookout, contacts: Sequence[_Contact]) -> None:
    """Gathers more samples of each member's latency and state, over the open connections (`contacts`).

    It lists the members over each connection, and repeats the status call and test reads `ROUNDS` times on
    those that serve. A round begins when the one before has ended at every member.
    """

    async def look(contact: _Contact) -> None:
        contact.sightings.append(await lookout.look(contact.client))

    async def list_members(contact: _Contact) -> None:
        contact.members = await lookout.list_members(contact.client)

    await asyncio.gather(*map(list_members, contacts))
    for _ in range(ROUNDS):
        await asyncio.gather(*(look(contact) for contact in contacts if contact.first.serves))


def _endpoint(member: Member, contacts: Sequence[_Contact]) -> Endpoint:
    """Summarizes the connections to one endpoint: the members that responded, and the latency.

    A load balancer that routes each call separately shows several members within one connection.
    """
    own = [contact for contact in contacts if contact.endpoint == member.name]
    responders: dict[tuple[int, int], Responder] = {}
    sightings = [sighting for contact in own for sighting in contact.sightings]
    for header in (header for sighting in sightings for header in sighting.headers):
        responder = Responder(header.member_id, header.cluster_id, header.revision)
        responders.setdefault((header.cluster_id, header.member_id), responder)
    for sighting in sightings:
        status = sighting.known_status
        if known := responders.get((status.header.cluster_id, status.header.member_id)):
            known.version, known.leads, known.learner = status.version, sighting.leads, status.isLearner
            known.size_bytes, known.quota_bytes = status.dbSize, status.dbSizeQuota
        elif known := responders.get((sighting.header.cluster_id, sighting.header.member_id)):
            known.hides_status = is_denial(sighting.status)
    endpoint = Endpoint(member.name, member.direct, list(responders.values()))
    for contact in (contact for contact in own if contact.first.serves):
        round_trip = min(sighting.local_read_seconds for sighting in contact.sightings)
        latency = min(sighting.read_seconds for sighting in contact.sightings)
        endpoint.round_trip_ms = max(endpoint.round_trip_ms, round(1000 * round_trip, 1))
        endpoint.latency_ms = max(endpoint.latency_ms, round(1000 * latency, 1))
        endpoint.serves = True
    return endpoint


def _alarms(contacts: Sequence[_Contact]) -> dict[int, list[str]]:
    errors = (error for contact in contacts for error in contact.first.known_status.errors)
    alarms: dict[int, list[str]] = {}
    for member_id, alarm in sorted({found for error in errors for found in ALARM.findall(error)}):
        alarms.setdefault(int(member_id or 0), []).append(alarm)
    return alarms


async def _why_not_serving(member: Member, contacts: Sequence[_Contact]) -> Problem | None:
    """Returns why an endpoint does not serve on all of its connections, or None if it does.

    The problem's cause is worded to follow the endpoint's name in a sentence.
    """
    failed = [contact.first for contact in contacts if not contact.first.serves]
    if not failed:
        return None
    sighting = failed[0]
    assert isinstance(sighting.read, RpcError)
    error = sighting.read.message
    if len(failed) < len(contacts):
        cause = f"served only {len(contacts) - len(failed)} of {len(contacts)} connections ({error})"
        return Problem(Severity.WARNING, cause, "if it is a load balancer, check each member behind it")
    if sighting.known_status.isLearner or _LEARNER in error:
        return Problem(Severity.FATAL, IS_A_LEARNER, "promote it, or leave it out")
    if sighting.has_no_leader:
        remedy = "the cluster has lost its quorum, or this member cannot reach the others' peer URLs"
        return Problem(Severity.TEMPORARY, "has no leader", remedy)
    if not sighting.responds and (problem := await why_unreachable(member.direct, member.tls)):
        return problem
    return Problem(Severity.TEMPORARY, f"fails a linearizable read ({error})", "look at its log")


def _with_their_endpoints(found: Examination, failures: Sequence[Problem | None]) -> Iterator[Problem]:
    """Yields the endpoints' problems with their names and addresses added. Identical problems are merged."""
    alike: dict[Problem, list[Endpoint]] = {}
    for endpoint, failure in zip(found.endpoints, failures, strict=True):
        if failure is None:
            continue
        if failure.severity is Severity.TEMPORARY and _is_no_member(found, endpoint):
            names = ", ".join(sorted(found.name_of(member.id) for member in found.members))
            cause = f"is no member: the cluster has a quorum, and lists only {names} (it {failure.cause})"
            alike.setdefault(Problem(failure.severity, cause, "leave its address out"), []).append(endpoint)
        elif failure.remedy == CHECK_THE_SPELLING and found.member_at(endpoint):
            remedy = "the cluster advertises that name, so the member's pod or machine is gone: start it"
            alike.setdefault(Problem(failure.severity, failure.cause, remedy), []).append(endpoint)
        else:
            alike.setdefault(failure, []).append(endpoint)
    for failure, (first, *others) in alike.items():
        cause = f"{first.name} at {first.address} {failure.cause}"
        if others:
            cause += f" (likewise {', '.join(endpoint.name for endpoint in others)})"
        yield Problem(failure.severity, cause, failure.remedy)


def _is_no_member(found: Examination, endpoint: Endpoint) -> bool:
    """Returns whether the endpoint is outside the cluster, because every listed member serves elsewhere."""
    others = {other.member_id for other in found.endpoints if other.serves}
    return (
        bool(found.members)
        and endpoint.member_id not in others
        and all(member.id in others for member in found.members)
    )


def _several_clusters(found: Examination, contacts: Sequence[_Contact]) -> Iterator[Problem]:
    """Yields a fatal problem if the endpoints belong to more than one cluster.

    That includes members that were each started with --force-new-cluster, which keep one cluster ID but do
    not list each other.
    """
    clusters: dict[int, list[str]] = {}
    for endpoint in found.endpoints:
        for responder in endpoint.responders:
            if responder.cluster_id:
                where = f"{found.name_of(responder.id)} at {endpoint.address}"
                clusters.setdefault(responder.cluster_id, []).append(where)
    if len(clusters) > 1:
        listed = "; ".join(f"{id:x} has {', '.join(members)}" for id, members in clusters.items())
        yield Problem(
            Severity.FATAL, f"the endpoints belong to {len(clusters)} clusters ({listed})", _JOIN_THEM
        )
        return
    knows = {contact.member_id: {member.id for member in contact.members} for contact in contacts}
    for one, known in knows.items():
        for other in knows.keys() - known - {one}:
            if known and knows[other] and one not in knows[other]:
                both = f"{found.name_of(one)} and {found.name_of(other)}"
                cause = f"{both} are separate clusters with one cluster ID: neither lists the other"
                yield Problem(Severity.FATAL, cause, _JOIN_THEM)
                return


async def _twins(found: Examination, lookout: Lookout, contacts: Sequence[_Contact]) -> list[Problem]:
    """Returns a fatal problem for each member ID that separate servers claim.

    Such servers are detected by comparing the state behind the connections (`contacts`) that report one ID.
    Their keys' hashes are compared too only if the cluster has a single voter, as after a restore, and the
    database is small.
    """

    async def problem_of(member: ListedMember) -> Problem | None:
        claims = [contact for contact in contacts if contact.first.serves and contact.member_id == member.id]
        if len(claims) < 2:
            return None
        connections = {}
        for number, contact in enumerate(claims, 1):
            name = f"connection {number} to {contact.endpoint}"
            call = partial(lookout.call_within, contact.client)
            connections[StateReader(name, member.id, call, lookout.key, "it is not needed")] = contact.client
        size = max(contact.first.known_status.dbSizeInUse for contact in claims)
        with_keys = len(found.voters) == 1 and 0 < size <= duplicate_member_ids.MOST_HASHED
        if difference := await duplicate_member_ids.how_they_differ(connections, with_keys):
            cause = f"separate servers claim to be the member {member.id:x} ({difference})"
            return Problem(Severity.FATAL, cause, _JOIN_THEM)
        return None

    return [problem for problem in await asyncio.gather(*map(problem_of, found.members)) if problem]


def _of_alarms(found: Examination) -> Iterator[Problem]:
    def having(alarm: str) -> str:
        return ", ".join(found.name_of(id) for id, alarms in found.alarms.items() if alarm in alarms)

    if names := having("CORRUPT"):
        remedy = "replace the member whose data differs, then run `etcdctl alarm disarm`"
        yield Problem(Severity.FATAL, f"the alarm CORRUPT is raised for {names}", remedy)
    if names := having("NOSPACE"):
        yield Problem(Severity.WARNING, f"the alarm NOSPACE is raised for {names}", NO_SPACE_REMEDY)


def _same_member_twice(found: Examination) -> Iterator[Problem]:
    first: dict[int, str] = {}
    for endpoint in found.endpoints:
        if endpoint.member_id and first.setdefault(endpoint.member_id, endpoint.name) != endpoint.name:
            both, name = f"{first[endpoint.member_id]} and {endpoint.name}", found.name_of(endpoint.member_id)
            yield Problem(Severity.WARNING, f"{both} are the same member, {name}", "give each member once")
