"""Is a store etcd itself? Other stores report etcd's versions too, and its known bugs do not excuse them."""

from __future__ import annotations

from gauntlet.harness.targets.base import Target


async def identified_versions(target: Target) -> list[str]:
    """The `etcd_versions` of a running target. A program that cannot be examined counts as etcd if it has the
    whole API, and the metrics of etcd's server and of Go's runtime."""
    if target.spec.local or target.spec.simulated or not target.etcd_versions:
        return target.etcd_versions
    for member in target.members.values() if target.whole else ():
        if await member.metric(b"etcd_server_go_version") and await member.metric(b"go_goroutines"):
            return target.etcd_versions
    return []
