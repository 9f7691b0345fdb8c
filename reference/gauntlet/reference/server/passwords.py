"""Runs bcrypt off the event loop: hashing takes 50 ms or more, and releases the GIL meanwhile.

Rules (Go's bcrypt, which wrote what is in etcd's databases): a password to be hashed has at most 72 bytes; of
one to be compared only the first 72 count. A cost out of range is replaced by the default.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from functools import partial
from random import Random
from typing import cast

from gauntlet.api.errors import CANCELED, Code, RpcError
from gauntlet.api.wire.types import Context
from gauntlet.reference.auth.tokens import LETTERS, PREFIX_LENGTH
from gauntlet.reference.server.host import Worker
from gauntlet.reference.services.auth import Compared, Hashed

MIN_COST, MAX_COST, DEFAULT_COST = 4, 31, 10
MAX_PASSWORD = 72  # bytes
WORKERS = 2
TOO_LONG = RpcError(Code.UNKNOWN, "bcrypt: password length exceeds 72 bytes", definite=True)

# bcrypt writes base64 with an alphabet of its own, and without padding.
_ALPHABET = bytes.maketrans(
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789",
)
_SALT_BYTES, _SALT_LETTERS = 16, 22


def effective_cost(cost: int) -> int:
    return cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST


class BcryptPasswords:
    """Hashes and compares passwords with bcrypt on worker threads. Implements `services.auth.Passwords`."""

    def __init__(self, cost: int, random: Random, make_worker: Callable[[], Worker]) -> None:
        self._cost = effective_cost(cost)
        self._random = random
        self._make_worker = make_worker
        self._workers: list[Worker] = []
        self._closed = False

    def hash(self, password: str, then: Hashed, call: Context | None = None) -> None:
        secret = password.encode()
        if len(secret) > MAX_PASSWORD:
            then(TOO_LONG)
            return
        salt = new_salt(self._cost, self._random.randbytes(_SALT_BYTES))
        self._run(partial(hash_of, secret, salt), then, call, cast("bytes | RpcError", CANCELED))

    def compare(self, password: str, hashed: bytes, then: Compared, call: Context | None = None) -> None:
        secret = password.encode()[:MAX_PASSWORD]
        self._run(partial(matches, secret, hashed), then, call, False)

    def token_prefix(self) -> str:
        return "".join(self._random.choices(LETTERS, k=PREFIX_LENGTH))

    async def close(self) -> None:
        """Waits for the hashes that are being computed. Queued requests are dropped."""
        self._closed = True
        for worker in self._workers:
            await worker.close()

    def _run[T](
        self, work: Callable[[], T], then: Callable[[T], None], call: Context | None, skipped: T
    ) -> None:
        results: list[T] = []

        def run() -> None:
            if not self._closed:
                results.append(skipped if call is not None and call.cancelled else work())

        def done() -> None:
            if not self._closed:
                then(results[0])

        if self._closed:
            return
        if not self._workers:  # most members never see a password
            self._workers = [self._make_worker() for _ in range(WORKERS)]
        self._workers.append(self._workers.pop(0))
        self._workers[-1].submit(run, done)


def new_salt(cost: int, random: bytes) -> bytes:
    """Returns a bcrypt salt as `bcrypt.gensalt` does, but from the given random bytes."""
    return b"$2a$%02d$" % cost + base64.b64encode(random).translate(_ALPHABET)[:_SALT_LETTERS]


def hash_of(secret: bytes, salt: bytes) -> bytes:
    import bcrypt

    return bcrypt.hashpw(secret, salt)


def matches(secret: bytes, stored: bytes) -> bool:
    import bcrypt

    try:
        return bcrypt.checkpw(secret, stored)
    except ValueError:
        # Not a hash: a user whose password was changed to nothing.
        return False
