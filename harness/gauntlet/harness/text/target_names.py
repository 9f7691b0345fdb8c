"""Names a target for people, so that nobody takes Gauntlet's own node for etcd."""

from __future__ import annotations

import re
from typing import Final

OWN_NODE: Final = "Gauntlet's Python node"
_VERSIONS: Final = r"(?: \([^)]*\))?"
_END: Final = r"(?=$|[,;]| [-#])"
# All members began on one release, and another program stood by.
_UPGRADE: Final = r"etcd:(?P<old>\d[\w.-]*),(?:(?P=old),)*(?P<new>[^,; ]+) \((?P=old)\)"
_NAMES: Final = (
    (rf"{_UPGRADE}{_END}", r"etcd \g<old> with upgrades to \g<new>"),
    (rf"simulated:{_UPGRADE}{_END}", r"etcd \g<old> with upgrades to \g<new> (simulated)"),
    (rf"reference{_VERSIONS}{_END}", OWN_NODE),
    (rf"simulated{_VERSIONS}{_END}", f"{OWN_NODE} (simulated)"),
    (rf"proxy:reference{_VERSIONS}{_END}", f"{OWN_NODE} behind a proxy"),
    (rf"etcd:(\d[\w.-]*){_END}", r"etcd \1"),
    (rf"simulated:etcd:(\d[\w.-]*){_END}", r"etcd \1 (simulated)"),
)


def for_people(tested: str) -> str:
    """Turns a machine-readable target, such as `reference (3.7.4), mutant stale-reads`, into a display name.

    The version of Gauntlet's node is left out, because it is only that of the etcd which the node imitates.
    Several targets may be joined by semicolons. A benchmark's target may be followed by flags, or by `#2`.
    """
    for pattern, name in _NAMES:
        tested = re.sub(rf"(?:^|(?<=; )){pattern}", name, tested)
    return tested
