"""Settings with which members keep little of their log, so that one that was away for seconds needs a
snapshot."""

from __future__ import annotations

import re
from collections.abc import Sequence
from random import Random

_CHOICES = {"snapshot-count": (100, 300, 1000), "snapshot-catchup-entries": (1, 50, 500)}
_FIXED = 5000  # entries for those who catch up, in an etcd that cannot be told another number
_CAN_BE_TOLD = (3, 5, 14)


def short_log(seed: int, flags: Sequence[str], version: str) -> tuple[dict[str, str], int | None]:
    """The environment of a member with these flags, which win; and how many entries it keeps at most, None
    where a flag has no number. version: of etcd, empty for any other program.

    The second setting was experimental before 3.6, which knows both names and refuses to have two. An etcd
    passes over variables that it does not know.
    """
    numbers = tuple(map(int, re.findall(r"\d+", version)[:3]))
    experimental = "EXPERIMENTAL_" if numbers and numbers < (3, 6) else ""
    random = Random(f"{seed}:log")
    environment: dict[str, str] = {}
    kept: list[int | None] = []
    for name, choices in _CHOICES.items():
        value = random.choice(choices)
        given = [flag for flag in flags if re.match(rf"--?(experimental-)?{name}=", flag)]
        if given:
            number = given[-1].partition("=")[2]
            kept.append(int(number) if number.isdecimal() else None)
            continue
        if name == "snapshot-catchup-entries" and numbers and numbers < _CAN_BE_TOLD:
            kept.append(_FIXED)
            continue
        kept.append(value)
        before = experimental if name == "snapshot-catchup-entries" else ""
        environment[f"ETCD_{before}{name.replace('-', '_').upper()}"] = str(value)
    return environment, None if None in kept else sum(filter(None, kept))
