"""Detects leaked goroutines, files and watchers in members, from their metrics before and after a run's
clients.
"""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.harness.records.schema import Leftover
from gauntlet.harness.targets import Target

# The metric, and by how much it varies in an idle member.
METRICS: Final = {
    "goroutines": (b"go_goroutines", 50),
    "open files": (b"process_open_fds", 25),
    "watchers": (b"etcd_debugging_mvcc_watcher_total", 0),
}
WAITS: Final = (0.0, 0.1, 0.3, 0.6)  # seconds, for members to notice that their clients are gone

Levels = dict[tuple[str, str], int]


async def levels(target: Target) -> Levels:
    """Returns the current resource counts by (member, resource name), with 0 where a member has no such
    metric.
    """
    asked = [(member, name) for member in target.members for name in METRICS]
    values = await asyncio.gather(
        *(target.members[member].metric(METRICS[name][0]) for member, name in asked)
    )
    return dict(zip(asked, values, strict=True))


async def leftovers(target: Target, before: Levels) -> list[Leftover]:
    for seconds in WAITS:
        await asyncio.sleep(seconds)
        now = await levels(target)
        left = [
            Leftover(*key, level, now[key])
            for key, level in before.items()
            if now[key] > level + METRICS[key[1]][1]
        ]
        if not left:
            break
    return left
