"""Detects requests that the service under test keeps retrying after a permanent error from etcd."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.checkers.guarantees import seconds

ATTEMPTS: Final = 3
_REVISION: Final = "has asked for revision {subject} {times}. It is compacted, and will not come back."
_LEASE: Final = "has used the lease {subject:x} {times}. It has ended, and will not come back."
_TOKEN: Final = "has shown the same token {times}. It is invalid: only a new login helps."  # noqa: S105


@dataclass(slots=True)
class _Loop:
    words: str
    subject: int
    first_ns: int
    last_ns: int = 0
    attempts: int = 0


class RetryLoops:
    def __init__(self) -> None:
        self._loops: dict[tuple[str, str], _Loop] = {}  # the latest of each copy and cause

    def take(self, line: Mapping[str, Any], now: int) -> None:
        """Counts the application's history line as a failed attempt if it shows a compacted revision, an
        ended lease or an invalid auth token.
        """
        copy, response = line["process"], line.get("response")
        message = (line.get("error") or line.get("ended") or {}).get("message")
        if line["rpc"] == "Lease/LeaseKeepAlive" and response and not response.get("TTL"):
            self._failed(copy, _LEASE, response.get("ID", 0), now)
        elif message == errors.LEASE_NOT_FOUND.message and line["rpc"] != "Lease/LeaseRevoke":
            self._failed(copy, _LEASE, next(_values(line.get("request"), "lease"), 0), now)
        elif message == errors.COMPACTED.message and line["rpc"] != "KV/Compact":
            self.compacted(copy, next(_values(line.get("request"), "revision"), 0), now)
        elif message == errors.INVALID_AUTH_TOKEN.message:
            self._failed(copy, _TOKEN, line.get("token", 0), now)

    def compacted(self, copy: str, revision: int, now: int) -> None:
        self._failed(copy, _REVISION, revision, now)

    def _failed(self, copy: str, words: str, subject: int, now: int) -> None:
        loop = self._loops.get((copy, words))
        if loop is None or loop.subject != subject:
            loop = self._loops[copy, words] = _Loop(words, subject, now)
        loop.last_ns, loop.attempts = now, loop.attempts + 1

    def of(self, copy: str, since_ns: int, lasting_ns: int = 0) -> str:
        """Describes the futile retry loops of the process `copy` that continued after `since_ns` and have
        lasted at least `lasting_ns`. Returns "" if there are none.
        """
        return " ".join(
            f"{copy} {loop.words}".format(
                subject=loop.subject, times=f"{loop.attempts:,} times since {seconds(loop.first_ns)}"
            )
            for (name, _), loop in self._loops.items()
            if name == copy and loop.attempts >= ATTEMPTS and loop.last_ns >= since_ns
            if loop.last_ns - loop.first_ns >= lasting_ns
        )


def _values(message: object, name: str) -> Iterator[int]:
    """Yields the value of every field called `name` in the message, at any depth."""
    if isinstance(message, list):
        for item in message:
            yield from _values(item, name)
    elif isinstance(message, Mapping):
        for field, value in message.items():
            yield from [value] if field == name else _values(value, name)
