"""Recognizes in the log of a joining member that the cluster has rejected it.

That happens when its list of members differs from the cluster's, or when it cannot fetch the list or the
version. With ETCD_VERIFY, etcd never prints the reason: while exiting, it fails to verify a WAL that it has
not created.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from gauntlet.harness.text.member_log_parser import LogLine, parse

TURNED_AWAY: Final = re.compile(
    "error validating peerURLs|cannot fetch cluster info|incompatible with current running cluster"
)
ATTEMPT_LINES: Final = 100  # more than etcd logs from its start to such an end
_NEWCOMER: Final = re.compile('"member-initialized":false.*"initial-cluster-state":"existing"')
_NOTHING_TO_VERIFY: Final = re.compile(r'"Verification failed".*wal: no such file.*embed\.StartEtcd')


def is_rejection(line: LogLine) -> bool:
    """Returns whether this is the error with which a rejected joining member exits."""
    if TURNED_AWAY.search(line.text):
        return True
    return bool(_NOTHING_TO_VERIFY.search(line.text) and _NEWCOMER.search(line.start))


def was_turned_away(lines: Iterable[str]) -> bool:
    """Returns whether the cluster rejected the joining member in the last start that these log lines show."""
    turned_away = False
    for line in parse(lines):
        turned_away = is_rejection(line) or (turned_away and not line.is_start)
    return turned_away
