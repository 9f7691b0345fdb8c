"""A one-pass, line-by-line parser of EDN (extensible data notation) and of what Clojure's printer adds.

Values become Python's, all hashable: nil None, booleans, integers, floats, ratios `Fraction`, strings,
characters and symbols str, keywords `Keyword`, vectors and lists tuple, maps `Map`, sets frozenset. Tags
(``#inst``, ``#object``) are left out, and the tagged value stays.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable, Iterator
from fractions import Fraction
from functools import lru_cache
from typing import Any

from porcupine.files import MAX_DEPTH, TOO_DEEP, TOO_MANY_DIGITS


class EdnError(ValueError):
    """The text is not EDN, or exceeds a limit."""


class LineError(EdnError):
    """An EDN syntax or limit error with the number of the `line` where reading stopped, counted from 1."""

    def __init__(self, reason: str, line: int) -> None:
        super().__init__(reason)
        self.line = line


class Keyword(str):
    """An EDN keyword. ``:read`` is Keyword("read"), which equals the string without the colon."""

    __slots__ = ()


class Map(dict[Any, Any]):
    """A hashable EDN map, which can be a key or a set element. It must not be changed."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]  # dict has none
        return hash(frozenset(self.items()))


_STRING_END = re.compile(r'[^"\\]*(?:\\.[^"\\]*)*"', re.DOTALL)
_TOKEN = re.compile(
    r'[^\s,"\[\](){};#\\][^\s,"\[\](){};]*|[\[\](){}]|#[{_]|;[^\r\n]*'
    rf'|"{_STRING_END.pattern}|".*'  # the second is a string that continues on the next line
    r'|#<[^<>]*>|(?:#|\\.?)[^\s,"\[\](){};]*',
    re.DOTALL,
)
_CLOSING = {"[": "]", "(": ")", "{": "}", "#{": "}"}
_DISCARD = "#_"
_ESCAPE = re.compile(r"(?:\\u[0-9a-fA-F]{4})+|\\(.)", re.DOTALL)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f"}
_CONSTANTS = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": math.inf,
    "##-Inf": -math.inf,
    "##NaN": math.nan,
    "\\newline": "\n",
    "\\space": " ",
    "\\tab": "\t",
    "\\return": "\r",
}
_NUMBER = re.compile(
    r"[+-]?(?:(?P<integer>\d+)N?|(?P<hex>0[xX][0-9a-fA-F]{1,256})N?|(?P<ratio>\d+/[1-9]\d*)"
    r"|\d+(?:\.\d*)?(?:[eE][+-]?\d+)?M?)"
)
_SYMBOL = re.compile(r"(?![+-]?\d)[\w.*+!?<>=$%&/'#-]")


def read(text: str) -> object:
    """Parses text that has exactly one EDN value, and returns the value. Raises EdnError."""
    values = list(read_all(text))
    if len(values) != 1:
        raise EdnError(f"expected one value, found {len(values)}")
    return values[0]


def write(value: object) -> str:
    """Serializes a value as EDN text. This is the inverse of `read`."""
    if isinstance(value, Keyword):
        return f":{value}"
    if isinstance(value, tuple):
        return "[" + " ".join(map(write, value)) + "]"
    if isinstance(value, frozenset):
        return "#{" + " ".join(sorted(map(write, value))) + "}"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{write(key)} {write(item)}" for key, item in value.items()) + "}"
    if isinstance(value, str | bool):
        return json.dumps(value)
    text = str(value)
    return {"None": "nil", "inf": "##Inf", "-inf": "##-Inf", "nan": "##NaN"}.get(text, text)


def read_all(text: str) -> Iterator[object]:
    """Yields every top-level EDN value in the text."""
    return (value for _, _, value in _values([text], unwrap=False))


def read_first(text: str) -> tuple[object, str]:
    """Returns the first EDN value (None if there is none) and the text after it, which need not be EDN."""
    return next(((value, text[end:]) for _, end, value in _values([text], unwrap=False)), (None, ""))


def read_lines(lines: Iterable[str]) -> Iterator[tuple[int, object]]:
    """Parses EDN line by line, and yields (number of its first line, value) for each top-level value.

    If a vector or list encloses everything, its items are yielded instead. Raises LineError.
    """
    return ((line, value) for line, _, value in _values(lines, unwrap=True))


def _values(lines: Iterable[str], unwrap: bool) -> Iterator[tuple[int, int, object]]:
    reader, number = Reader(unwrap), 0
    for number, line in enumerate(lines, start=1):
        yield from reader.read(number, line)
    reader.finish(number)


