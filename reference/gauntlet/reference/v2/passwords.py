"""Limits the v2 API's use of the threads that run bcrypt.

Every v2 request may carry a password, and v3's logins need the same threads. So v2 submits one job at a time.
At most MAX_WAITING requests wait for their turn, and one whose client has left costs nothing.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from functools import partial

from gauntlet.api.errors import RpcError
from gauntlet.reference.server.upkeep import answer_of
from gauntlet.reference.services.auth import Passwords
from gauntlet.reference.v2.errors import HttpError

MAX_WAITING = 128
_REMEMBERED = 1000  # passwords that were right: bcrypt takes 50 ms


class PasswordQueue:
    """Runs v2's bcrypt jobs one at a time, and caches correct passwords. Raises HttpError 503 when it is
    full.
    """

    def __init__(self, passwords: Passwords) -> None:
        self._passwords = passwords
        self._turn = asyncio.Lock()
        self._waiting = 0
        self._right: set[bytes] = set()

    async def hash(self, password: str) -> bytes | RpcError:
        await self._take_turn()
        return await self._run(partial(self._passwords.hash, password))

    async def matches(self, password: str, hashed: bytes) -> bool:
        pair = hashed + hashlib.sha256(hashed + password.encode()).digest()
        if pair in self._right:
            return True
        await self._take_turn()
        if pair in self._right:  # as a request ahead of this one has found
            self._turn.release()
            return True
        if not await self._run(partial(self._passwords.compare, password, hashed)):
            return False
        if len(self._right) >= _REMEMBERED:
            self._right.clear()
        self._right.add(pair)
        return True

    async def _take_turn(self) -> None:
        if self._waiting >= MAX_WAITING:
            raise HttpError(503, "too many passwords wait to be checked")
        self._waiting += 1
        try:
            await self._turn.acquire()
        finally:
            self._waiting -= 1

    async def _run[T](self, job: Callable[[Callable[[T], None]], object]) -> T:
        """Runs a bcrypt job and returns its result.

        The queue's lock is released only when the job ends, even if the request is cancelled earlier.
        """
        running = asyncio.create_task(answer_of(job))
        answer = asyncio.shield(running)
        running.add_done_callback(lambda _: self._turn.release())
        return await answer
