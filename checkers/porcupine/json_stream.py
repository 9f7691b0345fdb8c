"""A streaming JSON reader, which never holds the whole text in memory.

A file of one object may hold a million events in one list. The caller descends to that list and takes its
elements one by one. Only the current element and the read-ahead text are held.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from porcupine.files import MAX_LINE, MIB, TOO_DEEP, TOO_MANY_DIGITS
from porcupine.history import HistoryError

AHEAD: Final = 1 << 16  # characters
_SPACE: Final = " \t\r\n"
_DECODE: Final = json.JSONDecoder().raw_decode


class JsonError(HistoryError):
    """The text is not JSON."""


class JsonStream:
    """A pull parser that reads JSON piece by piece from lines of text.

    It raises HistoryError with the line number, counted from 1.
    """

    def __init__(self, lines: Iterable[str]) -> None:
        self._lines = iter(lines)
        self._text = ""
        self._at = 0
        self._counted = 0  # up to where the lines of the text are in `_line`
        self._line = 1
        self._ended = False

    @property
    def line(self) -> int:
        """The number of the line at the current read position, counted from 1."""
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def next(self) -> str:
        """Skips whitespace and returns the next character without consuming it, or "" at the end of the
        text.
        """
        while True:
            while self._at < len(self._text):
                if self._text[self._at] not in _SPACE:
                    return self._text[self._at]
                self._at += 1
            if not self._more(AHEAD):
                return ""

    def take(self, character: str, where: str) -> None:
        found = self.next()
        if found != character:
            shown = repr(found) if found else "the end of the file"
            raise JsonError(f"not JSON: {shown} where {character!r} belongs in {where}", self.line)
        self._at += 1

    def value(self) -> Any:
        """Parses and returns the next complete JSON value."""
        self.next()
        wanted = AHEAD
        while True:
            try:
                found, end = _DECODE(self._text, self._at)
            except json.JSONDecodeError as error:
                unfinished = error.msg.startswith("Unterminated") or error.pos >= len(self._text) - 8
                if unfinished and wanted > MAX_LINE:
                    reason = f"a value is longer than the limit of {MAX_LINE // MIB} MiB"
                    raise HistoryError(reason, self.line) from error
                if unfinished and self._more(wanted):
                    wanted *= 2
                    continue
                self._at = max(self._at, min(error.pos, len(self._text)))
                raise JsonError(f"not JSON: {error.msg}", self.line) from error
            except RecursionError:
                raise HistoryError(TOO_DEEP, self.line) from None
            except ValueError:
                raise HistoryError(TOO_MANY_DIGITS, self.line) from None
            if end < len(self._text) or not self._more(AHEAD):  # a number may go on
                self._at = end
                return found

    def objects(self) -> Iterator[int]:
        """Yields the line number of each top-level value, or of each element if the value is a list.

        The caller must consume each value before it advances the iterator.
        """
        while found := self.next():
            for _ in self.elements() if found == "[" else [""]:
                self.next()
                yield self.line

    def fields(self) -> Iterator[str]:
        """Yields the field names of the next JSON object. The caller must consume each value before
        advancing.
        """
        yield from self._members("{", "}", "an object")

    def elements(self) -> Iterator[str]:
        """Yields "" once for each element of the next JSON list. The caller must consume each before
        advancing.
        """
        yield from self._members("[", "]", "a list")

    def _members(self, first: str, last: str, where: str) -> Iterator[str]:
        self.take(first, where)
        if self.next() == last:
            self._at += 1
            return
        while True:
            name = ""
            if first == "{":
                if self.next() != '"':
                    self.take('"', where)
                name = self.value()
                self.take(":", where)
            yield name
            if self.next() == last:
                self._at += 1
                return
            self.take(",", where)

    def _more(self, characters: int) -> bool:
        """Reads whole lines until about `characters` more are buffered, and discards the consumed text.

        Returns False at the end of the input.
        """
        read, wanted = [], characters
        for line in self._lines:
            read.append(line)
            wanted -= len(line)
            if wanted <= 0:
                break
        if not read:
            return False
        self._line, self._counted = self.line, 0
        self._text = self._text[self._at :] + "".join(read)
        self._at = 0
        return True
