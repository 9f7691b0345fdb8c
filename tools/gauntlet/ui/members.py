"""The web UI's listing of members, their status and alarms. It needs no quorum and adds no raft entries."""

from __future__ import annotations

import asyncio
import re

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ui.client import Client, Json, unavailable

_ALARM = re.compile(r"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")  # among the errors of a status


async def members(client: Client) -> Json:
    """Returns the `cluster` ID, its `alarms`, and its `members` sorted by name.

    Each member has a `role` and a `status`, which is None if the member did not report one.
    """
    listed = await client.call("Cluster/MemberList", pb.MemberListRequest(), needs_leader=False)
    statuses: dict[int, pb.StatusResponse] = {}
    refusals: list[str] = []

    async def ask(endpoint: str) -> None:
        try:
            status = await client.call_at(
                endpoint, "Maintenance/Status", pb.StatusRequest(), needs_leader=False
            )
        except RpcError as error:
            if not unavailable(error):
                refusals.append(error.message)
        except ValueError as error:
            refusals.append(str(error))
        else:
            if status.header.cluster_id == listed.header.cluster_id:
                statuses[status.header.member_id] = status

    await asyncio.gather(*map(ask, client.cluster.endpoints))
    if client.cluster.discover:
        others = {url for each in listed.members if each.ID not in statuses for url in each.clientURLs}
        await asyncio.gather(*map(ask, others - set(client.cluster.endpoints)))

    # A leader that is cut off still names itself for a while, in an older term.
    _, leader = max(((each.raftTerm, each.leader) for each in statuses.values()), default=(0, 0))
    names = {each.ID: each.name for each in listed.members}
    alarms = {
        (kind, int(member or 0))
        for status in statuses.values()
        for member, kind in _ALARM.findall(" ".join(status.errors))
    }

    def role(member: pb.Member) -> str:
        if member.ID not in statuses:
            return "not started" if not member.name else "unknown" if refusals else "unreachable"
        return "leader" if leader == member.ID else "learner" if member.isLearner else "follower"

    return {
        "cluster": f"{listed.header.cluster_id:x}",
        "leader": names.get(leader),
        "refusal": min(refusals, default=None),
        "alarms": [{"kind": kind, "member": names.get(who) or f"{who:x}"} for kind, who in sorted(alarms)],
        "members": [
            {
                "id": f"{each.ID:x}",
                "name": each.name,
                "role": role(each),
                "clientUrls": list(each.clientURLs),
                "peerUrls": list(each.peerURLs),
                "status": _status(statuses[each.ID]) if each.ID in statuses else None,
            }
            for each in sorted(listed.members, key=lambda each: each.name)
        ],
    }


def _status(status: pb.StatusResponse) -> Json:
    return {
        "version": status.version,
        "revision": str(status.header.revision),
        "term": str(status.raftTerm),
        "committed": str(status.raftIndex),
        "applied": str(status.raftAppliedIndex),
        "size": status.dbSize,
        "inUse": status.dbSizeInUse,
        "quota": status.dbSizeQuota,
        "errors": [each for each in status.errors if not _ALARM.search(each)],
    }
