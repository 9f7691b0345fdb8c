"""Auth tokens, which a client sends with its requests after it has authenticated.

Simple tokens, rules (etcd 3.7):
- A token is a random prefix, a dot, and the index of the log entry before the Authenticate entry. It is
  created when the Authenticate entry is applied, so every member knows it; a member that has not applied that
  far waits before it validates the token. (Upstream waits only for the entry before, and may reject a token
  that is about to be created.)
- A token expires some time after its last use on this member (`--auth-token-ttl`); the clocks of the members
  are not compared.
- Deleting a user or changing the password invalidates the user's tokens; disabling authentication invalidates
  all tokens.
- Tokens are not stored: a member that restarts knows none of the earlier ones.
"""

from __future__ import annotations

import re
from typing import NamedTuple, Protocol

from gauntlet.api import errors

DEFAULT_TTL = 300.0
LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
PREFIX_LENGTH = 16
_SIMPLE = re.compile(r"[^.]*\.([0-9]+)")
_MAX_INDEX = (1 << 64) - 1


class AuthInfo(NamedTuple):
    """A caller: the user and the revision of the auth store its credentials are good for."""

    username: str
    revision: int


NOBODY = AuthInfo("", 0)


class TokenProvider(Protocol):
    """Issues and validates auth tokens. `now` is the member's monotonic clock in seconds."""

    prefixed: bool  # whether `assign` wants a random prefix of PREFIX_LENGTH letters

    def enable(self) -> None: ...

    def disable(self) -> None: ...

    def assign(self, username: str, revision: int, prefix: str, index: int, now: float) -> str:
        """Returns a new auth token for the user. Raises RpcError if this member cannot issue tokens.

        `revision` is the auth store's. A simple token is the random `prefix`, a dot, and the Raft log
        `index`.
        """

    def needs_index(self, token: str) -> int | None:
        """Returns the log index that must be applied before the token can be validated; None if malformed."""

    def info(self, token: str, revision: int, now: float) -> AuthInfo | None:
        """Returns the user that the token identifies, or None if the token is not valid.

        `revision` is the current revision of the auth store.
        """

    def invalidate_user(self, username: str) -> None: ...


class SimpleTokens:
    """The provider of etcd's simple tokens, which are held in memory and expire `ttl` seconds after last use.

    Tokens are kept in order of last use, oldest first. All have the same TTL, so this is their expiry order.
    """

    prefixed = True

    def __init__(self, ttl: float = DEFAULT_TTL) -> None:
        self._ttl = ttl if ttl > 0 else DEFAULT_TTL
        self._enabled = False
        self._tokens: dict[str, tuple[str, float]] = {}

    def __len__(self) -> int:
        return len(self._tokens)

    def enable(self) -> None:
        self._enabled = True

    def disable(self) -> None:
        self._enabled = False
        self._tokens.clear()

    def assign(self, username: str, revision: int, prefix: str, index: int, now: float) -> str:
        token = f"{prefix}.{index}"
        self._sweep(now)
        if self._enabled:
            self._tokens[token] = (username, now + self._ttl)
        return token

    def needs_index(self, token: str) -> int | None:
        match = _SIMPLE.fullmatch(token)
        if match is None:
            return None
        index = int(match[1]) if len(match[1]) <= 20 else _MAX_INDEX + 1
        return index + 1 if index <= _MAX_INDEX else None

    def info(self, token: str, revision: int, now: float) -> AuthInfo | None:
        self._sweep(now)
        found = self._tokens.pop(token, None)
        if found is None:
            return None
        self._tokens[token] = (found[0], now + self._ttl)
        return AuthInfo(found[0], revision)

    def invalidate_user(self, username: str) -> None:
        self._tokens = {token: entry for token, entry in self._tokens.items() if entry[0] != username}

    def _sweep(self, now: float) -> None:
        while self._tokens:
            token = next(iter(self._tokens))
            if self._tokens[token][1] >= now:
                return
            del self._tokens[token]


class NoTokens(SimpleTokens):
    """The token provider for an empty --auth-token. It issues no tokens, so every password login fails."""

    def assign(self, username: str, revision: int, prefix: str, index: int, now: float) -> str:
        raise errors.AUTH_FAILED.fresh()
