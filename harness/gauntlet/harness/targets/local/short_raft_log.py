"""Settings with which members keep little of their log, so that one that was away for seconds needs a
snapshot."""

from __future__ import annotations

import re
from random import Random

from gauntlet.harness.settings.etcd_settings_parser import MemberSettings, variable_of

_CHOICES = {"snapshot-count": (100, 300, 1000), "snapshot-catchup-entries": (1, 50, 500)}
_FIXED = 5000  # entries for those who catch up, in an etcd that cannot be told another number
_CAN_BE_TOLD = (3, 5, 14)


def short_log(seed: int, given: MemberSettings, version: str) -> tuple[dict[str, str], int | None]:
    """Returns environment variables that keep a member's Raft log short, and the most entries that it keeps.

    The variables set `snapshot-count` and `snapshot-catchup-entries`, unless those are in `given`. The number
    of entries is None if a setting cannot be read. `version` is etcd's, and empty for any other program.

    `snapshot-catchup-entries` was experimental before 3.6, which knows both names and refuses to get both.
    etcd ignores variables that it does not know.
    """
    numbers = tuple(map(int, re.findall(r"\d+", version)[:3]))
    experimental = "experimental-" if numbers and numbers < (3, 6) else ""
    random = Random(f"{seed}:log")
    environment: dict[str, str] = {}
    kept: list[int | None] = []
    for name, choices in _CHOICES.items():
        value = random.choice(choices)
        if name in given.values or given.unreadable:
            kept.append(given.integer(name))
            continue
        if name == "snapshot-catchup-entries" and numbers and numbers < _CAN_BE_TOLD:
            kept.append(_FIXED)
            continue
        kept.append(value)
        before = experimental if name == "snapshot-catchup-entries" else ""
        environment[variable_of(before + name)] = str(value)
    return environment, None if None in kept else sum(filter(None, kept))
