"""Asks a member whether it serves.

etcd's /health is true if the member has no alarm, has a leader, and completes a linearizable read. Its HTTP
may be on a port that Gauntlet does not know, so the same questions are asked by gRPC. gRPC leaves two cases
open, in which /health decides if it can be reached: a learner refuses linearizable reads, and with
authentication on, newer releases report their alarms only to users, as whom Gauntlet can ask only in a run.

The alarm NOSPACE does not count, because no wait would end it. It shows as an outage of writes.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.transport.http import HttpAnswer

if TYPE_CHECKING:
    from gauntlet.api.messages import etcdserverpb as pb
    from gauntlet.harness.client import EtcdClient

Get = Callable[[str], Awaitable[HttpAnswer]]  # fetches a path from the member's HTTP server
AskStatus = Callable[[], Awaitable["pb.StatusResponse"]]

# etcd checks permissions after the cluster has confirmed a read, so these errors come from a serving member.
NOT_PERMITTED: Final = frozenset((Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED))
# Some releases do not translate the errors of authentication in Status, and send them as UNKNOWN.
_REFUSALS: Final = frozenset((*NOT_PERMITTED, Code.UNIMPLEMENTED, Code.UNKNOWN))
_QUOTED: Final = 200  # characters of a page
_LEARNER: Final = "rpc not supported for learner"


class Health(NamedTuple):
    """The result of a member's health check. `failure` describes what went wrong, and is empty if it
    serves.
    """

    failure: str = ""

    @property
    def serves(self) -> bool:
        return not self.failure


async def health_by_grpc(client: EtcdClient, key: bytes, get: Get, as_user: AskStatus | None) -> Health:
    """Checks a member's health by reading the key and requesting its status. The caller sets the timeout.

    `as_user` requests the status with an auth token, where a run has logged in.
    """
    is_learner = False
    try:
        await client.get(key)
    except RpcError as error:
        is_learner = _LEARNER in error.message
        if not is_learner and error.code not in NOT_PERMITTED:
            return Health(f"a read failed: {error.message}")
    if is_learner and (health := await health_by_http(get)) is not None:
        return health
    try:
        status = await _status(client, as_user)
    except RpcError as error:
        failure = f"a request for its status failed: {error.message}"
        if error.code not in _REFUSALS:
            return Health(failure)
        health = await health_by_http(get) or Health()
        return health if health.serves else Health(f"{failure}, and {health.failure}")
    if is_learner and status.raftAppliedIndex < status.raftIndex:
        return Health(f"it has applied {status.raftAppliedIndex} of {status.raftIndex} entries")
    problems = [problem.strip() for problem in status.errors if "NOSPACE" not in problem]
    return Health(f"its status reports {', '.join(problems)}") if problems else Health()


async def _status(client: EtcdClient, as_user: AskStatus | None) -> pb.StatusResponse:
    """Returns the member's status, retrying through `as_user` if the request without a token is refused.

    If the retry fails too, raises the first refusal.
    """
    try:
        return await client.status()
    except RpcError as refusal:
        if as_user is None or refusal.code not in _REFUSALS:
            raise
        try:
            return await as_user()
        except RpcError as error:
            raise RpcError(refusal.code, f"{refusal.message} (as the run's user: {error.message})") from error


async def health_by_http(get: Get) -> Health | None:
    """Returns what /health says, or None if the member does not serve that page."""
    page = "/health"
    try:
        response = await get(page)
        if b"NOSPACE" in response.body:
            response = await get(page := "/health?exclude=NOSPACE")
        body = json.loads(response.body)
    except OSError, ValueError:
        return None
    if not isinstance(body, dict) or "health" not in body:
        return None
    if b"user name is empty" in response.body:  # 3.5.0 refuses its own read, once it has made it
        return Health()
    if response.status == 200 and body["health"] in ("true", True):
        return Health()
    return Health(f"{page} responded with {response.status} {json.dumps(body)[:_QUOTED]}")
