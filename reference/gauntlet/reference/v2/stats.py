"""/v2/stats: what this member has counted since it started, under the names of etcd 3.4.

Rates and latencies are of the last minute. A follower's latency is the round trip of the peer probes, in ms.
"""

from __future__ import annotations

import asyncio
import statistics
from collections import deque
from collections.abc import Callable, Mapping
from typing import NamedTuple

from gauntlet.api.go_text import duration_text
from gauntlet.reference.node import Node
from gauntlet.reference.server.peers.status import PeerStatus
from gauntlet.reference.v2.access import Access
from gauntlet.reference.v2.encode import time_text
from gauntlet.reference.v2.errors import HttpError
from gauntlet.reference.v2.exchange import Exchange
from gauntlet.reference.v2.keys import Keys
from gauntlet.reference.v2.tree import SECOND
from gauntlet.reference.v2.watch import Watches

Peers = Callable[[], Mapping[int, PeerStatus]]
_ACTIONS = ("get", "set", "delete", "update", "create", "compareAndSwap", "compareAndDelete")


class _Sample(NamedTuple):
    time: float
    traffic: dict[str, tuple[int, int]]  # appends and bytes, for "recv" and "send"
    round_trips: dict[int, float]


class Stats:
    def __init__(
        self,
        name: str,
        node: Node,
        peers: Peers,
        keys: Keys,
        watches: Watches,
        access: Access,
        wall: Callable[[], float],
    ) -> None:
        self._name = name
        self._node = node
        self._peers = peers
        self._keys = keys
        self._watches = watches
        self._access = access
        self._started = node.now()
        self._epoch = wall() - self._started
        self._samples = deque([self._measure()], maxlen=60)

    async def sample(self) -> None:
        await asyncio.sleep(1)
        self._samples.append(self._measure())

    async def serve(self, exchange: Exchange, page: str) -> None:
        exchange.allow("GET")
        await self._access.v3_user(exchange)
        exchange.answer({"store": self._store, "self": self._self, "leader": self._leader}[page](), end=b"")

    def _measure(self) -> _Sample:
        peers = self._peers().values()
        traffic = {
            "recv": (self._node.received_appends, sum(peer.received_bytes for peer in peers)),
            "send": (sum(peer.sent_appends for peer in peers), sum(peer.sent_bytes for peer in peers)),
        }
        round_trips = {peer.member_id: peer.round_trip * 1000 for peer in peers if peer.round_trip}
        return _Sample(self._node.now(), traffic, round_trips)

    def _store(self) -> object:
        page, events = {}, self._watches.actions
        for action in _ACTIONS:
            name = f"{action}s" if action in ("get", "set") else action
            page[f"{name}Success"] = self._keys.reads if action == "get" else events[action]
            page[f"{name}Fail"] = self._keys.failures[action]
        return page | {"expireCount": events["expire"], "watchers": self._watches.count}

    def _self(self) -> object:
        node, first, last = self._node, self._samples[0], self._measure()
        elected = node.leadership.elected_at
        page: dict[str, object] = {
            "name": self._name,
            "id": f"{node.config.member_id:x}",
            "state": "StateLeader" if node.is_leader else "StateFollower",
            "startTime": time_text(int((self._epoch + self._started) * SECOND)),
            "leaderInfo": {
                "leader": f"{node.leader:x}" if node.leader else "",
                "uptime": duration_text(last.time - elected),
                "startTime": time_text(int((self._epoch + elected) * SECOND)),
            },
        }
        for way, (appends, size) in last.traffic.items():
            page[f"{way}AppendRequestCnt"] = appends
            if appends > first.traffic[way][0] and (seconds := last.time - first.time):
                page[f"{way}PkgRate"] = (appends - first.traffic[way][0]) / seconds
                page[f"{way}BandwidthRate"] = (size - first.traffic[way][1]) / seconds
        return page

    def _leader(self) -> object:
        if not self._node.is_leader:
            raise HttpError(403, "not current leader")
        followers = {f"{number:x}": self._follower(peer) for number, peer in sorted(self._peers().items())}
        return {"leader": f"{self._node.leader:x}", "followers": followers}

    def _follower(self, peer: PeerStatus) -> object:
        times = [time for each in self._samples if (time := each.round_trips.get(peer.member_id))] or [0.0]
        latency = {
            "current": times[-1],
            "average": statistics.fmean(times),
            "standardDeviation": statistics.pstdev(times),
            "minimum": min(times),
            "maximum": max(times),
        }
        return {"latency": latency, "counts": {"fail": peer.sent_failures, "success": peer.sent_appends}}
