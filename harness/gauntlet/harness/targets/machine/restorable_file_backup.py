"""Copies of members' files, on disk: in a long run a write-ahead log has hundreds of megabytes."""

from __future__ import annotations

import errno
import os
import sys
import weakref
from collections.abc import Iterator
from contextlib import nullcontext
from itertools import zip_longest
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO

_CHUNK = 1 << 16
_ZEROS = bytes(_CHUNK)


def chunks(file: BinaryIO, end: int) -> Iterator[tuple[int, bytes]]:
    """Yields the file's content before `end` as (offset, data) chunks. Trailing zeros of a chunk are omitted,
    so preallocated space yields nothing.
    """
    for at in range(0, min(end, _end_of_data(file, end)), _CHUNK):
        data = os.pread(file.fileno(), min(_CHUNK, end - at), at)
        if data != _ZEROS and (data := data.rstrip(b"\0")):  # comparing is a hundred times as fast
            yield at, data


def _end_of_data(file: BinaryIO, size: int) -> int:
    """Returns the offset from which Linux knows the file to be empty, or else its size.

    Reading the space that etcd reserves for its log would take most of the time for which a member is stopped
    before it loses power.
    """
    if sys.platform != "linux":
        return size
    descriptor, end = file.fileno(), 0
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    try:
        while True:
            end = os.lseek(descriptor, os.lseek(descriptor, end, os.SEEK_DATA), os.SEEK_HOLE)
    except OSError as error:
        return end if error.errno == errno.ENXIO else size  # ENXIO: there is no further data
    finally:
        os.lseek(descriptor, position, os.SEEK_SET)


class Copy:
    """A copy of a file, kept as an unnamed temporary file beside the original and deleted with this
    object.
    """

    def __init__(self, original: Path, source: BinaryIO | None = None) -> None:
        """Copies the file `original`, or the content of `source` if that is given."""
        self._file = TemporaryFile(dir=original.parent)  # noqa: SIM115 - it lives as long as this object
        weakref.finalize(self, self._file.close)
        with nullcontext(source) if source else original.open("rb") as content:
            _copy(content, self._file)

    def beside(self, original: Path) -> Copy:
        """Returns a duplicate of this copy, stored in the directory of `original`."""
        return Copy(original, self._file)

    def change(self, offset: int, data: bytes | None) -> None:
        """Writes `data` at `offset`. If `data` is None, resizes the copy to `offset` bytes instead."""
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
