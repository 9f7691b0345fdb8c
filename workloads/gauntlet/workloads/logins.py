"""Auth tokens that clients share, since a login costs a member 50 ms of CPU or more, even if it is abandoned.

Rules:
1. A user has one token at each member, and one login there at a time. All clients that need the token wait
   for that login.
2. A login continues even if the waiting clients give up, and its timeout is LOGIN_SECONDS regardless of
   theirs.
3. The next login is delayed by as long as the last one took, with exponential backoff after failures.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from gauntlet.api.errors import AUTH_NOT_ENABLED, Code, RpcError

LOGIN_SECONDS: Final = 20.0
FIRST_PAUSE: Final = 0.05  # seconds; doubled with each failure
LONGEST_PAUSE: Final = 5.0
LONGEST_PAUSE_UNSERVED: Final = 0.5  # after a failure that checked no password


@dataclass(frozen=True, slots=True, eq=False)
class Token:
    """An auth token. The history records its `number` in place of the secret `value`."""

    value: str | None = field(repr=False)
    number: int = 0


NO_TOKEN: Final = Token(None)
Authenticate = Callable[[], Awaitable[Token]]


class Login:
    """The shared auth token of one user at one member, and the login attempt that obtains it."""

    def __init__(self) -> None:
        self._token: Token | None = None
        self._attempt: asyncio.Task[Token] | None = None
        self._backoff = 0.0
        self._not_before = 0.0

    async def token(self, authenticate: Authenticate) -> Token:
        """Returns the current token, or logs in for a new one. Returns NO_TOKEN while authentication is off.

        Raises RpcError if the login fails.
        """
        try:
            return self._token or await self.new_token(authenticate)
        except RpcError as error:
            if error != AUTH_NOT_ENABLED:
                raise
            return NO_TOKEN

    async def new_token(self, authenticate: Authenticate) -> Token:
        """Logs in, or joins a login in progress, and returns the new token.

        Raises RpcError if the login fails.
        """
        if self._attempt is None or self._attempt.done():
            self._attempt = asyncio.create_task(self._log_in(authenticate), name="login")
            self._attempt.add_done_callback(lambda task: task.cancelled() or task.exception())
        return await asyncio.shield(self._attempt)

    def forget(self, refused: Token | None = None) -> None:
        """Discards the cached token.

        If `refused` is given, does so only if that is still the cached token.
        """
        if refused in (None, self._token):
            self._token = None

    async def wait(self) -> None:
        """Waits until the login in progress, if any, has succeeded or failed."""
        if self._attempt is not None and not self._attempt.done():
            await asyncio.wait([self._attempt])

    async def close(self) -> None:
        """Cancels a login that is under way."""
        if self._attempt is not None and self._attempt.cancel():
            await asyncio.wait([self._attempt])

    async def _log_in(self, authenticate: Authenticate) -> Token:
        now, longest = asyncio.get_running_loop().time, LONGEST_PAUSE
        await asyncio.sleep(max(0.0, self._not_before - now()))
        began = now()
        try:
            self._token, self._backoff = await authenticate(), 0.0
            return self._token
        except RpcError as error:
            self._token = NO_TOKEN if error == AUTH_NOT_ENABLED else None
            if error == AUTH_NOT_ENABLED or error.code is Code.UNAVAILABLE:
                longest = LONGEST_PAUSE_UNSERVED
            self._backoff = min(longest, 2 * self._backoff or FIRST_PAUSE)
            raise
        finally:
            self._not_before = now() + min(longest, max(now() - began, self._backoff))


class Logins(defaultdict[tuple[str, str, str], Login]):
    """Maps (user, password, member) to the `Login` that holds the shared token, and creates it on first
    use.
    """

    def __init__(self) -> None:
        super().__init__(Login)
