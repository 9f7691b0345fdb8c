"""The links between members in containers, whose traffic is counted from metrics, not by a proxy.

The containers' networks leave the members no other route to each other, so all that they report as sent to a
peer has gone through these links.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from itertools import permutations
from typing import Any, Final

from gauntlet.harness.targets.links import Links
from gauntlet.harness.targets.member import Member, read_metrics
from gauntlet.harness.targets.metrics import Metrics
from gauntlet.harness.targets.network.peer_switchboard_client import LinkCount
from gauntlet.harness.toxiproxy.client import Toxiproxy

_SENT: Final = "etcd_network_peer_sent_bytes_total"


class ContainerLinks(Links):
    """The network links between members in containers, whose traffic is counted from the members' metrics
    instead of by a proxy.
    """

    def __init__(
        self, api: Toxiproxy, members: Mapping[str, Member], restart: Callable[[], Coroutine[Any, Any, None]]
    ) -> None:
        super().__init__(api, None, restart=restart)
        self._members = members
        self._ids: dict[str, str] = {}
        self._last_read: dict[str, tuple[float, Metrics]] = {}
        self._sent: dict[tuple[str, str], int] = {}  # by sender and receiver, over all restarts
        self._sent_after: dict[tuple[str, str], float] = {}

    async def counts(self) -> dict[tuple[str, str], LinkCount]:
        """Returns the bytes sent over each peer link, by (dialer, target), from the members' metrics.

        A message counts on the link that its receiver has dialed, as etcd streams it. Connections are not
        counted. The result is empty if the members do not have etcd's metrics.
        """
        await asyncio.gather(*(self._read(member) for member in self._members.values() if member.running))
        if not self._ids:
            return {}
        now = asyncio.get_running_loop().time()
        return {
            (receiver, sender): LinkCount(
                opened=0,
                active=0,
                refused=0,
                up=0,
                down=self._sent.get((sender, receiver), 0),
                silent=now - self._sent_after.get((sender, receiver), -math.inf),
            )
            for sender, receiver in permutations(self._members, 2)
        }

    async def _read(self, member: Member) -> None:
        asked = asyncio.get_running_loop().time()
        with suppress(OSError):
            metrics = await read_metrics(member)
            for labels, _ in metrics.samples("etcd_server_id"):
                self._ids[member.name] = labels.get("server_id", "")
            then, earlier = self._last_read.get(member.name, (asked, metrics))
            self._last_read[member.name] = asked, metrics
            for receiver, id in self._ids.items():
                more = int((metrics.total(_SENT, To=id) or 0) - (earlier.total(_SENT, To=id) or 0))
                if more > 0:
                    self._sent[member.name, receiver] = self._sent.get((member.name, receiver), 0) + more
                    self._sent_after[member.name, receiver] = then
