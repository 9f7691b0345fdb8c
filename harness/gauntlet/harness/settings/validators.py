"""Validators for single option values. Each returns an error message to follow the flag, or None.

pytest loads this module in every session, so it imports the rest of the harness only when it needs it.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

LEAST_DURATION: Final = 0.5  # seconds
NO_LIMIT: Final = -1.0  # not 0, which a user who allows no outage might give


def for_member(setting: str) -> tuple[str | None, str]:
    """Splits `m2:REST` into the member and the rest. The member is None in a setting for all members."""
    member, colon, rest = setting.partition(":")
    if colon and member.startswith("m") and member[1:].isdigit():
        return member, rest
    return None, setting


def at_least_one(number: int) -> str | None:
    if number < 1:
        return f"must be at least 1, not {number}"
    return None


def positive(number: float) -> str | None:
    if not 0 < number < math.inf:
        return f"must be a number above 0, not {number:g}"
    return None


def within(least: float, most: float) -> Callable[[float], str | None]:
    def validate(number: float) -> str | None:
        if not least <= number <= most:
            return f"must be from {least} to {most}, not {number}"
        return None

    return validate


def outage(seconds: float) -> str | None:
    if seconds != NO_LIMIT and not 0.5 <= seconds < math.inf:
        return f"must be at least 0.5 s, the shortest outage that is measured, not {seconds:g}"
    return None


def duration(seconds: float) -> str | None:
    if 0 < seconds < LEAST_DURATION:
        return f"must be at least {LEAST_DURATION:g} s, not {seconds:g}"
    return positive(seconds)


def epoch(seconds: float) -> str | None:
    if seconds and not LEAST_DURATION * 2 <= seconds < math.inf:
        return f"must be a time of at least {LEAST_DURATION * 2:g} s, not {seconds:g}"
    return None


def lock(text: str) -> str | None:
    if not all(text.partition("=")):
        return f"takes NAME=PREFIX, not {text!r}"
    return None


def variable(text: str) -> str | None:
    name, equals, _ = for_member(text)[1].partition("=")
    if not (name and equals):
        return f"takes NAME=VALUE or MEMBER:NAME=VALUE, not {text!r}"
    return None


def flag(text: str) -> str | None:
    if not for_member(text)[1].startswith("-"):
        return f"takes a flag or MEMBER:FLAG, not {text!r}"
    return None


def version(text: str) -> str | None:
    from gauntlet.harness.settings.target_spec import Version

    if text and not Version.find(text):
        return f"takes a version of etcd, such as 3.7.4, not {text!r}"
    return None


def lock_delays(text: str) -> str | None:
    from gauntlet.harness.settings.instrumented_etcd_environment import valid_delays

    if not valid_delays(text):
        return (
            "takes a share from 1% to 100%, lines such as server/lease/lessor.go:120 with commas, or none;"
            f" not {text!r}"
        )
    return None
