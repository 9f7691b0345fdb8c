"""Gives each voter of an external cluster one state, however the user has written its addresses.

The first row that fits decides:

| what was seen                                               | state          |
|-------------------------------------------------------------|----------------|
| the cluster confirmed a read through it, on some connection | serves         |
| it responded, but without such a read                       | does not serve |
| it has never started                                        | does not serve |
| the address that it advertises was given, and fails         | does not serve |
| no member that serves has a connection to it                | does not serve |
| nothing                                                     | unseen         |

A failing address that no member advertises says nothing of any voter, because it may be a tunnel.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gauntlet.harness.errors import printable
from gauntlet.harness.records.external_cluster_status import (
    Examination,
    ListedMember,
    Problem,
    Severity,
    VoterState,
)
from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.external.examination.query_member import Sighting, connected_members

_START_OR_REMOVE: Final = "start it or remove it, because the cluster now tolerates one failure fewer"


async def add_voter_states(found: Examination, sightings: Sequence[Sighting], target: Target) -> None:
    """Records in `found` whether each voting member of an external cluster serves, does not, or was not seen.

    `sightings` are what the connections to the endpoints showed. Also records which voters that no endpoint
    leads to are connected to their peers. Adds a warning for each member that does not serve, unless the
    problem of its own endpoint already says so.
    """
    serving = {member_id for sighting in sightings for member_id in sighting.serving_ids}
    failures = {
        member_id: failure for sighting in sightings for member_id, failure in sighting.failures.items()
    }
    at_failing_endpoints = {found.member_at(endpoint) for endpoint in found.endpoints if not endpoint.serves}
    elsewhere = {voter.id for voter in found.voters} - found.reached - at_failing_endpoints
    witnesses = [endpoint.name for endpoint in found.endpoints if endpoint.serves]
    connected = await connected_members(target, witnesses) if elsewhere else None
    found.seen_by_peers = sorted(elsewhere.intersection(connected or ()))

    def problem_of(voter: ListedMember) -> Problem | None:
        name = found.name_of(voter.id)
        if voter.id in failures:
            cause = f"{name} does not serve: it {failures[voter.id]}"
            return Problem(Severity.WARNING, cause, "look at its log, and at its links to the other members")
        if voter.id in elsewhere and voter.has_never_started:
            return Problem(
                Severity.WARNING, f"the voter {_unnamed(voter)} has never started", _START_OR_REMOVE
            )
        if voter.id in elsewhere and connected is not None and voter.id not in connected:
            cause = f"{name} is missing: no endpoint has a connection to it"
            return Problem(Severity.WARNING, cause, _START_OR_REMOVE)
        return None

    for voter in found.voters:
        state = VoterState.UNSEEN
        if voter.id in serving:
            state = VoterState.SERVES
        elif voter.id in at_failing_endpoints:
            state = VoterState.DOES_NOT_SERVE
        elif problem := problem_of(voter):
            state = VoterState.DOES_NOT_SERVE
            found.problems.append(problem)
        found.voter_states[voter.id] = state
    found.problems += _of_learners(found)


def _of_learners(found: Examination) -> Iterator[Problem]:
    for member in found.members:
        if member.learner and member.has_never_started and member.id not in found.reached:
            remedy = "start it or remove it, because etcd allows only one learner by default"
            yield Problem(Severity.WARNING, f"the learner {_unnamed(member)} has never started", remedy)


def _unnamed(member: ListedMember) -> str:
    """Returns a label for a member without a name: its hexadecimal ID and its first peer URL."""
    return printable(" at ".join([f"{member.id:x}", *member.peer_urls[:1]])[:200])


def missing_voters(found: Examination, before: Examination | None = None) -> dict[str, str]:
    """Returns the voters whose absence keeps the cluster from passing, by name, each with the reason.

    These are a voter that does not serve; an unseen voter when there is a load balancer, because that leaves
    out the members that fail its health check; and an unseen voter that served in the examination `before`.
    The last is excused if its peers still see it: then its address has only moved to another member, as a
    virtual IP does.
    """
    before = before or Examination()
    has_a_balancer = any(endpoint.leads_to_several for endpoint in (*found.endpoints, *before.endpoints))
    missing = {}
    for voter in found.voters:
        name, state = found.name_of(voter.id), found.state_of(voter.id)
        if state is VoterState.DOES_NOT_SERVE:
            missing[name] = f"{name} does not serve"
        elif state is VoterState.SERVES:
            continue
        elif has_a_balancer:
            missing[name] = f"{name} is not reached through the load balancer"
        elif before.state_of(voter.id) is VoterState.SERVES and voter.id not in found.seen_by_peers:
            missing[name] = f"{name} served at the start, and is not reached any more"
    return missing
