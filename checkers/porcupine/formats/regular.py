"""A fast path for EDN histories: parses a line that looks like an earlier one with a regular expression.

It never rejects input. Anything doubtful is left to the full parser in `edn`, which has the rules and reports
the errors.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from operator import itemgetter
from typing import Any, Final

from porcupine.files import MAX_DEPTH
from porcupine.formats import edn

_MOST_SHAPES: Final = 20
_MOST_TRIES: Final = 200  # to learn one
_MOST_TEXTS: Final = 50_000  # whose values are remembered
_LONGEST_TEXT: Final = 40

_NAME: Final = "[a-zA-Z0-9_-]++"
_SCALAR: Final = rf'-?\d{{1,20}}+|:{_NAME}|nil|true|false|"[^"\\]*"'
_VALUE: Final = rf"{_SCALAR}|\[.*\]|#\{{.*\}}"
_FIELDS: Final = {
    "process": "(?P<process>[0-9]{1,20}+)",
    **{name: rf":(?P<{name}>{_NAME})" for name in ("type", "f")},
    **{name: rf"(?P<{name}>{_VALUE})" for name in ("value", "key", "error")},
}
_PRINTED_FIELDS: Final = _FIELDS | {name: rf"(?P<{name}>[^,}}]++)" for name in ("value", "key", "error")}
_PRINTED_NUMBER: Final = "[0-9]{1,20}+"  # of any other field, such as :time or :index
_TOKEN: Final = re.compile(
    r'(\[[-\w:, ]*\])|([-\w:]+)(?![^ ,\]])|("[^"\\]*")|(#\{[-\w:, ]*\})|([^ ,])', re.ASCII
)

Shape = tuple[Callable[[str], re.Match[str] | None], Callable[[tuple[Any, ...]], Any]]
"""One layout of EDN event lines, as two functions. The first matches a line, and the second picks the texts
of process, type, f, value, key and error from the match's groups.
"""


class Irregular(Exception):
    """Raised when the fast path cannot parse a text, so that the full parser in `edn` has to."""


def value_of(text: str) -> object:
    """Quickly parses a simple EDN value, and raises `Irregular` for any other text.

    Simple values are integers, names, plain strings, flat sets, and vectors of those. Each flat collection is
    parsed in one step.
    """
    items: list[object] = []
    outer: list[list[object]] = []
    atom = edn.atom
    try:
        for vector, word, string, elements, other in _TOKEN.findall(text):
            if vector:
                items.append(tuple(map(atom, vector[1:-1].replace(",", " ").split())))
            elif word:
                items.append(atom(word))
            elif other == "[" and len(outer) < MAX_DEPTH - 2:
                outer.append(items)
                items = []
            elif other == "]" and outer:
                outer[-1].append(tuple(items))
                items = outer.pop()
            elif string:
                items.append(string[1:-1])
            elif elements:
                items.append(frozenset(map(atom, elements[2:-1].replace(",", " ").split())))
            else:
                raise Irregular
    except edn.EdnError:
        raise Irregular from None
    if outer or len(items) != 1:
        raise Irregular
    return items[0]


class Values(dict[str | None, Any]):
    """A map from EDN text to its value, which parses missing texts with `value_of` and caches short ones."""

    def __missing__(self, text: str) -> object:
        value = int(text) if text.isdecimal() and len(text) <= _LONGEST_TEXT else value_of(text)
        if len(text) <= _LONGEST_TEXT and len(self) < _MOST_TEXTS:
            self[text] = value
        return value


class Shapes(dict[str, Shape]):
    """The line layouts that were learned from one EDN history file, keyed by their regular expressions."""

    _tries = 0

    def learn(self, line: str) -> None:
        self._tries += 1
        if self._tries <= _MOST_TRIES and len(self) < _MOST_SHAPES and (names := _names(line)):
            pattern = _printed_shape(names)
            if not pattern.fullmatch(line) or pattern.pattern in self:
                pattern = _shape(names)
            self[pattern.pattern] = (
                pattern.fullmatch,
                itemgetter(*(pattern.groupindex[name] - 1 for name in _FIELDS)),
            )


def _names(line: str) -> tuple[str, ...]:
    """Returns the field names of the EDN event on this line, or () if the line is not a plain event."""
    with suppress(edn.EdnError):
        fields = edn.read(line)
        if isinstance(fields, dict) and fields.keys() >= {"process", "type", "f"}:
            plain = all(isinstance(name, edn.Keyword) and re.fullmatch(_NAME, name) for name in fields)
            return tuple(fields) if plain else ()
    return ()


def _shape(names: tuple[str, ...]) -> re.Pattern[str]:
    fields = "[, ]++".join(f":{name} {_FIELDS.get(name) or f'(?:{_SCALAR})'}" for name in names)
    return re.compile(rf"[ \t]*(?:#[a-z][\w.]* ?)?\{{{fields}\}}[, \r\n]*{_absent(names)}", re.ASCII)


def _printed_shape(names: tuple[str, ...]) -> re.Pattern[str]:
    """Returns a pattern for the way in which Clojure prints a flat map. Having no alternatives, it matches
    twice as fast as `_shape`. Whether the text up to a comma is one value is left to `value_of`."""
    fields = ", ".join(f":{name} {_PRINTED_FIELDS.get(name, _PRINTED_NUMBER)}" for name in names)
    return re.compile(rf"\{{{fields}\}}\n{_absent(names)}", re.ASCII)


def _absent(names: tuple[str, ...]) -> str:
    """Returns a piece of regular expression with an empty named group for each field of a Jepsen history
    event that is not in `names`, so that a line's pattern has all groups even if the line lacks some fields.
    """
    return "".join(f"(?P<{name}>)" for name in _FIELDS if name not in names)
