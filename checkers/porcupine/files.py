"""Reads a user's text file once, within limits: a path, a pipe or ``-``, plain or gzip, in UTF-8 or with a
byte order mark, with any line ends.

A file that cannot be opened raises OSError. Bad content raises HistoryError, a ValueError, without the path.
"""

from __future__ import annotations

import codecs
import gzip
import io
import sys
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import ExitStack
from itertools import chain
from pathlib import Path
from typing import Any, Final, TypeVar

from porcupine.history import HistoryError

T = TypeVar("T")  # Earlier releases offered this name.

STDIN: Final = "-"
MIB: Final = 1 << 20
MAX_FILE: Final = 16_384 * MIB  # characters, after decompression
MAX_LINE: Final = 256 * MIB
MAX_DEPTH: Final = 100
_BLOCK: Final = 8192  # characters
TOO_DEEP: Final = f"values are nested deeper than the limit of {MAX_DEPTH} levels"
TOO_MANY_DIGITS: Final = f"a number is longer than the limit of {sys.get_int_max_str_digits():,} digits"

_ENCODINGS: Final = {  # UTF-32 first: its little-endian mark begins with that of UTF-16
    (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE): "utf-32",
    (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE): "utf-16",
}
_ARCHIVES: Final = {b"PK\x03\x04": "zip", b"\xfd7zX": "xz", b"BZh9": "bzip2", b"\x28\xb5\x2f\xfd": "zstd"}


class _Peeked(io.RawIOBase):
    """A stream wrapper that exposes the first four bytes as `head` without consuming them.

    It is needed because a pipe cannot seek, and its `peek` may return a single byte.
    """

    def __init__(self, stream: Any) -> None:
        self._stream = stream
        self.head: bytes = stream.read(4)
        self._unread = io.BytesIO(self.head)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._unread.readinto(buffer) or self._stream.readinto(buffer)


def read_lines(path: Path | str, limit: int = MAX_FILE, *, strict: bool = True) -> Generator[str]:
    """Yields the lines of a file, which may have at most `limit` characters.

    If `strict` is False, bytes that are not UTF-8 become lone surrogates instead of an error, which suits
    logs.
    """
    yield from lines_of(read_blocks(path, limit), strict)


def lines_of(blocks: Iterable[list[str]], strict: bool) -> Iterator[str]:
    """Flattens the blocks of `read_blocks` into lines. If `strict`, invalid UTF-8 raises HistoryError."""

    def checked() -> Iterator[Iterable[str]]:
        number = 1
        for block in blocks:
            yield block if "".join(block).isascii() else only_utf8(block, number)
            number += len(block)

    return chain.from_iterable(checked() if strict else blocks)


def read_document[T](path: Path | str, parse: Callable[[str], T], limit: int = MAX_LINE) -> T:
    """Reads a whole file and parses it with `parse`, such as `json.loads` or `tomllib.loads`.

    The parser's errors propagate.
    """
    text = "".join(read_lines(path, limit))
    try:
        value = parse(text)
    except RecursionError:
        raise HistoryError(TOO_DEEP) from None
    check_depth(value)
    return value


def plain_or_gzip(path: Path) -> Path | None:
    """Returns `path` if that file exists, else its compressed form NAME.gz, or None if neither exists."""
    return next(filter(Path.is_file, (path, path.with_name(f"{path.name}.gz"))), None)


def refuse_overwrite(source: Path, *outputs: Path | str | None) -> None:
    """Raises ValueError if one of the `outputs` is the same file as `source`."""
    for output in filter(None, outputs):
        if source.is_file() and Path(output).exists() and source.samefile(output):
            raise ValueError(f"writing {output} would overwrite the history")


def check_depth(value: object, line: int | None = None) -> None:
    """Raises HistoryError if lists and dictionaries nest deeper than `MAX_DEPTH`."""
    level = [value]
    for _ in range(MAX_DEPTH + 1):
        nested = [v.values() if isinstance(v, dict) else v for v in level if isinstance(v, (dict, list))]
        if not nested:
            return
        level = [item for each in nested for item in each]
    raise HistoryError(TOO_DEEP, line)


def only_utf8(lines: Iterable[str], start: int = 1) -> Iterator[str]:
    """Yields leniently decoded lines unchanged, and raises HistoryError at the first that was not UTF-8."""
    for number, line in enumerate(lines, start):
        if not line.isascii():
            try:
                line.encode()
            except UnicodeEncodeError as error:
                at = len(line[: error.start].encode()) + 1
                raise HistoryError(f"not UTF-8 at byte {at}: save the file as UTF-8", number) from None
        yield line


def read_blocks(path: Path | str, limit: int = MAX_FILE) -> Iterator[list[str]]:
    """Yields the lines of a file, a few thousand characters at a time."""
    with ExitStack() as opened:
        source = _Peeked(sys.stdin.buffer if str(path) == STDIN else opened.enter_context(open(path, "rb")))
        try:
            if source.head.startswith(b"\x1f\x8b"):
                source = _Peeked(opened.enter_context(gzip.open(io.BufferedReader(source))))
            text = io.TextIOWrapper(io.BufferedReader(source), _encoding(source.head), "surrogateescape")
            size = number = 0
            longest = min(limit, MAX_LINE)
            while block := text.read(min(_BLOCK, longest)):
                lines = block.splitlines(keepends=True)
                if len(lines) != block.count("\n", 0, -1) + 1:  # it also splits at form feeds and the like
                    lines = io.StringIO(block).readlines()
                if not block.endswith("\n"):
                    lines[-1] += text.readline(longest + 1 - len(lines[-1]))
                size, number = size + sum(map(len, lines)), number + len(lines)
                if size > limit:
                    raise HistoryError(f"the file is larger than the limit of {limit // MIB:,} MiB")
                if len(lines[-1]) > longest:
                    raise HistoryError(f"the line is longer than the limit of {longest // MIB} MiB", number)
                # Concatenated files have a mark each.
                yield [line.lstrip("\ufeff") for line in lines] if "\ufeff" in block else lines
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise HistoryError(f"the gzip data is damaged or cut off: {error}") from error
        except UnicodeDecodeError as error:
            raise HistoryError(f"not {error.encoding.upper()}: {error.reason}") from error


def _encoding(head: bytes) -> str:
    for marks, encoding in _ENCODINGS.items():
        if head.startswith(marks):
            return encoding
    if head in _ARCHIVES:
        raise HistoryError(f"the file is compressed with {_ARCHIVES[head]}: unpack it, or use gzip")
    if 0 in head:
        raise HistoryError("the file is binary, or UTF-16 without a byte order mark: save it as UTF-8")
    return "utf-8"
