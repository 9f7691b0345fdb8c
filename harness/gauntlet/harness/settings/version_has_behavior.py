"""Tells whether a version of etcd has a behavior that came to several minor releases at once."""

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.settings.target_spec import Version


def is_since(version: str, firsts: Sequence[str]) -> bool:
    """Returns whether this etcd version has a behavior that was added to several minor releases.

    `firsts` lists the first version with the behavior in each minor release, oldest first. Later minor
    releases have it from their start. Returns False for a string that is not a version.
    """
    found, since = Version.find(version), [Version.parse(first) for first in firsts]
    if found is None or found < since[0]:
        return False
    return all(found >= first for first in since if first[:2] == found[:2])
