"""The capabilities that faults need of a target, and a set of them that explains any that are missing."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from gauntlet.harness.targets import member_parts

NETWORK = "network"  # Links between clients and members can be broken.
PEER_NETWORK = "peer network"  # Links between members can be broken.
PACKETS = "packets"  # Packets can be lost on client links.
PEER_PACKETS = "peer packets"  # Packets can be lost between members.
PROCESS = "process"  # Members can be killed, paused and restarted.
PROGRAMS = "programs"  # Members can be upgraded and downgraded.
POWER = "power"  # Members can lose what they have not synced.
DISK = "disk"  # Writes and syncs can fail, or take long.
FILES = "files"  # The files of a member that is down can be changed.
LOCAL_FILES = "local files"  # Those files are on this machine.
CLOCK = "clock"  # A member's clock can be changed.
TRACED = "traced"  # A member's system calls can be blocked.
OPEN_FILES = "open files"  # Members have a limit of open files, and their number can be seen.
COMMANDS = "commands"  # A user's commands act on the members.
SHELL = "shell"  # The user has given a command that opens a shell at a member.
FAILPOINTS = "failpoints"  # Members can crash or wait at named places of their code.
BACKEND_LINKS = "backend links"  # Links from members to a backend can be broken. No fault needs them.

LINK_CAPABILITIES: Final = (NETWORK, PEER_NETWORK, PACKETS, PEER_PACKETS)
PART_FOR: Final[Mapping[str, type]] = {
    PROCESS: member_parts.Process,
    PROGRAMS: member_parts.UpgradableProcess,
    FAILPOINTS: member_parts.FailpointProcess,
    OPEN_FILES: member_parts.InspectableProcess,
    DISK: member_parts.Disk,
    POWER: member_parts.VolatileDisk,
    TRACED: member_parts.StallingDisk,
    FILES: member_parts.CorruptibleDisk,
    LOCAL_FILES: member_parts.HostDisk,
    CLOCK: member_parts.Clock,
}
ALL_CAPABILITIES: Final = (*LINK_CAPABILITIES, COMMANDS, SHELL, *PART_FOR)


class Capabilities(frozenset[str]):
    """A set of capabilities that also holds the target's reasons for those that it lacks.

    The reasons travel with the set, because users override and call `Fault.refusal`, which gets only the set.
    """

    reasons: Mapping[str, str] = {}

    @classmethod
    def from_missing(cls, missing: Mapping[str, str | None]) -> Capabilities:
        """Builds the set from a map of each capability to why it is missing, or to None if it is present."""
        capabilities = cls(name for name, reason in missing.items() if reason is None)
        capabilities.reasons = {name: reason for name, reason in missing.items() if reason is not None}
        return capabilities

    @classmethod
    def of(cls, names: Iterable[str], *more: str) -> Capabilities:
        """Returns a set of all these names, and keeps the reasons if `names` has any."""
        capabilities = cls((*names, *more))
        if isinstance(names, Capabilities):
            capabilities.reasons = names.reasons
        return capabilities

    def missing_for(self, capability: str) -> str | None:
        """Returns None if the set has the capability, or else a phrase that completes "The fault needs
        ...".
        """
        if capability in self:
            return None
        if capability in self.reasons:
            return self.reasons[capability]
        if capability == PROCESS:
            return "members that Gauntlet starts"
        return f"a target that supports {capability} faults"
