"""Unrecorded calls for taking and clearing a prefix: to any endpoint that responds, as the target's user."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from gauntlet.api.errors import AUTH_NOT_ENABLED, PERMISSION_DENIED, REQUEST_TOO_MANY_REQUESTS, Code, RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets.base import Target
from gauntlet.workloads.client import OLD_TOKEN, PATHS
from google.protobuf.message import Message

CALL_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 20.0  # for one request, over all endpoints: enough for an election
_PAUSE: Final = 0.1
_TRANSIENT: Final = frozenset((Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED))


class Session:
    """Bypasses the links that faults break. Requests are retried, so they must be safe to repeat."""

    def __init__(self, target: Target) -> None:
        self.clients = [target.connect(each, CALL_SECONDS) for each in target.direct_endpoints.values()]
        self._user = target.user
        self._current = 0
        self._logging_in = asyncio.Lock()

    async def call(self, rpc: str, request: Message) -> Any:
        """RpcError for a refusal, or when no endpoint has responded for RETRY_SECONDS."""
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

    async def call_at(self, client: EtcdClient, rpc: str, request: Message) -> Any:
        """At one of `clients`, with a login if that is what the call lacks."""
        token = client.token
        try:
            return await client.call(PATHS[rpc], request)
        except RpcError as error:
            if not (
                self._user and (error.message in OLD_TOKEN or (error == PERMISSION_DENIED and not token))
            ):
                raise
        async with self._logging_in:
            if client.token == token:
                client.token = None
                try:
                    await client.authenticate(self._user, "")
                except RpcError as error:
                    if error != AUTH_NOT_ENABLED:
                        raise
        return await client.call(PATHS[rpc], request)

    async def aclose(self) -> None:
        for client in self.clients:
            await client.close()
