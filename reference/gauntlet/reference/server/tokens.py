"""Parses --auth-token, which is `simple` or `jwt,sign-method=...,pub-key=...,priv-key=...,ttl=...`."""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.reference.auth.tokens import NoTokens, SimpleTokens, TokenProvider
from gauntlet.reference.server.flags import UsageError


def make_tokens(option: str, simple_ttl: float, wall: Callable[[], float]) -> TokenProvider:
    """Returns the token provider that the value of --auth-token selects. Raises UsageError if it is invalid.

    `simple_ttl` is in seconds, and `wall` returns the seconds since 1970.
    """
    kind, *pairs = option.split(",")
    options: dict[str, str] = {}
    for pair in pairs:
        name, *values = pair.split("=")
        if len(values) != 1 or name in options:
            raise UsageError(f"--auth-token: {pair!r} is not of the form name=value, or comes twice")
        options[name] = values[0]
    if not kind:
        return NoTokens()
    if kind == "simple":
        return SimpleTokens(simple_ttl)
    if kind == "jwt":
        from gauntlet.reference.server.signed_tokens import signed_tokens

        return signed_tokens(options, wall)
    raise UsageError(f"--auth-token: {kind!r} is neither simple nor jwt")