class Reader:
    """An incremental EDN parser that is given one line at a time. It raises LineError.

    With `unwrap`, a vector or list that encloses everything is returned item by item.
    """

    def __init__(self, unwrap: bool) -> None:
        self._unwrap = unwrap
        self._stack: list[tuple[str, list[object]]] = []  # open collections and discards
        self._around = ""
        self._begun = 0  # the line of the outermost value
        self._string: list[str] = []  # the lines so far of one that is open
        self._string_begun = 0

    @property
    def is_between_values(self) -> bool:
        """Whether the parser is between top-level values, so that a line of complete values may bypass it."""
        return not (self._unwrap or self._stack or self._string)

    def finish(self, last: int) -> None:
        if self._string:
            raise LineError("a string is never closed", self._string_begun)
        if self._stack:
            raise LineError(f"{self._stack[-1][0]!r} is never closed", self._begun)
        if self._around:
            raise LineError(f"{self._around!r} is never closed", last)

    def read(self, number: int, line: str) -> Iterator[tuple[int, int, object]]:
        """Parses one more line, and yields (first line, end column, value) for each value that ends on it."""
        stack = self._stack
        value: object
        try:
            for begun, end, token in self._tokens(number, line):
                if not stack:
                    self._begun = begun
                first = token[0]
                if first not in '[](){}"#':
                    value = atom(token)
                elif token in _CLOSING or token == _DISCARD:
                    if self._unwrap and not stack and first in "[(":
                        self._around, self._unwrap = token, False
                    elif len(stack) == MAX_DEPTH:
                        raise EdnError(TOO_DEEP)
                    else:
                        stack.append((token, []))
                    continue
                elif first == '"':
                    value = _ESCAPE.sub(_unescaped, token[1:-1]) if "\\" in token else token[1:-1]
                elif first == "#":
                    if not token.startswith(("##", "#'", "#<")):  # else a constant, variable or Java object
                        continue
                    value = atom(token)
                elif stack:
                    value = _collection(*stack.pop(), token)
                elif token == _CLOSING.get(self._around):
                    self._around = ""
                    continue
                else:
                    raise EdnError(f"{token!r} closes nothing")
                if not stack:
                    self._unwrap = False
                    yield self._begun, end, value
                elif stack[-1][0] == _DISCARD:
                    stack.pop()
                else:
                    stack[-1][1].append(value)
        except EdnError as error:
            raise LineError(str(error), self._begun) from error

    def _tokens(self, number: int, line: str) -> Iterator[tuple[int, int, str]]:
        """Yields (first line, end column, token) for each token that ends on this line, skipping comments."""
        start = 0
        if self._string:
            rest = _STRING_END.match(line)
            if rest is None:
                self._string.append(line)
                return
            start, whole, self._string = rest.end(), "".join(self._string) + rest[0], []
            yield self._string_begun, start, whole
        for match in _TOKEN.finditer(line, start):
            token = match[0]
            if token[0] == '"' and not _STRING_END.match(token, 1):
                self._string, self._string_begun = [token], number
            elif token[0] != ";":
                yield number, match.end(), token


def _unescaped(match: re.Match[str]) -> str:
    if match[1] is None:
        return bytes.fromhex(match[0].replace("\\u", "")).decode("utf-16-be", "surrogatepass")
    return _ESCAPES.get(match[1], match[1])


def _collection(opening: str, items: list[object], closing: str) -> object:
    if closing != _CLOSING.get(opening):
        raise EdnError(f"{opening!r} is closed by {closing!r}")
    if opening != "{":
        return frozenset(items) if opening == "#{" else tuple(items)
    if len(items) % 2:
        raise EdnError("a map has a key without a value")
    keys = items[::2]
    made = Map(zip(keys, items[1::2], strict=True))
    if len(made) < len(keys):  # :a and "a" differ in EDN, so only keywords are compared
        keywords = [key for key in keys if isinstance(key, Keyword)]
        if len(set(keywords)) < len(keywords):
            raise EdnError("a map has the same key twice")
    return made


@lru_cache(maxsize=4096)
def atom(token: str) -> object:
    """Parses an EDN token that is a number, keyword, symbol, character or constant. Raises EdnError."""
    if token.isdecimal() and len(token) <= 20:
        return int(token)
    if token in _CONSTANTS:
        return _CONSTANTS[token]
    if number := _NUMBER.fullmatch(token):
        try:
            if number["integer"] or number["hex"]:
                return int(token.rstrip("N"), 16 if number["hex"] else 10)
            return Fraction(token) if number["ratio"] else float(token.rstrip("M"))
        except ValueError:
            raise EdnError(TOO_MANY_DIGITS) from None
    if token[0] in ":\\" and len(token) > 1:
        return Keyword(token[1:]) if token[0] == ":" else token[1:]
    if _SYMBOL.match(token):
        return token
    raise EdnError(f"cannot read {token[:40]!r}")
