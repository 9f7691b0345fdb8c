"""JSON Web Tokens: auth tokens that any member can verify, whichever member issued them.

Rules (etcd 3.7): a token carries the user, the auth revision at which it was issued, and its expiry time.
Only the configured signing method is accepted. A token cannot be revoked before it expires, except by raising
the auth revision. With only a public key, a member verifies tokens but issues none.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeGuard

import jwt
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.reference.auth.tokens import AuthInfo

DEFAULT_TTL = 300.0
LARGEST_REVISION = (1 << 63) - 1
VERIFY_ONLY = RpcError(
    errors.Code.UNKNOWN, "auth: token signing attempted with verify-only key", definite=True
)
INVALID_KEY = RpcError(errors.Code.UNKNOWN, "key is invalid", definite=True)

# Times are checked here against the clock we are given; the rest etcd does not look at.
_OPTIONS: Any = {f"verify_{claim}": False for claim in ("exp", "nbf", "iat", "aud", "iss", "sub", "jti")}


class SignedTokens:
    """The token provider that issues and verifies JSON Web Tokens.

    `wall` returns seconds since 1970. If `signing_key` is None, tokens are only verified.
    """

    prefixed = False

    def __init__(
        self, method: str, verify_key: Any, signing_key: Any | None, ttl: float, wall: Callable[[], float]
    ) -> None:
        self._method = method
        self._verify_key = _key_for(method, verify_key)
        self._can_sign = signing_key is not None
        self._signing_key = _key_for(method, signing_key) if self._can_sign else None
        self._ttl = ttl
        self._wall = wall

    def enable(self) -> None:
        return

    def disable(self) -> None:
        return

    def assign(self, username: str, revision: int, prefix: str, index: int, now: float) -> str:
        if not self._can_sign:
            raise VERIFY_ONLY.fresh()
        if self._signing_key is None:
            raise INVALID_KEY.fresh()
        claims = {"username": username, "revision": revision, "exp": int(self._wall() + self._ttl)}
        return jwt.encode(claims, self._signing_key, self._method)

    def needs_index(self, token: str) -> int | None:
        return 0

    def info(self, token: str, revision: int, now: float) -> AuthInfo | None:
        if self._verify_key is None:
            return None
        try:
            claims = jwt.decode(token, self._verify_key, algorithms=[self._method], options=_OPTIONS)
        except jwt.InvalidTokenError:
            return None
        wall = self._wall()
        end, start = claims.get("exp"), claims.get("nbf")
        if end is not None and not (_number(end) and wall < end):
            return None
        if start is not None and not (_number(start) and wall >= start):
            return None
        username, at = claims.get("username"), claims.get("revision")
        if not isinstance(username, str) or not _number(at) or not 0 <= at <= LARGEST_REVISION:
            return None
        return AuthInfo(username, int(at))

    def invalidate_user(self, username: str) -> None:
        return


def _key_for(method: str, key: Any) -> Any:
    """Returns the key as PyJWT takes it, or None if it does not fit the method, such as one on another curve.

    etcd starts with such a key, and fails when it signs. It also takes any bytes as an HMAC secret, which
    PyJWT before 2.16 does not do with a PEM file.
    """
    try:
        if not hasattr(jwt, "Key"):  # PyJWT before 2.16; later releases deprecate raw keys
            return jwt.get_algorithm_by_name(method).prepare_key(key)
        if method.startswith("HS"):
            return jwt.Key.from_secret(key, method)
        return jwt.Key.load(key, method)
    except jwt.InvalidKeyError:
        return None


def _number(value: object) -> TypeGuard[int | float]:
    """Returns whether `value` is a valid JSON number: not a bool, nor NaN or an infinity, which Python
    parses.
    """
    return isinstance(value, int | float) and not isinstance(value, bool) and value - value == 0
