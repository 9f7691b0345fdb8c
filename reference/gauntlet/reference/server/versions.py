"""The cluster version, which the leader derives from the versions that the members report.

Rules (etcd's version monitor): on election, and every few seconds afterwards, the leader asks every member
for its version over the peer port. If all respond, the lowest version, without its patch number, becomes the
cluster version, provided that it is higher than the current one. While a member does not respond, a cluster
without a version gets MINIMUM, the lowest possible, and a cluster with a version keeps it.

While a downgrade is enabled, the cluster version is lowered to the downgrade's target instead, as long as
every member still runs the version above. Once all members run the target, the downgrade is cancelled. That
condition is checked every --downgrade-check-time.
"""

from __future__ import annotations

import asyncio
import json
import math
import ssl

from gauntlet.api.messages import membershippb
from gauntlet.api.wire.http1_client import HttpClientError, fetch
from gauntlet.reference.cluster import Downgrade
from gauntlet.reference.membership import Member
from gauntlet.reference.node import Node

INTERVAL = 4.0
DOWNGRADE_INTERVAL = 5.0
TIMEOUT = 1.0
MINIMUM = "3.0.0"

Version = tuple[int, int]


class VersionMonitor:
    """Polls the members' versions while this member leads, sets the cluster version and ends downgrades.

    `own` is this member's version. `downgrade_check` is the number of seconds between checks of whether a
    downgrade has finished, or 0 for never.
    """

    def __init__(
        self,
        node: Node,
        own: str,
        tls: ssl.SSLContext | None = None,
        downgrade_check: float = DOWNGRADE_INTERVAL,
    ) -> None:
        self._tls = tls
        self._node = node
        self._own = own
        self._next = 0.0
        self._downgrade_check = downgrade_check or math.inf
        self._next_downgrade = node.now() + self._downgrade_check
        self._task: asyncio.Task[None] | None = None
        node.on_primary = self.tick

    def tick(self) -> None:
        """Starts a poll of the members' versions if this member leads and a poll is due. Call it
        regularly.
        """
        node = self._node
        if not node.is_primary:
            self._next = 0.0
            return
        now = node.now()
        if (self._task is None or self._task.done()) and now >= min(self._next, self._next_downgrade):
            due, over = now >= self._next, now >= self._next_downgrade
            if due:
                self._next = now + INTERVAL
            if over:
                self._next_downgrade = now + self._downgrade_check
            self._task = asyncio.get_running_loop().create_task(self._round(due, over))

    async def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _round(self, decides: bool, ends_downgrade: bool) -> None:
        cluster = self._node.machine.cluster
        answers = await asyncio.gather(*(self._ask(member) for member in cluster.members()))
        known = [answer for answer in answers if answer is not None]
        running = known if len(known) == len(answers) else None
        decided = decide(cluster.version, running, cluster.downgrade) if decides else None
        if not self._node.is_primary:
            return
        if decided is not None:
            request = membershippb.ClusterVersionSetRequest(ver=decided)
            self._node.propose("cluster_version_set", request, lambda _: None)
        if ends_downgrade and downgraded(running, cluster.downgrade):
            off = membershippb.DowngradeInfoSetRequest(enabled=False)
            self._node.propose("downgrade_info_set", off, lambda _: None)

    async def _ask(self, member: Member) -> Version | None:
        if member.id == self._node.config.member_id:
            return parse(self._own)
        for url in member.peer_urls:
            try:
                answer = await fetch(url, "/version", tls=self._tls, timeout=TIMEOUT)
                return parse(json.loads(answer.body)["etcdserver"])
            except HttpClientError, ValueError, KeyError, TypeError:
                continue
        return None


def decide(current: str | None, running: list[Version] | None, downgrade: Downgrade) -> str | None:
    """Returns the cluster version to set, or None if it should stay as it is.

    `running` has the versions that the members run, or is None if they are not all known.
    """
    if current is None:
        return MINIMUM if running is None else text(min(running))
    if running is None:
        return None
    lowest = min(running)
    if downgrade.enabled:
        target = parse(downgrade.target_version)
        below = (target[0], target[1] + 1)
        return text(target) if parse(current) == below == lowest else None
    return text(lowest) if lowest > parse(current) else None


def downgraded(running: list[Version] | None, downgrade: Downgrade) -> bool:
    """Returns whether a downgrade is enabled and every member runs its target version."""
    if not downgrade.enabled or running is None:
        return False
    return all(version == parse(downgrade.target_version) for version in running)


def parse(version: str) -> Version:
    """Returns the major and minor number of a version such as `3.7.4`. Raises ValueError if it is
    malformed.
    """
    major, minor = version.split(".")[:2]
    return int(major), int(minor)


def text(version: Version) -> str:
    return f"{version[0]}.{version[1]}.0"
