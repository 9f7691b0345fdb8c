"""The run's clock, its pace, and the file that its history goes to."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from gauntlet.harness.records.rundir import LineWriter


class RunClock:
    """Nanoseconds since the run began; the one clock of a run's files. `now` tells the time in seconds."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._start = now()

    def ns(self) -> int:
        return round((self._now() - self._start) * 1e9)

    def seconds(self) -> float:
        return self.ns() / 1e9


class Pace:
    """Lets steps through at no more than a steady rate, shared by all clients; a late one is not made up
    for."""

    def __init__(self, per_second: float) -> None:
        self._interval = 1.0 / per_second
        self._next = 0.0

    async def wait(self) -> None:
        loop = asyncio.get_running_loop()
        now = loop.time()
        turn = max(self._next, now)
        self._next = turn + self._interval
        if turn > now:
            await asyncio.sleep(turn - now)


@dataclass(slots=True)
class Counts:
    """What the progress display shows."""

    outcomes: Counter[str] = field(default_factory=Counter)

    @property
    def total(self) -> int:
        return sum(self.outcomes.values())


class Recorder:
    """Writes the lines of the history (`gauntlet.checkers.history`) as clients give them."""

    def __init__(
        self, writer: LineWriter, clock: RunClock, *, relayed: bool = False, digests: bool = False
    ) -> None:
        """relayed: with an application. Then no line has a password or a token, and a long value is stored
        once or, with `digests`, not at all."""
        from gauntlet.checkers import long_values  # after the run has shown itself
        from porcupine.jsonl import HISTORY_FORMAT, VERSION_FIELD

        self.counts = Counts()
        self.listener: Callable[[Mapping[str, Any]], None] = lambda _line: None
        self._writer = writer
        self._clock = clock
        self._numbers = itertools.count()
        self._packer = long_values.Packer(digests) if relayed else None
        self._secrets: dict[str, str] = {}
        self._first = {VERSION_FIELD: long_values.FORMAT if relayed else HISTORY_FORMAT}
        if digests:
            self._first["digests"] = True

    def now(self) -> int:
        return self._clock.ns()

    def number(self) -> int:
        return next(self._numbers)

    def write(self, line: Mapping[str, Any]) -> None:
        if self._first:
            line, self._first = {**line, **self._first}, {}
        if self._packer is None or "rpc" not in line:
            self._writer.write(line)
        elif line["rpc"].startswith("Auth/"):
            parts = (part for part in ("request", "response") if part in line)
            self._writer.write({**line, **{part: self._redacted(line[part]) for part in parts}})
        else:
            self._writer.write(self._packer.pack(line))
        if "client" in line:
            self.listener(line)
        if "outcome" in line and "rpc" in line:
            self.counts.outcomes[line["outcome"]] += 1

    def _redacted(self, message: Mapping[str, Any]) -> dict[str, Any]:
        """Equal secrets get the same number, which is all that the check `auth` needs of them."""
        from gauntlet.checkers.auth import BCRYPT_READS

        redacted = dict(message)
        for name in ("password", "hashedPassword", "token"):
            if name in message:
                secret = message[name][: BCRYPT_READS if name == "password" else None]
                redacted[name] = self._secrets.setdefault(secret, f"redacted {len(self._secrets) + 1}")
        return redacted
