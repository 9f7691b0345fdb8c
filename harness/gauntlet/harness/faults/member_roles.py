"""Resolves the roles `leader` and `follower` in a fault's list of members, and waits for a leader."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from gauntlet.harness.tools.cancel_safe_asyncio import POLL_SECONDS

LEADER: Final = "leader"
FOLLOWER: Final = "follower"
ROLES: Final = (LEADER, FOLLOWER)


async def wait_for_leader(
    find: Callable[[], Awaitable[str | None]], seconds: float, other_than: str | None = None
) -> str | None:
    """Polls `find` until it reports a leader other than `other_than`, and returns that leader.

    After `seconds`, returns the last result instead, which is None or `other_than`.
    """
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while True:
        leader = await find()
        if leader not in (None, other_than) or now() >= deadline:
            return leader
        await asyncio.sleep(POLL_SECONDS)


def assign_roles(named: Sequence[str], leader: str, members: Sequence[str]) -> list[str] | None:
    """Returns the names with each role replaced by a member, or None if there are too few followers.

    Followers are taken in the order of `members`, from those that are not named.
    """
    free = [name for name in members if name != leader and name not in named]
    if named.count(FOLLOWER) > len(free):
        return None
    assigned = []
    for name in named:
        if name == FOLLOWER:
            assigned.append(free.pop(0))
        else:
            assigned.append(leader if name == LEADER else name)
    return assigned
