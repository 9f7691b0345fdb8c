"""The exit code of a `gauntlet` that could not do its work. It must load where nothing else does."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.tools.interrupt import EXIT_CODE

STOPS_GIT = 128  # the exit code at which `git bisect run` gives up


def failure_code(arguments: Sequence[str]) -> int:
    """Returns the code for `gauntlet ARGUMENTS`. `git bisect run` would take 3 for a bad commit.

    The words decide, because they may not parse.
    """
    options = [word.partition("=")[0] for word in arguments]
    return STOPS_GIT if options[:1] == ["bisect"] and "--checkout" in options else EXIT_CODE
