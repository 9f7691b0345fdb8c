"""Finds in a starting member's log the setting, made by a script or an image, that keeps it from serving."""

from __future__ import annotations

import asyncio
import re
from typing import Final

from gauntlet.harness.settings.etcd_settings_parser import setting_of_variable
from gauntlet.harness.targets.errors import MemberDied, TargetError
from gauntlet.harness.targets.member import Member

_COLLISION: Final = re.compile(r"conflicting environment variable.*?(ETCD_\w+)")
_BUSY_PORT: Final = re.compile(r":(\d+): bind: address already in use")
_SERVING: Final = re.compile(
    r'serving (?:client traffic.*"address":"|(?:insecure )?client requests on )[^"\s]*:(\d+)'
)
FORWARDING_SECONDS = 5.0  # for a script's own proxy to forward the planned port to the member's
_LOOK_SECONDS: Final = 0.5


def colliding_variable(log: str) -> str | None:
    """Returns the environment variable that the log shows etcd refusing because its flag was also given.

    Returns None if the log has no such error.
    """
    found = _COLLISION.search(log)
    return found[1] if found else None


def collision_error(variable: str, log: str) -> MemberDied:
    return MemberDied(
        f"etcd does not start with both {variable} and --{setting_of_variable(variable)}:"
        " remove the variable from the script, the command or --env. If only a workload passes that flag,"
        f" repeat the script's value as --env {variable}=VALUE",
        log,
    )


def busy_port(log: str) -> str | None:
    """Returns the port that etcd could not listen on."""
    found = _BUSY_PORT.search(log)
    return found[1] if found else None


def busy_port_error(port: str, log: str) -> MemberDied:
    return MemberDied(
        f"the members' own settings name port {port}, which is in use. If they share it, move that"
        " setting from the script or the command to --flag",
        log,
    )


class ListenerWatch:
    """Detects a starting member whose log shows that it serves on a different port than Gauntlet assigned."""

    def __init__(self) -> None:
        self._next_look: dict[str, float] = {}
        self._elsewhere: set[str] = set()

    def check(self, member: Member, port: str) -> None:
        """Raises TargetError if the member's log has shown for FORWARDING_SECONDS that it serves, but not on
        `port`. Called whenever the starting member is found unhealthy.
        """
        now = asyncio.get_running_loop().time()
        if now < self._next_look.setdefault(member.name, now + _LOOK_SECONDS):
            return
        log = "\n".join(member.log_tail(100))
        ports = _SERVING.findall(log)
        if not ports or port in ports:
            self._next_look[member.name] = now + _LOOK_SECONDS
        elif member.name in self._elsewhere:
            raise TargetError(
                f"{member.name} serves on port {ports[0]}, and not on {port} as Gauntlet told it: remove"
                " --listen-client-urls or --config-file from the script, command or image",
                "\n".join(member.log_tail()),
            )
        else:
            self._elsewhere.add(member.name)
            self._next_look[member.name] = now + FORWARDING_SECONDS
