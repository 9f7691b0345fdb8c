"""Finds out whether a store is etcd itself.

Other stores report etcd's versions too, and etcd's known bugs do not excuse their violations.
"""

from __future__ import annotations

from typing import Final

from gauntlet.harness.targets.base import FILES, Member, Target, examination_of
from gauntlet.harness.targets.external.examination.connection_errors import is_served_by_go
from gauntlet.harness.targets.member import metrics_if_any

_PAGE_BYTES: Final = 4096


def is_another_store(target: Target) -> bool:
    """Returns whether the running target is known to be neither etcd nor Gauntlet's own etcd-compatible
    server.

    That is so if it lacks part of etcd's API, or is an arbitrary command that does not take etcd's flags.
    """
    is_unlike_etcd = target.spec.features.any_program and not (target.etcd_versions or target.can(FILES))
    return is_unlike_etcd or not target.whole


async def identified_versions(target: Target) -> list[str]:
    """Returns a running target's `etcd_versions` if it is identified as etcd, and otherwise an empty list.

    A program whose binary cannot be examined counts as etcd if it has the whole API, and the metrics of
    etcd's server and of Go's runtime.

    An external cluster may serve those metrics on another port, as k3s does. Then it has to list its members,
    which a proxy does not, and to report a database size in whole bbolt pages through Go's gRPC server.
    """
    if target.spec.local or target.spec.simulated or not target.etcd_versions:
        return target.etcd_versions
    for member in target.members.values() if target.whole else ():
        metrics = await metrics_if_any(member)
        if metrics.total("etcd_server_go_version") and metrics.total("go_goroutines"):
            return target.etcd_versions
        if not metrics.page and await _looks_like_etcd(target, member):
            return target.etcd_versions
    return []


async def _looks_like_etcd(target: Target, member: Member) -> bool:
    found = examination_of(target)
    listed = {entry.id for entry in found.members}
    sizes = [
        responder.size_bytes for responder in found.endpoint(member.name).responders if responder.id in listed
    ]
    has_pages = any(size > 0 and size % _PAGE_BYTES == 0 for size in sizes)
    return has_pages and await is_served_by_go(member.direct, member.tls)
