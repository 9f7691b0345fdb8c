"""The errors of targets and their members."""

from __future__ import annotations

from gauntlet.harness.tools.cache import ToolError


class TargetError(ToolError):
    """The target cannot be started or does not serve. The message is one line, and `detail` holds logs."""


class TargetSpecError(TargetError):
    """The value of --target is not a valid target."""


class NotServing(TargetError):
    """A member did not serve, or did not carry out a request, before the timeout."""

    def __init__(self, message: str = "", detail: str = "", member: str = "") -> None:
        super().__init__(message, detail)
        self.member = member


class MemberDied(TargetError):
    """A member's process exited although neither Gauntlet nor the test had stopped it."""
