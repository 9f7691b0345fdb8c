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
from gauntlet.harness.settings.etcd_releases import is_since
from gauntlet.harness.targets.base import Member
from gauntlet.harness.targets.member import get_page

_SINCE: Final = ("3.5.2",)  # earlier pages give no reason, or treat `exclude` differently
_PAGES: Final = {
    "/health": "",
    "/health?serializable=true": "",
    "/health?exclude=NOSPACE": "NOSPACE",
    "/health?exclude=CORRUPT": "CORRUPT",
}
"""Each with the kind of alarm that it excludes."""


async def wrong_health_page(member: Member, list_alarms: Callable[[], Awaitable[pb.AlarmResponse]]) -> str:
    """Returns what is wrong with a page, or nothing. Raises RpcError or OSError.

    `list_alarms` asks this member. The request goes through the log, so the member is up to date after it.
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
    """Returns whether a page disagrees with the kinds of the alarms. One that is not etcd's never does."""
    try:
        page = json.loads(body)
        health, reason = page["health"], str(page["reason"])
    except (ValueError, TypeError, KeyError):
        return False
    reasons = {f"ALARM {kind}" for kind in raised if kind != excluded}
    return bool(reasons) if health == "true" else reason.startswith("ALARM ") and reason not in reasons


def _alarms_in(response: pb.AlarmResponse) -> list[tuple[str, int]]:
    """Returns the kind and the member ID of each. The page has one word for all other kinds."""
    kinds = {pb.NOSPACE: "NOSPACE", pb.CORRUPT: "CORRUPT"}
    return sorted((kinds.get(alarm.alarm, "UNKNOWN"), alarm.memberID) for alarm in response.alarms)
