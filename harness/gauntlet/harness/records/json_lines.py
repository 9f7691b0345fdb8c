"""Files of JSON lines that grow during a run."""

from __future__ import annotations

import gzip
import io
import json
import os
import zlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

COMPRESSED: Final = ".gz"
_BUFFER: Final = 1 << 18  # bytes
_LEVEL: Final = 3

encode: Final = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


class LineWriter:
    """Appends JSON objects to a file, one per line. `close` returns once they are on the disk.

    A file named *.gz gets a complete gzip member at each flush, so flushed data stays readable even if the
    rest of the file is damaged.
    """

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab")
        self._compressed = path.suffix == COMPRESSED
        self._buffer = bytearray()
        self.flushed = 0  # bytes, before compression
        self.lines = 0

    def write(self, value: Mapping[str, Any]) -> None:
        self.write_encoded(encode(value).encode())

    def write_encoded(self, line: bytes) -> None:
        """Appends a line that is already encoded as JSON. `line` must not include the newline."""
        self.lines += 1
        self._buffer += line
        self._buffer += b"\n"
        if len(self._buffer) >= _BUFFER:
            self.flush()

    def flush(self) -> None:
        data, self._buffer = self._buffer, bytearray()
        self.flushed += len(data)
        if data:
            self._file.write(gzip.compress(data, _LEVEL, mtime=0) if self._compressed else data)
            self._file.flush()

    def close(self) -> None:
        """Flushes, syncs and closes the file. It is safe to call twice."""
        if not self._file.closed:
            with self._file:
                self.flush()
                os.fsync(self._file.fileno())


def first_lines(path: Path, size: int) -> Iterator[str]:
    """Yields the lines in the first `size` bytes of a file. Raises ValueError if the file is shorter or
    damaged.
    """
    with path.open("rb") as file:
        data = file.read(size)
    if len(data) < size:
        raise ValueError(f"it has {len(data):,} of the {size:,} bytes that the run wrote")
    try:
        source = io.BytesIO(data)
        text = gzip.GzipFile(fileobj=source) if path.suffix == COMPRESSED else source
        yield from io.TextIOWrapper(text, encoding="utf-8")
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise ValueError(f"the gzip data is damaged: {error}") from error
