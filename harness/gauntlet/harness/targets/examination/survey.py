"""Examines an external cluster through the addresses that the user gave, and through no others.

Each endpoint gets several connections, because a load balancer leads them to different members. Then every
member that was reached is read a few more times, which gives its latency and shows one that stays behind.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.records.examination import (
    Endpoint,
    Examination,
    ListedMember,
    Problem,
    Responder,
    Severity,
)
from gauntlet.harness.targets.base import Member, Target
from gauntlet.harness.targets.examination.connection import why_unreachable
from gauntlet.harness.targets.examination.sighting import Lookout, Sighting, unconnected

CONNECTIONS: Final = 8  # to each endpoint; a balancer that draws among three then hides once in 2,000 times
ROUNDS: Final = 2  # of reads after the first
NO_SPACE_REMEDY: Final = "compact, defragment every member, and then run `etcdctl alarm disarm`"
_ALARM: Final = re.compile(r"memberID:\s*(\d+)\s+alarm:\s*(\w+)")  # as `Status` reports one
_LEARNER: Final = "rpc not supported for learner"


@dataclass(slots=True)
class _Contact:
    """One connection, with what was seen through it in each round."""

    endpoint: str
    client: EtcdClient
    sightings: list[Sighting]
    members: list[ListedMember] = field(default_factory=list)

    @property
    def first(self) -> Sighting:
        return self.sightings[0]

    @property
    def member_id(self) -> int:
        return self.first.header.member_id

    @property
    def revisions(self) -> list[int]:
        """The revision that the linearizable read returned in each round, or 0 where that read failed."""
        reads = (sighting.read for sighting in self.sightings)
        return [0 if isinstance(read, RpcError) else read.header.revision for read in reads]


async def examine(target: Target) -> Examination:
    """Returns what is behind the target's endpoints now. That takes some round trips, or up to about five
    seconds if one does not respond."""
    async with aclosing(Lookout(target)) as lookout:
        by_endpoint = await asyncio.gather(*(_connect(lookout, name) for name in target.members))
        contacts = [contact for contacts in by_endpoint for contact in _one_for_each_member(contacts)]
        serving = [contact for contact in contacts if contact.first.serves]
        failures, _ = await asyncio.gather(
            asyncio.gather(*map(_why_not_serving, target.members.values(), by_endpoint)),
            _read_again(lookout, serving),
        )
    found = Examination(
        [_endpoint(member, contacts) for member in target.members.values()],
        list({member.id: member for contact in serving for member in contact.members}.values()),
        _alarms(contacts),
    )
    found.problems = list(_several_clusters(found, serving))
    found.is_split = bool(found.problems)
    found.problems += [
        *_of_alarms(found),
        *_with_their_endpoints(found, failures),
        *_same_member_twice(found),
    ]
    if not found.problems_of(Severity.FATAL):
        found.problems += _members_behind(found, serving)
        found.problems += await _missing_elsewhere(found, target)
    return found


async def _connect(lookout: Lookout, endpoint: str) -> list[_Contact]:
    async def contact(client: EtcdClient) -> _Contact:
        return _Contact(endpoint, client, [await lookout.look(client)])

    first = await contact(lookout.by_endpoint[endpoint])
    if not first.first.serves:
        return [first]
    others = (contact(lookout.connect_again(first.client)) for _ in range(CONNECTIONS - 1))
    return [first, *await asyncio.gather(*others)]


def _one_for_each_member(contacts: Sequence[_Contact]) -> list[_Contact]:
    found: dict[tuple[int, int], _Contact] = {}
    for contact in contacts:
        if contact.first.serves or contact.member_id:
            found.setdefault((contact.first.header.cluster_id, contact.member_id), contact)
    return list(found.values())


async def _read_again(lookout: Lookout, contacts: Sequence[_Contact]) -> None:
    """A round begins when the one before has ended at every member."""

    async def look(contact: _Contact) -> None:
        contact.sightings.append(await lookout.look(contact.client))

    async def list_members(contact: _Contact) -> None:
        contact.members = await lookout.list_members(contact.client)

    await asyncio.gather(*map(list_members, contacts))
    for _ in range(ROUNDS):
        await asyncio.gather(*map(look, contacts))


def _endpoint(member: Member, contacts: Sequence[_Contact]) -> Endpoint:
    """A balancer of single calls shows its members within one connection."""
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
    for member_id, alarm in sorted({found for error in errors for found in _ALARM.findall(error)}):
        alarms.setdefault(int(member_id), []).append(alarm)
    return alarms


async def _why_not_serving(member: Member, contacts: Sequence[_Contact]) -> Problem | None:
    """Returns the problem of one endpoint, with a cause that follows its name."""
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
        return Problem(Severity.FATAL, "is a learner, which serves no clients", "promote it, or leave it out")
    if sighting.has_no_leader:
        remedy = "the cluster has lost its quorum, or this member cannot reach the others' peer URLs"
        return Problem(Severity.TEMPORARY, "has no leader", remedy)
    if not sighting.responds and (problem := await why_unreachable(member.direct, member.tls)):
        return problem
    return Problem(Severity.TEMPORARY, f"fails a linearizable read ({error})", "look at its log")


def _with_their_endpoints(found: Examination, failures: Sequence[Problem | None]) -> Iterator[Problem]:
    """Endpoints with the same problem share one sentence."""
    alike: dict[Problem, list[Endpoint]] = {}
    for endpoint, failure in zip(found.endpoints, failures, strict=True):
        if failure is not None:
            alike.setdefault(failure, []).append(endpoint)
    for failure, (first, *others) in alike.items():
        cause = f"{first.name} at {first.address} {failure.cause}"
        if others:
            cause += f" (likewise {', '.join(endpoint.name for endpoint in others)})"
        yield Problem(failure.severity, cause, failure.remedy)


def _several_clusters(found: Examination, contacts: Sequence[_Contact]) -> Iterator[Problem]:
    """Members that were each started with --force-new-cluster keep one ID, but do not list each other."""
    clusters: dict[int, list[str]] = {}
    for endpoint in found.endpoints:
        for responder in endpoint.responders:
            if responder.cluster_id:
                where = f"{found.name_of(responder.id)} at {endpoint.address}"
                clusters.setdefault(responder.cluster_id, []).append(where)
    remedy = (
        "give the addresses of one cluster; members that were restored one by one have to be joined again"
    )
    if len(clusters) > 1:
        listed = "; ".join(f"{id:x} has {', '.join(members)}" for id, members in clusters.items())
        yield Problem(Severity.FATAL, f"the endpoints belong to {len(clusters)} clusters ({listed})", remedy)
        return
    knows = {contact.member_id: {member.id for member in contact.members} for contact in contacts}
    for one, known in knows.items():
        for other in knows.keys() - known - {one}:
            if known and knows[other] and one not in knows[other]:
                both = f"{found.name_of(one)} and {found.name_of(other)}"
                cause = f"{both} are separate clusters with one cluster ID: neither lists the other"
                yield Problem(Severity.FATAL, cause, remedy)
                return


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


def _members_behind(found: Examination, contacts: Sequence[_Contact]) -> Iterator[Problem]:
    """A linearizable read has at least the revision of every read that ended before it began."""
    reached = [max(revisions) for revisions in zip(*(contact.revisions for contact in contacts), strict=True)]
    behind = {
        contact.member_id: contact.revisions[-1]
        for contact in contacts
        if all(0 < own < earlier for own, earlier in zip(contact.revisions[1:], reached, strict=False))
    }
    for member_id, revision in behind.items():
        yield Problem(
            Severity.WARNING,
            f"before the load, {found.name_of(member_id)} stayed at revision {revision} when another member"
            f" had {reached[-2]}: its data has diverged, as after a restore from an older snapshot",
            "replace that member, or restore all from one snapshot",
        )


async def _missing_elsewhere(found: Examination, target: Target) -> list[Problem]:
    """Returns a warning for each voter that has no endpoint and seems to be down. Gauntlet does not connect
    to such a voter, so it asks the metrics of the endpoints whether any has a connection to it."""
    elsewhere = [voter.id for voter in found.voters if voter.id not in found.reached]
    if not (elsewhere and all(endpoint.serves for endpoint in found.endpoints)):
        return []
    return [
        Problem(
            Severity.WARNING,
            f"{found.name_of(member_id)} is missing: no endpoint has a connection to it",
            "start it or remove it, because the cluster now tolerates one failure fewer",
        )
        for member_id in await unconnected(target, list(target.members), elsewhere)
    ]
