"""v2 discovery (--discovery): finds a cluster's initial members in a directory on any server with the v2 API.

Rules (etcd 3.4, v2discovery):
- The cluster's creator writes its size to `URL/_config/size`. Each member creates `URL/ID` with the value
  `NAME=PEER_URL,...`, and waits until that many have registered. The first by created index form the cluster.
- The URL is the cluster's token: the member IDs and the cluster ID are derived from it.
- A member that finds its ID already registered stops, because it may have voted before it was restarted.
- A request that gets no response is retried after a pause that doubles, from two seconds to 256.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from gauntlet.api.wire.http1_client import HttpClientConnection, HttpClientError, HttpResponse
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.membership import ClusterConfigError, member_id
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.discovery import MAX_DOUBLINGS, ClusterFullError, DiscoveryError
from gauntlet.reference.server.initial_cluster import parse_initial_cluster
from gauntlet.reference.server.log import Logger

_REQUEST_SECONDS, _WATCH_SECONDS = 10.0, 60.0
_FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@dataclass(frozen=True, slots=True)
class _Roster:
    """The registrations in the discovery directory as of the v2 index `index`.

    `size` is the cluster's size. `members` maps the IDs of the first `size` members to their registered
    values.
    """

    size: int
    members: dict[str, str]
    index: int

    @property
    def full(self) -> bool:
        return len(self.members) == self.size


class Directory:
    """A client of the configured discovery URL. Its methods raise DiscoveryError if no cluster can be
    formed.
    """

    def __init__(self, config: Config, log: Logger) -> None:
        self._config = config
        self._log = log
        self._origin = Origin.parse(config.v2.discovery)

    async def join(self) -> dict[str, list[str]]:
        """Registers this member, waits until the cluster is complete, and returns all peer URLs by member
        name.

        Raises ClusterFullError if the cluster is complete without this member.
        """
        config = self._config
        urls = config.initial_cluster[config.name]
        own = f"{member_id(urls, config.initial_cluster_token):x}"
        roster = await self._roster()
        if own in roster.members:
            raise DiscoveryError("discovery: found duplicate id")
        if not roster.full:
            value = ",".join(f"{config.name}={url}" for url in urls)
            answer = await self._ask("PUT", f"/{own}?prevExist=false", urlencode({"value": value}).encode())
            if answer.status not in (201, 412):  # 412: an attempt whose answer was lost has created it
                raise DiscoveryError(f"discovery: cannot register: HTTP status {answer.status}")
            roster = await self._full_roster()
        if own not in roster.members:
            raise ClusterFullError
        return _cluster(roster)

    async def cluster(self) -> dict[str, list[str]]:
        """Waits until the cluster is complete, and returns all peer URLs by member name.

        It does not register, so it suits a proxy.
        """
        return _cluster(await self._full_roster())

    async def _full_roster(self) -> _Roster:
        while not (roster := await self._roster()).full:
            found = len(roster.members)
            self._log.info(
                "waiting for peers from discovery service", cluster_size=roster.size, found_peers=found
            )
            watch = f"?wait=true&recursive=true&waitIndex={roster.index + 1}"
            try:
                changed = (await self._fetch("GET", watch, None, _WATCH_SECONDS)).status == 200
            except HttpClientError:
                changed = False
            if not changed:
                await asyncio.sleep(1)
        return roster

    async def _roster(self) -> _Roster:
        try:
            size = _size(await self._ask("GET", "/_config/size"))
            answer = await self._ask("GET", "")
            nodes: list[Any] = json.loads(answer.body)["node"].get("nodes", [])
            first = sorted(nodes, key=lambda node: node["createdIndex"])[:size]
            members = {node["key"].rpartition("/")[2]: str(node["value"]) for node in first}
            return _Roster(size, members, int(answer.headers["x-etcd-index"]))
        except ValueError, KeyError, TypeError, AttributeError:
            raise DiscoveryError("discovery: bad discovery endpoint") from None

    async def _ask(self, method: str, path: str, body: bytes | None = None) -> HttpResponse:
        failures = 0
        while True:
            try:
                answer = await self._fetch(method, path, body, _REQUEST_SECONDS)
                if answer.status < 500:
                    return answer
                problem = f"HTTP status {answer.status}"
            except HttpClientError as error:
                problem = str(error)
            failures = min(failures + 1, MAX_DOUBLINGS)
            self._log.warn(
                "retry connecting to discovery service", backoff=f"{1 << failures}s", error=problem
            )
            await asyncio.sleep(1 << failures)

    async def _fetch(self, method: str, path: str, body: bytes | None, timeout: float) -> HttpResponse:
        origin, proxy = self._origin, self._config.v2.discovery_proxy
        connection = await HttpClientConnection.open(Origin.parse(proxy) if proxy else origin)
        connection.origin = origin  # for the Host header
        target = (f"http://{origin.authority}" if proxy else "") + origin.base + path
        try:
            return await connection.fetch(method, target, _FORM if body else None, body, timeout=timeout)
        finally:
            connection.close()


def _size(answer: HttpResponse) -> int:
    body = json.loads(answer.body)
    if answer.status == 404:
        raise DiscoveryError("discovery: size key not found")
    if answer.status != 200:
        raise DiscoveryError(f"discovery: {body['message']}")
    text = body["node"].get("value", "")
    if not text.isdecimal() or not int(text):
        raise DiscoveryError("discovery: size key is bad")
    return int(text)


def _cluster(roster: _Roster) -> dict[str, list[str]]:
    try:
        cluster = parse_initial_cluster(",".join(roster.members.values()))
    except ClusterConfigError:
        raise DiscoveryError("discovery: invalid URL") from None
    if len(cluster) != roster.size:
        raise DiscoveryError("discovery: found duplicate name")
    return cluster
