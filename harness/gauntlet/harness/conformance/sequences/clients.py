"""The clients that send the requests of a generated conformance test (sequence): one per member and user."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Any, Final

from gauntlet.api.errors import ROLE_ALREADY_EXIST, USER_ALREADY_EXIST, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.conformance.sequences.steps import Transport
from gauntlet.harness.engine.clients.pool import CONNECT_SECONDS
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.settings.version_has_behavior import is_since
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import OLD_TOKEN, PATHS, Client, Stream

_DUPLEX: Final = ("Watch/Watch", "Lease/LeaseKeepAlive")
_TOKENS_ON_WEBSOCKETS: Final = ("3.5.32", "3.6.13")  # earlier releases refuse all of them
_SCAN_SECONDS: Final = 60.0  # for a response that comes in pieces


class Callers:
    """The clients that send a sequence's requests, one for each member and user.

    A user keeps a token until a member refuses it, so a request also tests tokens that should have been
    invalidated.
    """

    def __init__(self, live: LiveRun, transport: Transport | None) -> None:
        self._live, self._transport = live, transport
        self._clients: dict[tuple[str, str, bool], Client] = {}  # by member, user, and use of the gateway
        self._streams: dict[Client, tuple[Stream, asyncio.Task[None]]] = {}  # of watches, with their readers
        self._passwords: dict[str, str] = {}
        self._auth_is_on = False

    def _is_json(self, rpc: str, member: str) -> bool:
        """Returns whether this RPC is sent to `member` through the JSON gateway instead of gRPC.

        A bidirectional stream goes over a WebSocket. A stream with a single request stays with gRPC: the
        gateway may wait for the end of the request's body, which a WebSocket cannot signal.
        """
        if self._transport is not Transport.JSON:
            return False
        if rpc in _DUPLEX:
            return is_since(self._live.run.target.members[member].version, _TOKENS_ON_WEBSOCKETS)
        return services[PATHS[rpc]].unary

    async def connect(self, member: str, rpc: str) -> Client:
        """Returns a new client of `member` whose transport suits `rpc`.

        The client acts as the user root while authentication is on.
        """
        return await self._connect(member, self._is_json(rpc, member))

    async def _connect(self, member: str, by_gateway: bool) -> Client:
        if by_gateway and self._live.run.target.gateway is not None:
            self._live.load.adopt(client := self._live.clients.by_gateway(member))
            return client
        if self._transport is Transport.WIRE:
            [client] = self._live.clients.lanes(member, 1)
            self._live.load.adopt(client)
        else:
            client = self._live.connect(member)
        await self._live.clients.wait_for_connection(client, CONNECT_SECONDS)
        return client

    async def _client(self, member: str, user: str, by_gateway: bool) -> Client:
        by_gateway = by_gateway and self._live.run.target.gateway is not None
        identity = member, user, by_gateway
        if identity not in self._clients:
            client = await self._connect(member, by_gateway)
            if user != ROOT:
                client.logout()
            self._clients[identity] = client
        return self._clients[identity]

    async def call(
        self, rpc: str, request: Any, member: str, user: str = ROOT, by_gateway: bool = False
    ) -> Any:
        """Sends a request as `user`. Returns the response, a list if it is streamed, or None for a watch
        request.
        """
        client = await self._client(member, user, by_gateway or self._is_json(rpc, member))
        await self._log_in(client, user)
        try:
            response = await self._send(client, rpc, request)
        except RpcError as error:
            if error.message not in OLD_TOKEN or not client.user:
                raise
            if user == ROOT:  # The token that its clients share may have ended too.
                await client.log_in_again()
            else:
                await self._log_in(client, user)
            response = await self._send(client, rpc, request)
        if rpc in ("Auth/UserAdd", "Auth/UserChangePassword"):
            self._passwords[request.name] = request.password
        return response

    async def call_apart(self, rpc: str, request: Any, member: str) -> None:
        """Sends a request as root through a temporary client, so that other calls can go on meanwhile."""
        client = await self.connect(member, rpc)
        try:
            await self._send(client, rpc, request)
        finally:
            await self._live.clients.release([client])

    async def _log_in(self, client: Client, user: str) -> None:
        """Logs `client` in as `user` if authentication is on and it needs a token.

        Root's clients log in by themselves. A user who cannot log in goes on without a token.
        """
        if user != ROOT and self._auth_is_on and (client.needs_token or client.user != user):
            await self._close_stream(client)  # which keeps the token that it was opened with
            with suppress(RpcError):
                await client.try_login(user, self._passwords.get(user, ""))

    async def _send(self, client: Client, rpc: str, request: Any) -> Any:
        if rpc == "Watch/Watch":
            return await self._send_on_stream(client, request)
        if rpc == "Lease/LeaseKeepAlive":
            try:
                return pb.LeaseKeepAliveResponse(TTL=await client.renew(request.ID))
            finally:
                await client.close()  # a stream keeps the token that it was opened with
        if services[PATHS[rpc]].unary:
            return await client.call(rpc, request)
        return await client.collect(rpc, request, timeout=_SCAN_SECONDS)

    async def _send_on_stream(self, client: Client, request: pb.WatchRequest) -> None:
        if client in self._streams and self._streams[client][1].done():
            await self._close_stream(client)
        if client not in self._streams:
            stream = await client.open("Watch/Watch")
            self._streams[client] = stream, asyncio.create_task(_read(stream), name="watch of a sequence")
        await self._streams[client][0].send(request)

    async def _close_stream(self, client: Client) -> None:
        if client in self._streams:
            stream, reader = self._streams.pop(client)
            await ended(reader)
            await stream.close()

    async def switch_auth(self, on: bool, member: str) -> None:
        if on == self._auth_is_on:
            return
        if on:
            await self._make_root(member)
            await self.call("Auth/AuthEnable", pb.AuthEnableRequest(), member)
        else:
            await self.call("Auth/AuthDisable", pb.AuthDisableRequest(), member)
        self._auth_is_on = on
        self._live.clients.as_root(on)
        for (_, user, _), client in self._clients.items():
            if user != ROOT:
                client.logout()

    async def _make_root(self, member: str) -> None:
        """Creates the user root with the role root, unless they exist.

        They may remain from an earlier round, unless the fault `switch-auth` has deleted them since.
        """
        for rpc, request in (
            ("Auth/UserAdd", pb.AuthUserAddRequest(name=ROOT, password=ROOT)),
            ("Auth/RoleAdd", pb.AuthRoleAddRequest(name=ROOT)),
            ("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=ROOT, role=ROOT)),
        ):
            try:
                await self.call(rpc, request, member)
            except RpcError as error:
                if error not in (USER_ALREADY_EXIST, ROLE_ALREADY_EXIST):
                    raise

    async def reconnect(self, members: Collection[str]) -> None:
        """Waits until the clients of restarted members have connections again. They keep their tokens."""
        for identity, old in list(self._clients.items()):
            if old.member in members:
                await self._close_stream(old)
                del self._clients[identity]
                (await self._client(*identity)).use_token_of(old)
                await self._live.clients.release([old])

    async def close(self) -> None:
        for client in list(self._streams):
            await self._close_stream(client)


async def _read(stream: Stream) -> None:
    """Receives until the stream ends, which puts its responses into the history."""
    with suppress(RpcError):
        while await stream.receive() is not None:
            pass
