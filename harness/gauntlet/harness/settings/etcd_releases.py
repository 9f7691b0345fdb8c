"""Tells whether a version of etcd has a behavior that came to several minor releases at once."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.settings.target_spec import Version


def is_since(version: str, firsts: Sequence[str]) -> bool:
    """`firsts` has the first version with it of each minor release, the oldest first. Later minor releases
    have it from their start. A text that is no version does not have it."""
    found, since = Version.find(version), [Version.parse(first) for first in firsts]
    if found is None or found < since[0]:
        return False
    return all(found >= first for first in since if first[:2] == found[:2])
