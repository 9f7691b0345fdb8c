"""Compares a member's page /health with the alarms that are raised.

By etcd's `checkAlarms`, the page fails with the reason `ALARM X` if an alarm of the kind X is raised for any
member, unless the query has `exclude=X`. Its other reasons depend on the moment, and are not judged.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.errors import counted
from gauntlet.harness.settings.version_has_behavior import is_since
from gauntlet.harness.targets.base import Member
from gauntlet.harness.targets.member import get_page

_SINCE: Final = ("3.5.2",)  # earlier pages give no reason, or treat `exclude` differently
_PAGES: Final = {
    "/health": "",
    "/health?serializable=true": "",
    "/health?exclude=NOSPACE": "NOSPACE",
    "/health?exclude=CORRUPT": "CORRUPT",
}
"""Maps each health URL to check to the kind of alarm that its query excludes, if any."""


async def wrong_health_page(member: Member, list_alarms: Callable[[], Awaitable[pb.AlarmResponse]]) -> str:
    """Describes a /health response of the member that contradicts the alarms. Returns "" if none does.

    `list_alarms` asks this member. That request goes through the Raft log, so the member is up to date after
    it. Raises RpcError or OSError if a request fails.
    """
    if not is_since(member.version, _SINCE):
        return ""
    before = _alarms_in(await list_alarms())
    raised = [kind for kind, _ in before]
    for page, excluded in _PAGES.items():
        body = (await get_page(member, page)).body
        if contradicts(body, raised, excluded) and _alarms_in(await list_alarms()) == before:
            alarms = " and ".join(counted(raised.count(kind), f"{kind} alarm") for kind in sorted({*raised}))
            return (
                f"wrong health page: {member.name} responded to {page} with {body.decode().strip()},"
                f" while the cluster had {alarms or 'no alarm'}"
            )
    return ""


def contradicts(body: bytes, raised: Sequence[str], excluded: str) -> bool:
    """Returns whether a /health body contradicts the kinds of alarms in `raised`, apart from `excluded`.

    Returns False for a body that is not in etcd's format.
    """
    try:
        page = json.loads(body)
        health, reason = page["health"], str(page["reason"])
    except ValueError, TypeError, KeyError:
        return False
    reasons = {f"ALARM {kind}" for kind in raised if kind != excluded}
    return bool(reasons) if health == "true" else reason.startswith("ALARM ") and reason not in reasons


def _alarms_in(response: pb.AlarmResponse) -> list[tuple[str, int]]:
    """Returns each alarm's kind and member ID, sorted.

    As on the page /health, every kind but NOSPACE and CORRUPT is called UNKNOWN.
    """
    kinds = {pb.NOSPACE: "NOSPACE", pb.CORRUPT: "CORRUPT"}
    return sorted((kinds.get(alarm.alarm, "UNKNOWN"), alarm.memberID) for alarm in response.alarms)
