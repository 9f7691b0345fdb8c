"""Chooses the exit code for when `gauntlet` itself fails. Must be importable even if other modules are
not.
"""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.tools.interrupt import EXIT_CODE

STOPS_GIT = 128  # the exit code at which `git bisect run` gives up


def failure_code(arguments: Sequence[str]) -> int:
    """Returns the exit code for when `gauntlet ARGUMENTS` cannot do its work.

    It is 3, except for `bisect --checkout`, where `git bisect run` would take 3 for a bad commit. The raw
    arguments are inspected, because they may not parse.
    """
    options = [word.partition("=")[0] for word in arguments]
    return STOPS_GIT if options[:1] == ["bisect"] and "--checkout" in options else EXIT_CODE
