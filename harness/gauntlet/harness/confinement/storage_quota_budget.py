"""Determines how much may be written to an external cluster.

A run's revisions are not compacted, so they count against the quota. One command may use SHARE of the space
that the fullest member has left below CEILING of its quota.
"""

from __future__ import annotations

import asyncio
import sys
from contextlib import aclosing, suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.existing_keys import look_at_prefix
from gauntlet.harness.records.external_cluster_status import Severity, in_a_line
from gauntlet.harness.settings.external_limits import MIB, Terms
from gauntlet.harness.targets.base import Member, Target, TargetError
from gauntlet.harness.targets.external.examination.examine_cluster import NO_SPACE_REMEDY, examine
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.target_from_options import attach

CEILING: Final = 0.8
SHARE: Final = 0.25
DEFAULT_QUOTA: Final = 2 << 30  # bytes; etcd's, for a member that reports none
LEAST: Final = 32 << 10  # bytes; with less room, nothing begins


class Room:
    def __init__(self, target: Target, session: Session) -> None:
        self._target = target
        self._members = list(target.members.values())
        self._session = session
        self._quotas: dict[str, int] = {}
        self._has_alarm = False

    async def measure(self) -> int:
        """Returns how many bytes may still be written to the cluster, going by its fullest member."""
        return min(await asyncio.gather(*map(self._of, self._members, self._session.clients, strict=False)))

    async def require(self) -> int:
        """Returns how many bytes may still be written to the cluster.

        Raises TargetError if that is too little, or if the alarm NOSPACE is raised.
        """
        room = await self.measure()
        causes = []
        if room < LEAST:
            causes.append(f"a member's database is near or above {CEILING:.0%} of its quota")
        if self._has_alarm:
            causes.append("the alarm NOSPACE is raised")
        if causes:
            raise TargetError(
                f"{self._target.name}: {' and '.join(causes)}, so nothing is written; {NO_SPACE_REMEDY}"
            )
        return room

    async def _of(self, member: Member, client: EtcdClient) -> int:
        """Returns how many bytes may still be written to this member, from its quota and its database's size.

        It falls back on /metrics, because Status has the quota only since 3.6, and some releases refuse
        Status to all but root.
        """
        status = pb.StatusResponse()
        with suppress(RpcError):
            status = await self._session.call_at(client, "Maintenance/Status", pb.StatusRequest())
        self._has_alarm |= any("NOSPACE" in problem for problem in status.errors)
        if member.name not in self._quotas:
            quota = status.dbSizeQuota or await member.metric(b"etcd_server_quota_backend_bytes")
            self._quotas[member.name] = sys.maxsize if quota < 0 else quota or DEFAULT_QUOTA
        size = status.dbSize or await member.metric(b"etcd_mvcc_db_total_size_in_bytes")
        return max(0, int(SHARE * (CEILING * self._quotas[member.name] - size)))


async def affordable(spec: str, terms: Terms) -> tuple[float, str]:
    """Returns how many MiB may be written to the external cluster `spec`, and any warning about the key
    prefix.

    That is the limit in the user's settings (`terms`), or less if the cluster lacks the room. It is for
    commands that make several runs. Raises TargetError if the cluster has no room, or the prefix is refused.
    """
    target = attach(spec, terms)
    if fatal := (await examine(target)).problems_of(Severity.FATAL):
        raise TargetError(in_a_line(fatal))
    async with aclosing(Session(target)) as session:
        budget, warning = min(terms.write_budget, await Room(target, session).require() / MIB), ""
        with suppress(RpcError):  # each run meets it again, and explains it
            warning = await look_at_prefix(session, terms.prefix, terms.allow_used_prefix)
        return budget, warning
