"""The errors of targets and their members."""

from __future__ import annotations

from gauntlet.harness.tools.cache import ToolError


class TargetError(ToolError):
    """The target cannot be started or does not serve, said in one line; `detail` holds logs."""


class TargetSpecError(TargetError):
    """What was asked for with --target is not a target."""


class NotServing(TargetError):
    """A member does not serve, or does not do what it was asked, although it was waited for."""

    def __init__(self, message: str = "", detail: str = "", member: str = "") -> None:
        super().__init__(message, detail)
        self.member = member


class MemberDied(TargetError):
    """A member ended although nobody asked it to."""
