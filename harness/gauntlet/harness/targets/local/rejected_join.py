"""Recognizes in the log of a joining member that the cluster has rejected it.

That happens when its list of members differs from the cluster's, or when it cannot fetch the list or the
version. With ETCD_VERIFY, etcd never prints the reason: while exiting, it fails to verify a WAL that it has
not created.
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
    """Yields each log line, and whether it is the error with which a rejected joining member exits."""
    newcomer = False
    for line in lines:
        if _STARTS in line:
            newcomer = bool(_NEWCOMER.search(line))
        yield line, bool(TURNED_AWAY.search(line) or (newcomer and _NOTHING_TO_VERIFY.search(line)))


def was_turned_away(lines: Iterable[str]) -> bool:
    """Returns whether the cluster rejected the joining member in the last start that these log lines show."""
    turned_away = False
    for line, rejected in with_rejections(lines):
        turned_away = rejected or (turned_away and _STARTS not in line)
    return turned_away
