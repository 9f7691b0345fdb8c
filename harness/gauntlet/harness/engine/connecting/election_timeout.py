"""Finds the election timeout from which the deadlines of a run follow."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.facts import Facts
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.targets.deadlines import ASSUMED_ELECTION_TIMEOUT
from gauntlet.workloads.client import Avoided

LEAST_TTL: Final = 1.5  # election timeouts; etcd raises a shorter TTL to that, rounded up to a second


async def election_timeout(run: PreparedRun, facts: Facts, members: Mapping[str, EtcdClient]) -> float | None:
    """Returns the members' longest election timeout in seconds, or None if it is unknown."""
    seconds = None if facts.election_ms is None else facts.election_ms / 1000
    if facts.managed and facts.any_program:  # it need have neither etcd's default nor its least TTL
        return seconds if seconds and seconds > ASSUMED_ELECTION_TIMEOUT else None
    if seconds and not any("election_timeout" in member.assumed for member in facts.members.values()):
        return seconds
    return await _by_least_ttl(members) if _may_break_members(run) else None


def _may_break_members(run: PreparedRun) -> bool:
    """Only then is the timeout worth a lease."""
    if not (run.has_faults and run.target.whole) or len(run.target.members) < 2:
        return False
    return not run.nemesis.has_schedule or any(
        planned.fault.kind != "client" for planned in run.faults.faults
    )


async def _by_least_ttl(members: Mapping[str, EtcdClient]) -> float | None:
    """Asks each member for a lease of one second. The TTL that it grants gives an upper bound."""
    granted = 0
    for connection in members.values():
        try:
            lease = await connection.lease_grant(1)
            await connection.lease_revoke(lease.ID)
        except (RpcError, Avoided):
            return None
        granted = max(granted, lease.TTL)
    return granted / LEAST_TTL if granted > 1 else None
