"""Saves and reads the output of an application process, as lines of `SECONDS TEXT` on the run's clock."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from gauntlet.harness.errors import printable
from gauntlet.harness.text.redaction import redact_bytes
from gauntlet.harness.tools.spawn import tail

FOLDER: Final = "application"  # of a run directory
MOST_BYTES: Final = 16 << 20  # of a file; of what follows, only the end is kept
_CHUNK: Final = 1 << 16  # also the length at which a line is broken
_PAUSE: Final = 0.005  # seconds for each chunk, so that a flood does not starve the relay
_LINE: Final = re.compile(rb"^(\d{1,9}\.\d{3}) (.*)$", re.MULTILINE)
_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*m")


def log_of(run: Path, name: str) -> Path:
    return run / FOLDER / f"{name}.log"


class Output:
    """Saves a process's output to a file, with a timestamp on each line.

    `matched` becomes true once the output matches the pattern `awaited`. `now` returns the run's time in ns.
    """

    def __init__(self, path: Path, now: Callable[[], int], awaited: re.Pattern[str] | None = None) -> None:
        self.path, self._now, self._awaited = path, now, awaited
        self.matched = False
        path.parent.mkdir(exist_ok=True)

    async def save(self, stream: asyncio.StreamReader) -> None:
        """Appends the stream's lines to the file, with timestamps, until the stream ends."""
        partial, end, dropped = b"", b"", 0
        with self.path.open("ab", buffering=0) as file:
            while text := partial + (chunk := await stream.read(_CHUNK)):
                if self._awaited and not self.matched:
                    self.matched = bool(self._awaited.search(_COLOUR.sub("", text.decode(errors="replace"))))
                lines, newline, partial = text.rpartition(b"\n")
                if not chunk or len(partial) >= _CHUNK:
                    lines, partial = text, b""
                elif not newline:
                    continue
                if file.tell() < MOST_BYTES:
                    file.write(self._stamped(lines))
                else:
                    end += self._stamped(lines)
                    cut = end.rfind(b"\n", 0, -_CHUNK) + 1
                    end, dropped = end[cut:], dropped + end.count(b"\n", 0, cut)
                await asyncio.sleep(_PAUSE * len(chunk) / _CHUNK)
            if dropped:
                file.write(b"%b gauntlet: %d lines were not saved\n" % (end.partition(b" ")[0], dropped))
            file.write(end)

    def _stamped(self, lines: bytes) -> bytes:
        stamp = b"%.3f " % (self._now() / 1e9)
        return stamp + redact_bytes(lines).replace(b"\n", b"\n" + stamp) + b"\n"


def read_output(path: Path, most: int) -> Iterator[tuple[int, bytes]]:
    """Yields the time in ns and the text of each line of a saved output file.

    If the file has more than `most` lines, yields an even sample of about that many, plus the file's
    beginning and end.
    """
    with path.open("rb") as file:
        content = file.read(4 * MOST_BYTES)
    position, step = 0, len(content) // most if content.count(b"\n") > most else 0
    while line := _LINE.search(content, position):
        yield round(float(line[1]) * 1e9), line[2]
        skipped = step if position > _CHUNK else 0
        position = max(line.end(), min(line.start() + skipped, len(content) - _CHUNK))


def readable(line: str) -> str:
    """Returns the line without ANSI colour codes, and with other control characters escaped."""
    return printable(_COLOUR.sub("", line).rstrip().expandtabs())


def last_lines(path: Path, count: int) -> list[str]:
    lines = (readable(re.sub(r"^\d+\.\d{3} ", "", line)) for line in tail(path, 4 * count))
    return [line for line in lines if line][-count:]
