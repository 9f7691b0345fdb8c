"""Tracks the members of a running cluster while a test adds, removes or kills some.

`Target.members` has those that belong to the cluster, and `Target.spares` those that can be added. A member
that was removed becomes a spare, so its exit does not count as a crash.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.targets.base import PROCESS, Member, MemberDied, Target, TargetError

_ASK_SECONDS: Final = 2.0


def member_names(target: Target) -> list[str]:
    """Returns the members that the cluster has now, or before its start those that it will have."""
    return list(target.members) or target.member_names


def member_or_spare(target: Target, name: str) -> Member:
    """Returns the server of that name, whether it is a member of the cluster or a standby (`target.spares`).

    A learner is among the standbys, because it serves no workload.
    """
    return target.members.get(name) or target.spares[name]


async def admit(target: Target, name: str) -> None:
    """Moves a standby server that has joined the cluster from `target.spares` to `target.members`, and
    records its version.
    """
    member = target.spares[name]
    member.version = member.version or await member.ask_version()
    target.members[name] = target.spares.pop(name)
    target.versions[name] = member.version


def dismiss(target: Target, name: str) -> None:
    """Moves a member that leaves the cluster from `target.members` to `target.spares`."""
    target.spares[name] = target.members.pop(name)
    target.versions.pop(name, None)


def death_in(target: Target) -> MemberDied | None:
    """Returns the `MemberDied` error for a member that has exited unexpectedly, or None if none has."""
    try:
        target.check()
    except MemberDied as error:
        return error
    return None


async def follow_membership(target: Target, login: tuple[str, str] | None = None) -> None:
    """Updates `target.members` and `target.spares` from the member list, which a test may have changed.

    Nothing changes if no member responds. `login` is a user with a password, if authentication is on.
    """
    if not (target.whole and target.can(PROCESS)):
        return
    for asked in [member for member in target.members.values() if member.running]:
        voters = [listed for listed in await _list_members(target, asked, login) if not listed.isLearner]
        if not _is_among(asked, voters):
            continue
        for spare in list(target.spares.values()):
            if spare.running and _is_among(spare, voters):
                await admit(target, spare.name)
        for member in list(target.members.values()):
            if not _is_among(member, voters):
                dismiss(target, member.name)
        return


async def _list_members(target: Target, member: Member, login: tuple[str, str] | None) -> Sequence[Any]:
    async with target.connect(member.direct, _ASK_SECONDS) as client:
        try:
            if login:
                await client.authenticate(*login)
            return (await client.member_list()).members
        except RpcError:
            return ()


def _is_among(member: Member, listed: Sequence[Any]) -> bool:
    return any(member.name == other.name or member.peer_url in other.peerURLs for other in listed)


@contextmanager
def without_members_down(target: Target) -> Iterator[list[str]]:
    """Takes the members that a test has killed or paused out of `target.members`, and gives their names.

    Raises MemberDied if one has crashed, and TargetError if none is left.
    """
    down = {name: member for name, member in target.members.items() if not member.running}
    if not down:
        yield []
        return
    target.check()
    if len(down) == len(target.members):
        raise TargetError("every member is down: restart one before the run")
    order = list(target.members)
    for name in down:
        del target.members[name]
    try:
        yield list(down)
    finally:
        present = {**target.members, **down}
        target.members.clear()
        target.members.update({name: present[name] for name in (*order, *present) if name in present})
