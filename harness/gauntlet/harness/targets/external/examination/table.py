"""Formats the examination of an external cluster as a table of its endpoints and members."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from gauntlet.harness.errors import counted, printable
from gauntlet.harness.records.external_cluster_status import (
    Endpoint,
    Examination,
    Responder,
    Severity,
    VoterState,
)
from gauntlet.harness.settings.external_limits import MIB

HEADINGS: Final = ("endpoint", "member", "role", "version", "revision", "latency", "size/quota", "sync")


def rows(found: Examination) -> list[list[str]]:
    """Returns the cells below `HEADINGS`: a row for each member at each endpoint, then the other members."""
    table = [row for endpoint in found.endpoints for row in _rows_of(endpoint, found)]
    shown = found.reached.union(map(found.member_at, found.endpoints))
    for member in found.members:
        if member.id not in shown:
            role, state = ("learner", "") if member.learner else ("voter", str(found.state_of(member.id)))
            table.append(["not reached", found.name_of(member.id), role, "", "", state, "", ""])
    return table


def _rows_of(endpoint: Endpoint, found: Examination) -> Iterator[list[str]]:
    place = f"{endpoint.name} {endpoint.address}"
    latency = f"{endpoint.latency_ms:.0f} ms" if endpoint.serves else str(VoterState.DOES_NOT_SERVE)
    if not endpoint.responders:
        owner = found.member_at(endpoint)
        yield [place, found.name_of(owner) if owner else "?", "", "", "", latency, "", ""]
    for responder in endpoint.responders:
        name = found.name_of(responder.id) if responder.id else "?"
        role = ", ".join([_role(responder), *found.alarms.get(responder.id, ())])
        sync = f"{responder.sync_ms:.0f} ms" if responder.sync_ms else ""
        fails = found.voter_states.get(responder.id) is VoterState.DOES_NOT_SERVE
        yield [
            place,
            name,
            role,
            responder.version,
            str(responder.revision or ""),
            str(VoterState.DOES_NOT_SERVE) if fails else latency,
            _space(responder),
            sync,
        ]
        place, latency = "   or", ""


def _space(responder: Responder) -> str:
    if not responder.size_bytes:
        return ""
    quota = f"{responder.quota_bytes / MIB:.0f}" if responder.quota_bytes > 0 else "?"
    return f"{responder.size_bytes / MIB:.0f}/{quota} MiB"


def margin(found: Examination) -> str:
    """Returns a sentence about how many members the cluster can lose, or "" if its voters are not known."""
    if found.is_split or not found.voters:
        return ""
    serving, voters = len(found.voters_that(VoterState.SERVES)), len(found.voters)
    if found.can_lose is None:
        return f"no endpoint has a quorum, which takes {found.quorum} of {counted(voters, 'voter')}"
    spare = found.can_lose or "none"
    if found.voters_that(VoterState.UNSEEN):
        return (
            f"{serving} of {voters} voters seen serving: the cluster can lose {spare}, as far as that shows"
        )
    return f"{serving} of {counted(voters, 'voter')} serving: the cluster can lose {spare}"


def _role(responder: Responder) -> str:
    if not responder.version:  # It has not told its status.
        return "?"
    if responder.learner:
        return "learner"
    return "leader" if responder.leads else "voter"


def lines(found: Examination) -> list[str]:
    """Returns the table for a terminal, and below it the warnings and the addresses that are missing."""
    table = [list(HEADINGS), *([printable(cell) for cell in row] for row in rows(found))]
    widths = [max(map(len, column)) for column in zip(*table, strict=True)]
    printed = ["  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in table]
    printed += filter(None, [margin(found)])
    printed += (printable(f"warning: {problem}") for problem in found.problems_of(Severity.WARNING))
    if offer := advertised(found):
        printed.append(printable(offer))
    return printed


def advertised(found: Examination) -> str:
    """Returns a hint to use the voters' advertised addresses, or "" if each is already an endpoint."""
    urls = [member.client_urls[0] for member in found.voters if member.client_urls]
    all_serve = all(endpoint.serves for endpoint in found.endpoints)
    if not (urls and all_serve) or found.given >= {member.id for member in found.voters}:
        return ""
    if found.problems_of(Severity.FATAL):
        return ""
    return f"to check each member, give the addresses that they advertise: endpoints:{','.join(urls)}"
