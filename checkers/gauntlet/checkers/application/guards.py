"""Matches keys against a `--lock NAME=PREFIX` declaration, to find which lock protects a key.

If NAME and PREFIX have equally many `*`, corresponding stars match the same text without a slash:
`/locks/*=/shards/*/` declares one lock for each shard. Any other `*` is an ordinary character.
"""

from __future__ import annotations

import re


class Guard:
    def __init__(self, name: bytes, prefix: bytes) -> None:
        self.name, self.prefix = name, prefix
        self.stars = name.count(b"*") if name.count(b"*") == prefix.count(b"*") else 0
        self._guarded = re.compile(self._pattern(prefix))
        self._claim = re.compile(b"(?P<name>%b)(/+[^/]*)?" % self._pattern(name.rstrip(b"/")))

    def _pattern(self, text: bytes) -> bytes:
        return b"([^/]+)".join(map(re.escape, text.split(b"*"))) if self.stars else re.escape(text)

    def _named(self, texts: tuple[bytes, ...]) -> bytes:
        rest = iter(texts)
        return re.sub(rb"\*", lambda _: next(rest), self.name) if self.stars else self.name

    def lock_of(self, key: bytes) -> bytes | None:
        """Returns the name of the lock that a writer of `key` must hold, or None if the key is not
        guarded.
        """
        found = self._guarded.match(key)
        return found and self._named(found.groups())

    def prefix_of(self, key: bytes) -> bytes:
        """Returns the guarded prefix that `key` falls under, with `*` filled in, or else the declared
        prefix.
        """
        found = self._guarded.match(key)
        return found[0] if found else self.prefix

    def claimed_by(self, key: bytes) -> bytes | None:
        """Returns the name of the lock for which `key`, if leased, would be a contender's key, or None."""
        found = self._claim.fullmatch(key)
        return found and self._named(found.groups()[1:-1])
