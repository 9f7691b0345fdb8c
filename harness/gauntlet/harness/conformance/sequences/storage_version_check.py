"""Checks that a cluster's storage version follows the release that its members run.

etcd's cluster version is that of its oldest member, and each member stores its data in that version's form.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from gauntlet.harness.faults.kinds.process import AGREED_SECONDS
from gauntlet.harness.targets.base import Target
from gauntlet.harness.targets.local.member_programs import release

_FIRST_WITH_A_STORAGE_VERSION: Final = (3, 6)
_LOOK_AGAIN: Final = 0.5  # seconds


async def wrong_storage_version(target: Target, ask: Callable[[str, str], Awaitable[Any]]) -> str:
    """Waits until each member's storage version equals the oldest release that any member runs.

    Returns an error message on a timeout, and otherwise an empty string. `ask(rpc, member)` calls the named
    RPC on a member.
    """
    releases = {name: release(member.version) for name, member in target.members.items()}
    oldest = min(filter(None, releases.values()), default=None)
    listed = (await ask("Cluster/MemberList", next(iter(releases)))).members
    if oldest is None or len(listed) != len(releases):  # the version of a vacant member is not known
        return ""
    now = asyncio.get_running_loop().time
    deadline = now() + AGREED_SECONDS
    for name, own in releases.items():
        if own is None or own < _FIRST_WITH_A_STORAGE_VERSION:
            continue
        while release(stored := (await ask("Maintenance/Status", name)).storageVersion) != oldest:
            if now() >= deadline:
                return (
                    f"a change of version does not finish: for {AGREED_SECONDS:.0f} s the oldest member has"
                    f" run {oldest[0]}.{oldest[1]}, and {name} still has the storage version {stored!r}"
                )
            await asyncio.sleep(_LOOK_AGAIN)
    return ""
