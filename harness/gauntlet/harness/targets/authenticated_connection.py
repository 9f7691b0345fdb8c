"""A connection for the harness's own, unrecorded calls, which logs in whenever the member wants a new token.

Tokens expire, a change of permissions can end them, and a member that has restarted knows no earlier one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from gauntlet.api.errors import PERMISSION_DENIED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import OLD_TOKEN, PATHS
from gauntlet.workloads.logins import LOGIN_SECONDS, NO_TOKEN, Login, Token
from google.protobuf.message import Message

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient


class User(Protocol):
    """The interface of an object that logs in to a member and stores the auth token on a connection.

    During a run this is a recording client, because the checks have to see every login.
    """

    needs_token: bool

    def refused(self, why: str) -> None:
        """Sets `needs_token` if `why`, the error message of a failed call, blames the auth token."""

    async def keep_logged_in(self) -> None:
        """Logs in unless the token is believed to be valid. Raises RpcError."""


class UnrecordedUser:
    """Logs a connection in to etcd and keeps its auth token, outside a run, where logins need not be
    recorded.

    `name` is the cluster's user, whose password the connection fills in. With an empty name, it never logs
    in.
    """

    def __init__(self, connection: EtcdClient, name: str) -> None:
        self.needs_token = False
        self.connection, self._name = connection, name
        self._login = Login()
        self._token = NO_TOKEN

    def refused(self, why: str) -> None:
        is_anonymous = why == PERMISSION_DENIED.message and self._token is NO_TOKEN
        self.needs_token = bool(self._name) and (why in OLD_TOKEN or is_anonymous)
        if self.needs_token:
            self.forget_token()

    def forget_token(self) -> None:
        """Makes the next `keep_logged_in` log in again."""
        self._login.forget(self._token)

    async def keep_logged_in(self) -> None:
        if self._name:
            self._token = await self._login.token(self._authenticate)

    async def _authenticate(self) -> Token:
        self.connection.token, self._token = None, NO_TOKEN  # some releases refuse a login with an old token
        response = await self.connection.authenticate(self._name, "", timeout=LOGIN_SECONDS)
        return Token(response.token)

    async def aclose(self) -> None:
        """Cancels a login that is under way, and closes the connection."""
        await self._login.close()
        await self.connection.close()


@dataclass(frozen=True, slots=True)
class UserConnection:
    """Makes unrecorded calls to one member as a user, and repeats a call once if it has lacked a token."""

    connection: EtcdClient
    user: User

    async def status(self, *, timeout: float | None = None) -> Any:
        return await self.call("Maintenance/Status", pb.StatusRequest(), timeout)

    async def call(self, rpc: str, request: Message, seconds: float | None) -> Any:
        """Sends a request, logging in and retrying if it lacks a token, and returns the response.

        Raises RpcError on failure. `seconds` is the timeout of each attempt, and of the wait for a login.
        """
        return await self.with_login(
            lambda: self.connection.call(PATHS[rpc], request, timeout=seconds), seconds
        )

    async def with_login(
        self, attempt: Callable[[], Awaitable[Any]], login_seconds: float | None = None
    ) -> Any:
        """Returns the result of `attempt`, a call on `connection`. If that lacks a token, logs in and repeats
        it.

        A login that takes longer than `login_seconds` goes on in the background.
        """
        token = self.connection.token
        try:
            return await attempt()
        except RpcError as error:
            if token == self.connection.token:  # else another call has already dealt with it
                self.user.refused(error.message)
                if not self.user.needs_token:
                    raise
        with suppress(TimeoutError):
            async with asyncio.timeout(login_seconds):
                await self.user.keep_logged_in()
        return await attempt()

    async def refresh_token(self, key: bytes, attempts: int) -> None:
        """Leaves a valid token on `connection`, for callers that cannot log in. Raises RpcError if a login
        fails.

        It tries the token with a read of `key`, which costs a member far less than a login.
        """
        for _ in range(attempts):
            await self.user.keep_logged_in()
            try:
                await self.connection.get(key, serializable=True)
                return
            except RpcError as error:
                self.user.refused(error.message)
