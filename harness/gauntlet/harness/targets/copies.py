"""Copies of members' files, on disk: in a long run a write-ahead log has hundreds of megabytes."""

from __future__ import annotations

import os
import weakref
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import zip_longest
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

    def __init__(self, original: Path, source: BinaryIO | None = None) -> None:
        """source: the content, if it is not the original's."""
        self._file = TemporaryFile(dir=original.parent)  # noqa: SIM115 - it lives as long as this object
        weakref.finalize(self, self._file.close)
        with nullcontext(source) if source else original.open("rb") as content:
            _copy(content, self._file)

    def beside(self, original: Path) -> Copy:
        """A copy of this one."""
        return Copy(original, self._file)

    def change(self, offset: int, data: bytes | None) -> None:
        """Writes there; without data, that is its new size."""
        if data is None:
            self._file.truncate(offset)
        else:
            os.pwrite(self._file.fileno(), data, offset)

    def equals(self, path: Path) -> bool:
        size = path.stat().st_size
        with path.open("rb") as other:
            pairs = zip_longest(chunks(self._file, size), chunks(other, size))
            return os.fstat(self._file.fileno()).st_size == size and all(a == b for a, b in pairs)

    def restore(self, path: Path) -> None:
        with path.open("wb") as target:
            _copy(self._file, target)


def _copy(source: BinaryIO, target: BinaryIO) -> None:
    size = os.fstat(source.fileno()).st_size
    for at, data in chunks(source, size):
        target.seek(at)
        target.write(data)
    target.truncate(size)
