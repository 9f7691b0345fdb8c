"""Unrecorded calls to an external cluster: to any endpoint that responds, as the target's user."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from gauntlet.api.errors import REQUEST_TOO_MANY_REQUESTS, Code, RpcError
from gauntlet.harness.targets.authenticated_connection import UnrecordedUser, UserConnection
from gauntlet.harness.targets.base import Target
from gauntlet.workloads.client import PATHS
from google.protobuf.message import Message

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient

CALL_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 20.0  # for one request, over all endpoints: enough for an election
_PAUSE: Final = 0.1
_TRANSIENT: Final = frozenset((Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED))


class Session:
    """Sends unrecorded requests to any endpoint of an external cluster that responds, logging in as needed.

    It bypasses the links that faults break. Requests are retried, so they must be safe to repeat.
    """

    def __init__(self, target: Target) -> None:
        self.clients = [target.connect(each, CALL_SECONDS) for each in target.direct_endpoints.values()]
        self._target = target
        self._current = 0
        self._users = {client: UnrecordedUser(client, target.user) for client in self.clients}

    def connect_again(self, client: EtcdClient) -> EtcdClient:
        """Returns a further connection to `client`'s endpoint, with the same auth token.

        Requests can be sent on it with `call_at`, which logs in again when necessary.
        """
        another = self._target.connect(client.endpoint, CALL_SECONDS)
        another.token = client.token
        self._users[another] = UnrecordedUser(another, self._target.user)
        return another

    async def call(self, rpc: str, request: Message) -> Any:
        """Sends a request and returns the response, retrying at the next endpoint after a transient error.

        Raises RpcError if the request is refused, or when no endpoint has responded for RETRY_SECONDS.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + RETRY_SECONDS
        while True:
            tried = self._current
            try:
                return await self.call_at(self.clients[tried], rpc, request)
            except RpcError as error:
                if (error.code not in _TRANSIENT and error != REQUEST_TOO_MANY_REQUESTS) or now() > deadline:
                    raise
            self._current = (tried + 1) % len(self.clients)
            await asyncio.sleep(_PAUSE)

    async def call_at(
        self, client: EtcdClient, rpc: str, request: Message, seconds: float | None = None
    ) -> Any:
        """Sends a request through this client. If it fails for lack of a valid token, logs in and retries.

        Raises TimeoutError if the call itself takes more than `seconds`.
        """

        async def call() -> Any:
            async with asyncio.timeout(seconds):
                return await client.call(PATHS[rpc], request)

        return await UserConnection(client, self._users[client]).with_login(call)

    async def aclose(self) -> None:
        for user in self._users.values():
            await user.aclose()
