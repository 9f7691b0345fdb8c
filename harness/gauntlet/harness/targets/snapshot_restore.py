"""Restores all members of a target from one snapshot, as a new cluster."""

# Parts are looked up by their abstract classes.
# mypy: disable-error-code="type-abstract"

from __future__ import annotations

from pathlib import Path

from gauntlet.harness.targets.base import Target, TargetError
from gauntlet.harness.targets.member import find_part
from gauntlet.harness.targets.member_parts import NewCluster, RestorableDisk


class Restoration:
    """A restore of all members from one snapshot, as a new cluster.

    Call `unpack`, take all members down, and call `start_members`.
    """

    def __init__(self, target: Target, token: str, scratch: Path) -> None:
        """Prepares a restore. Raises TargetError if Gauntlet cannot replace the members' data.

        `token` is the new cluster's token, which distinguishes it from the old one. `scratch` is an empty
        folder beside the members' data.
        """
        self._members, self._scratch = dict(target.members), scratch
        urls = ",".join(f"{name}={member.peer_url}" for name, member in self._members.items())
        self._new = NewCluster(urls, token)
        self._disks: dict[str, RestorableDisk] = {}
        for name, member in self._members.items():
            disk = find_part(member, RestorableDisk)
            if disk is None:
                raise TargetError("a restore needs members that are local processes, or simulated ones")
            self._disks[name] = disk

    async def unpack(self, snapshot: Path, has_hash: bool = True) -> None:
        """Builds each member's new data from the snapshot, leaving the old cluster as it is. Raises
        TargetError.
        """
        for name, disk in self._disks.items():
            await disk.unpack(snapshot, self._new, self._scratch / name, has_hash)

    async def start_members(self) -> None:
        """Starts each member on its new data, and does not wait until it serves."""
        for name, disk in self._disks.items():
            await disk.replace_data(self._new, self._scratch / name)
            await self._members[name].restart()
