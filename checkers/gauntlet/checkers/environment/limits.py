"""The members' limits on tokens and learners."""

from __future__ import annotations

from typing import Final

from gauntlet.checkers.environment.description import SECOND
from gauntlet.checkers.run import UNLIMITED, Run, once

DEFAULT_TOKEN_TTL: Final = 300  # seconds, of simple and of signed tokens
DEFAULT_MAX_LEARNERS: Final = 1


@once
def token_lifetime_ns(run: Run) -> int:
    """Returns for how long a token lives at least. A signed one has its end rounded down to a second."""
    if _may_be_hidden(run) or any(",ttl=" in flag for flag in run.flags or ()):
        return 0
    return (run.limit("auth-token-ttl", DEFAULT_TOKEN_TTL)[0] - 1) * SECOND


@once
def learner_limits(run: Run) -> tuple[int, int]:
    """Returns the least and the greatest number of learners that a member can allow."""
    return (0, UNLIMITED) if _may_be_hidden(run) else run.limit("max-learners", DEFAULT_MAX_LEARNERS)


def _may_be_hidden(run: Run) -> bool:
    return bool(run.facts and run.facts.hidden_by)
