"""Describes a run's faults in plain words, for readers who do not know Gauntlet's names for them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

_NAMES: Final = {
    "partitions": "cut mute isolate split ring bridge flap firewall leaderless stale-candidate",
    "a slow network": "latency bandwidth slice late",
    "reset connections": "reset",
    "packet loss": "packet-loss",
    "packet loss on client connections": "client-packet-loss",
    "broken client connections": "client-cut client-mute client-reset client-flap",
    "slow client connections": "client-latency client-bandwidth client-slice",
    "kill -9": "kill",
    "crashes at failpoints": "crash-at crash-in-recovery",
    "delays at failpoints": "sleep-at",
    "pauses": "pause stale-leader",
    "restarts": "restart",
    "an upgrade": "upgrade",
    "a downgrade": "downgrade",
    "recovery from a snapshot": "snapshot-recovery",
    "power loss": "power",
    "a failing disk": "failing-disk",
    "a slow disk": "slow-disk stalled-disk stalled-database",
    "damaged files": "bit-flip torn-file",
    "a lost disk": "lost-disk",
    "a wrong clock": "clock",
    "blocked log output": "unread-log",
    "a crowd of clients": "crowd",
    "compactions": "compact",
    "defragmentation": "defragment",
    "leadership transfers": "move-leader",
    "a full quota": "no-space",
    "new members": "grow",
    "authentication turned on and off": "switch-auth",
    "a restore from a backup": "restore",
    "a forced new cluster": "force-new-cluster",
}
_WORDS: Final = {name: words for words, names in _NAMES.items() for name in names.split()}


def in_words(names: Iterable[str]) -> str:
    """Returns a comma-separated description of the named faults in plain words, with each kind listed once.

    A user's own fault, or a fault against the user's service, keeps its name, since the user will look for
    that.
    """
    return ", ".join(dict.fromkeys(_WORDS.get(name, name) for name in names))
