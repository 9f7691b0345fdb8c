"""Reads a member's log and Prometheus metrics for a scenario."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.targets.base import Member, Target
from gauntlet.harness.targets.member import read_metrics

_ALL_LINES: Final = 10**9


def log_of(target: Target, member: Member) -> str | None:
    """Returns the member's whole log, or None if Gauntlet has no access to it."""
    features = target.spec.features
    if member.log is None and not features.virtual_time:
        return None
    if member.log is not None and features.local_processes:  # whose tail is only that of its last process
        return member.log.read_text(encoding="utf-8", errors="replace") if member.log.exists() else ""
    return "\n".join(member.log_tail(_ALL_LINES))


async def metric_of(member: Member, name: str, labels: Mapping[str, object]) -> float | None:
    try:
        metrics = await read_metrics(member)
    except OSError as error:
        raise RpcError(
            Code.UNAVAILABLE, f"{member.name} did not send its metrics: {str(error) or 'timed out'}", True
        ) from error
    if not metrics.page:
        raise ScenarioError(f"{member.name} serves no /metrics at its address for clients")
    return metrics.total(str(name), **labels)
