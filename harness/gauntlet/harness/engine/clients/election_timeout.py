"""Determines the members' election timeout, from which a run's deadlines are derived."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.facts import Facts
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.deadlines import ASSUMED_ELECTION_TIMEOUT
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.workloads.client import Avoided
from gauntlet.workloads.registry import checks

_FEWEST_TICKS: Final = 5  # etcd refuses an election timeout of fewer heartbeats


async def election_timeout(run: PreparedRun, facts: Facts, members: Mapping[str, EtcdClient]) -> float | None:
    """Returns the members' longest election timeout in seconds, or None if it is unknown."""
    seconds = None if facts.election_ms is None else facts.election_ms / 1000
    if facts.managed and facts.any_program:  # it need have neither etcd's default nor its least TTL
        return seconds if seconds and seconds > ASSUMED_ELECTION_TIMEOUT else None
    if seconds and not any("election_timeout" in member.assumed for member in facts.members.values()):
        return seconds
    judges_leases = _is_external_etcd(facts) and "lease" in checks(run.workloads)
    return await _by_least_ttl(members) if judges_leases or _may_break_members(run) else None


def add_to_facts(facts: Facts, target: Target) -> bool:
    """Records an external etcd's detected election timeout in `facts`, for the checks. Returns whether it
    did.

    The checks may rely on the timeout only if every voter was asked, and if every election will be seen.
    """
    found, seconds = examination_of(target), state_of(target).election_timeout
    sees_all = found.has_an_endpoint_for_each_voter and not found.hides_status
    if not (seconds and sees_all and _is_external_etcd(facts)):
        return False
    for name, member in facts.members.items():
        facts.members[name] = replace(member, election_timeout=int(1000 * seconds))
    return True


def _is_external_etcd(facts: Facts) -> bool:
    return not facts.managed and bool(facts.etcd_versions)


def _may_break_members(run: PreparedRun) -> bool:
    if not (run.has_faults and run.target.whole) or len(run.target.members) < 2:
        return False
    return not run.nemesis.has_schedule or any(
        planned.fault.kind != "client" for planned in run.faults.faults
    )


async def _by_least_ttl(members: Mapping[str, EtcdClient]) -> float | None:
    """Returns an upper bound on the election timeout in seconds, derived from the minimum lease TTL, or None.

    It asks each member for a lease of one second, and looks at the TTL that is granted.
    """
    granted = 0
    for connection in members.values():
        try:
            lease = await connection.lease_grant(1)
            await connection.lease_revoke(lease.ID)
        except RpcError, Avoided:
            return None
        granted = max(granted, lease.TTL)
    return longest_timeout(granted) if granted > 1 else None


def longest_timeout(least_ttl: int) -> float:
    """Returns the longest election timeout with which etcd has this least TTL. Both are in seconds.

    etcd counts the timeout in whole heartbeats, or ticks. Its least TTL is `3 * ticks // 2` heartbeats,
    rounded up to a second (`NewServer` in etcdserver/server.go). The division takes half a tick from an odd
    number, which weighs most for the fewest ticks: the TTL is then only 1.4 timeouts.
    """
    return least_ttl * _FEWEST_TICKS / (3 * _FEWEST_TICKS // 2)
