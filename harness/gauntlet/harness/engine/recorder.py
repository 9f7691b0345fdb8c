"""The run's clock, its rate limiter, and the recorder that writes its history file."""

from __future__ import annotations

import asyncio
import itertools
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import msgspec
from gauntlet.harness.records.json_lines import LineWriter, encode
from gauntlet.harness.records.rundir import CARRIED
from gauntlet.harness.text.redaction import remember_token

CHECKPOINT_SECONDS: Final = 1.0
VERY_LONG: Final = 512  # bytes of a value
SHORTEST_HASH: Final = 16  # characters; less is a malformed request, which a reproducer has to send as it was
_VERY_LONG_VALUE: Final = re.compile(rb'"value":(?:\{"base64":)?"(?:[^"\\]|\\.){%d}' % VERY_LONG)
_fast = msgspec.json.Encoder().encode


def _encoded(line: Mapping[str, Any]) -> bytes:
    """Returns a history line as JSON, using the faster msgspec if the result is ASCII.

    Unlike `encode`, msgspec does not escape characters that some readers take for a line end.
    """
    try:
        encoded = _fast(line)
    except UnicodeEncodeError:
        return encode(line).encode()
    return encoded if encoded.isascii() else encode(line).encode()


class RunClock:
    """The clock of all of a run's files, which counts from the run's start. `now` returns a time in
    seconds.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._start = now()

    def ns(self) -> int:
        return round((self._now() - self._start) * 1e9)

    def seconds(self) -> float:
        return self.ns() / 1e9


class Pace:
    """A rate limiter that all clients share. Missed turns are not made up for with a burst."""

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
    """The number of calls by outcome, for the progress display."""

    outcomes: Counter[str] = field(default_factory=Counter)

    @property
    def total(self) -> int:
        return sum(self.outcomes.values())


class Recorder:
    """Writes the lines of the history (`gauntlet.checkers.history`) as clients report them.

    `pending` holds the lines of calls in flight, by ID. The callback `now_and_then` is called between two
    lines, every `CHECKPOINT_SECONDS` of real time. The callbacks in `taps` get each line without its secrets.
    """

    def __init__(
        self, writer: LineWriter, clock: RunClock, *, relayed: bool = False, digests: bool = False
    ) -> None:
        """Creates a recorder that writes a run's history to `writer`. No line contains a password or a token.

        `relayed` means that the run records a user's application through a proxy. A long value is then stored
        only once or, with `digests`, only as its digest. In other runs, only very long values are stored
        once.
        """
        from gauntlet.checkers.decoding import long_values  # after the run has shown itself
        from porcupine.jsonl import HISTORY_FORMAT, VERSION_FIELD

        self.counts = Counts()
        self.listener: Callable[[Mapping[str, Any]], None] = lambda _line: None
        self.pending: dict[int, Mapping[str, Any]] = {}
        self.now_and_then: Callable[[], None] = lambda: None
        self.taps: list[Callable[[Mapping[str, Any]], None]] = []
        self._due = 0.0
        self._latest = -1  # time that `now` has returned
        self._takes_calls = True
        self._clock = clock
        self._numbers = itertools.count()
        self._relayed = relayed
        self._new_packer = partial(long_values.Packer, digests, long_values.LONG if relayed else VERY_LONG)
        self._packed = {VERSION_FIELD: long_values.FORMAT}
        self._snapshot = long_values.SNAPSHOT
        self._secrets: dict[str, str] = {}
        self._head = dict(self._packed) if relayed else {VERSION_FIELD: HISTORY_FORMAT}
        if digests:
            self._head["digests"] = True
        self.begin(writer)

    def begin(self, writer: LineWriter) -> None:
        """Sends all further lines to a new history file, which can be read on its own."""
        self._writer, self._packer, self._first = writer, self._new_packer(), self._head
        self._snapshots: set[int] = set()  # the streams of those that it has from their start

    def now(self) -> int:
        """Returns the current time in nanoseconds, and never the same value twice.

        No simulated time passes between a response and the next call, and the checks would take calls with
        equal times for concurrent ones.
        """
        self._latest = max(self._clock.ns(), self._latest + 1)
        return self._latest

    def present(self) -> int:
        """Returns the current time in nanoseconds, at or after that of every line so far.

        Unlike `now`, it does not affect later timestamps.
        """
        return max(self._clock.ns(), self._latest)

    def number(self) -> int:
        return next(self._numbers)

    def end_calls(self) -> None:
        """Stops recording unary calls, because the store is about to be changed by unrecorded requests."""
        self._takes_calls = False

    def write(self, line: Mapping[str, Any]) -> None:
        if "outcome" in line and not self._takes_calls:
            return
        self._store(line := self._without_secrets(line))
        for tap in self.taps:
            tap(line)
        if "client" in line:
            self.listener(line)
        if "outcome" in line and "rpc" in line:
            self.counts.outcomes[line["outcome"]] += 1
        if time.monotonic() > self._due:
            self.now_and_then()
            self._due = time.monotonic() + CHECKPOINT_SECONDS

    def write_carried(self, lines: Iterable[Mapping[str, Any]]) -> None:
        """Copies history lines from another part (epoch) of a long run, which the checks of this part need.

        They are marked as `carried`, and must already be free of passwords and tokens.
        """
        for line in lines:
            self._store({**line, CARRIED: True})

    def _store(self, line: Mapping[str, Any]) -> None:
        if self._first:
            line, self._first = {**line, **self._first}, {}
        if "rpc" not in line:
            self._writer.write(line)
            return
        if line["rpc"] == self._snapshot:
            if "request" in line:
                self._snapshots.add(line["stream"])
            elif line["stream"] not in self._snapshots:
                return
        if self._relayed:
            self._writer.write(self._packer.pack(line))
            return
        encoded = _encoded(line)
        if line["rpc"] == self._snapshot or (len(encoded) > VERY_LONG and _VERY_LONG_VALUE.search(encoded)):
            encoded = _encoded({**self._packer.pack(line), **self._packed})
        self._writer.write_encoded(encoded)

    @contextmanager
    def collecting(self) -> Iterator[list[Mapping[str, Any]]]:
        """Yields a list that collects the history lines written during the block."""
        lines: list[Mapping[str, Any]] = []
        self.taps.append(lines.append)
        try:
            yield lines
        finally:
            self.taps.pop()

    def in_flight(self) -> list[Mapping[str, Any]]:
        """Returns a history line for each pending call, as if the run were stopped now and the call
        cancelled.
        """
        now = self.present()  # checkpoints come in real time
        ended = {"return_ns": now, "error": {"code": "CANCELLED", "message": "the run was stopped"}}
        return [self._without_secrets({**line, **ended}) for line in self.pending.values()]

    def cut_off(self) -> list[Mapping[str, Any]]:
        """Returns history lines for the calls in flight, as if cancelled now, in the form that a checkpoint
        stores.
        """
        lines = self.in_flight()
        if not self._relayed:
            return lines
        packer = self._new_packer()  # the history's own would take these values for stored
        return [packer.pack(each) if "rpc" in each else each for each in lines]

    def reveal(self, stand_in: str) -> str:
        """Returns the password that this placeholder replaces in the history, or "" if it is not fully
        known.
        """
        return next((secret for secret, known in self._secrets.items() if known == stand_in), "")

    def _without_secrets(self, line: Mapping[str, Any]) -> Mapping[str, Any]:
        if not line.get("rpc", "").startswith("Auth/"):
            return line
        parts = (part for part in ("request", "response") if part in line)
        return {**line, **{part: self._redacted(line[part]) for part in parts}}

    def _redacted(self, message: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the message with its passwords and tokens replaced by numbered placeholders.

        Equal secrets get the same number, which is all that the check `auth` needs of them. A password that
        is too long for bcrypt stays too long.
        """
        from gauntlet.checkers.auth.check import BCRYPT_READS

        redacted = dict(message)
        for name, shortest in (("password", 1), ("hashedPassword", SHORTEST_HASH), ("token", 1)):
            if len(secret := message.get(name, "")) >= shortest:
                read = secret[: BCRYPT_READS if name == "password" else None]
                stand_in = self._secrets.setdefault(read, f"redacted {len(self._secrets) + 1}")
                if len(read) == BCRYPT_READS:
                    stand_in = stand_in.ljust(min(len(secret), BCRYPT_READS + 1), ".")
                redacted[name] = stand_in
        if "token" in message:
            remember_token(message["token"])
        return redacted
