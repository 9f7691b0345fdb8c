"""What a newcomer's log shows when the cluster turns it away.

That happens when its list of members is not the cluster's, or when it gets no list or version. With
ETCD_VERIFY, etcd never prints the reason: on its way out it fails to verify a log that it has not created.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

TURNED_AWAY: Final = re.compile(
    "error validating peerURLs|cannot fetch cluster info|incompatible with current running cluster"
)
ATTEMPT_LINES: Final = 100  # more than etcd logs from its start to such an end
_STARTS: Final = '"msg":"starting an etcd server"'
_NEWCOMER: Final = re.compile('"member-initialized":false.*"initial-cluster-state":"existing"')
_NOTHING_TO_VERIFY: Final = re.compile(r'"Verification failed".*wal: no such file.*embed\.StartEtcd')


def with_rejections(lines: Iterable[str]) -> Iterator[tuple[str, bool]]:
    """Each line, and whether it is the one with which a rejected newcomer ends."""
    newcomer = False
    for line in lines:
        if _STARTS in line:
            newcomer = bool(_NEWCOMER.search(line))
        yield line, bool(TURNED_AWAY.search(line) or (newcomer and _NOTHING_TO_VERIFY.search(line)))


def was_turned_away(lines: Iterable[str]) -> bool:
    """In the last start that these lines show."""
    turned_away = False
    for line, rejected in with_rejections(lines):
        turned_away = rejected or (turned_away and _STARTS not in line)
    return turned_away
