"""Asks a member whether it serves.

etcd's /health is true if the member has no alarm, has a leader, and completes a linearizable read. Its HTTP
may be on a port that Gauntlet does not know, so the same questions are asked by gRPC. gRPC leaves two cases
open, in which /health decides if it can be reached: a learner refuses linearizable reads, and with
authentication on, newer releases report their alarms only to users.

The alarm NOSPACE does not count, because a member whose quota a workload has used up still serves.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.transport.http import HttpAnswer

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient

Get = Callable[[str], Awaitable[HttpAnswer]]  # fetches a path from the member's HTTP server

# etcd checks permissions after the cluster has confirmed a read, so these errors come from a serving member.
NOT_PERMITTED: Final = frozenset((Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED))
_LEARNER: Final = "rpc not supported for learner"


async def healthy_by_grpc(client: EtcdClient, key: bytes, get: Get) -> bool:
    """Reads the key and asks for the member's status. The caller limits the time."""
    is_learner = False
    try:
        await client.get(key)
    except RpcError as error:
        is_learner = _LEARNER in error.message
        if not is_learner and error.code not in NOT_PERMITTED:
            return False
    if is_learner and (healthy := await healthy_by_http(get)) is not None:
        return healthy
    try:
        status = await client.status()
    except RpcError as error:
        # Some releases do not translate the errors of authentication here, and send them as UNKNOWN.
        refused = error.code in (*NOT_PERMITTED, Code.UNIMPLEMENTED, Code.UNKNOWN)
        return refused and await healthy_by_http(get) is not False
    if is_learner and status.raftAppliedIndex < status.raftIndex:
        return False
    return all("NOSPACE" in problem for problem in status.errors)


async def healthy_by_http(get: Get) -> bool | None:
    """Returns what /health says, or None if the member does not serve that page."""
    try:
        response = await get("/health")
        if b"NOSPACE" in response.body:
            response = await get("/health?exclude=NOSPACE")
        body = json.loads(response.body)
    except (OSError, ValueError):
        return None
    if not isinstance(body, dict) or "health" not in body:
        return None
    if b"user name is empty" in response.body:  # 3.5.0 refuses its own read, once it has made it
        return True
    return response.status == 200 and body["health"] in ("true", True)
