"""Copies of members' files, on disk: in a long run a write-ahead log has hundreds of megabytes."""

from __future__ import annotations

import os
import weakref
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO

_CHUNK = 1 << 20


def chunks(file: BinaryIO, end: int) -> Iterator[tuple[int, bytes]]:
    """What it holds before `end`, by offset. Zeros at the end of a chunk are left out: space that was only
    reserved yields nothing."""
    for at in range(0, end, _CHUNK):
        if data := os.pread(file.fileno(), min(_CHUNK, end - at), at).rstrip(b"\0"):
            yield at, data


class Copy:
    """It lies beside the original, without a name, and is gone with this object."""

    def __init__(self, original: Path) -> None:
        self._file = TemporaryFile(dir=original.parent)  # noqa: SIM115 - it lives as long as this object
        weakref.finalize(self, self._file.close)
        with original.open("rb") as source:
            _copy(source, self._file)

    def write(self, offset: int, data: bytes) -> None:
        self._file.seek(offset)
        self._file.write(data)
        self._file.flush()

    def resize(self, size: int) -> None:
        self._file.truncate(size)

    def restore(self, path: Path) -> None:
        with path.open("wb") as target:
            _copy(self._file, target)


def _copy(source: BinaryIO, target: BinaryIO) -> None:
    size = os.fstat(source.fileno()).st_size
    for at, data in chunks(source, size):
        target.seek(at)
        target.write(data)
    target.truncate(size)
