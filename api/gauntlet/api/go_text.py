"""Values as Go programs print and read them: quoted strings, messages, JSON, sizes, durations, tables."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from google.protobuf.descriptor import FieldDescriptor
    from google.protobuf.message import Message

_PROTO = {9: "\\t", 10: "\\n", 13: "\\r", 34: '\\"', 92: "\\\\"}
_NAMED = {7: "\\a", 8: "\\b", 9: "\\t", 10: "\\n", 11: "\\v", 12: "\\f", 13: "\\r", 34: '\\"', 92: "\\\\"}
_UNITS = ("B", "kB", "MB", "GB", "TB", "PB", "EB")
_SECONDS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_TRUE = {"1", "t", "T", "true", "TRUE", "True"}
_FALSE = {"0", "f", "F", "false", "FALSE", "False"}
# Go escapes these too, so that JSON can stand inside HTML.
_ESCAPES = str.maketrans({c: f"\\u{ord(c):04x}" for c in "<>&\u2028\u2029"})


def quoted(text: bytes | str, named: dict[int, str] = _NAMED) -> str:
    """Returns `text` quoted as by Go's %q, which leaves printable characters unchanged.

    `named` maps code points to their special escape sequences.
    """
    parts = []
    for character in text if isinstance(text, str) else text.decode("utf-8", "surrogateescape"):
        number = ord(character)
        if number in named:
            parts.append(named[number])
        elif 0xDC80 <= number <= 0xDCFF:  # a byte that is no UTF-8
            parts.append(f"\\x{number - 0xDC00:02x}")
        elif character.isprintable():
            parts.append(character)
        elif number < 0x80:
            parts.append(f"\\x{number:02x}")
        else:
            parts.append(f"\\u{number:04x}" if number < 0x10000 else f"\\U{number:08x}")
    return f'"{"".join(parts)}"'


def message_text(message: Message) -> str:
    """Formats a protobuf message on one line, such as `header:{ID:5} put:{key:"a"}`.

    Headers come first, as etcd declares them.
    """
    parts = []
    for field, value in sorted(message.ListFields(), key=lambda pair: pair[0].name != "header"):
        values: Sequence[Any] = value if field.is_repeated else (value,)
        parts += [_field(field, each) for each in values]
    return " ".join(parts)


def _field(field: FieldDescriptor, value: Any) -> str:
    if field.message_type is not None:
        return f"{field.name}:{{{message_text(value)}}}"
    if field.enum_type is not None:
        known = field.enum_type.values_by_number.get(value)
        return f"{field.name}:{value if known is None else known.name}"
    if isinstance(value, bool):
        return f"{field.name}:{str(value).lower()}"
    if isinstance(value, (bytes, str)):
        return f"{field.name}:{quoted(value, _PROTO)}"
    return f"{field.name}:{value}"


def size_text(size: int) -> str:
    """Formats a number of bytes for display, such as `1.5 MB`, with units in powers of 1000."""
    value, unit = float(size), 0
    while value >= 1000 and unit + 1 < len(_UNITS):
        value /= 1000
        unit += 1
    value = int(value * 10 + 0.5) / 10
    return f"{value:.1f} {_UNITS[unit]}" if value < 10 and unit else f"{value:.0f} {_UNITS[unit]}"


def go_json(value: object) -> bytes:
    """Serializes `value` to JSON as Go's encoding/json does."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    for code, escape in _ESCAPES.items():  # str.translate is slow on long texts
        text = text.replace(chr(code), escape)
    return text.encode()


def parse_duration(text: str) -> float:
    """Converts a Go duration (`1h2m3.5s`, `300ms`) to seconds. Raises ValueError for any other text."""
    rest, total = text, 0.0
    if rest == "0":
        return 0.0
    if not rest:
        raise ValueError(text)
    while rest:
        digits = len(rest) - len(rest.lstrip("0123456789."))
        unit_end = digits
        while unit_end < len(rest) and not (rest[unit_end].isdigit() or rest[unit_end] == "."):
            unit_end += 1
        unit = _SECONDS.get(rest[digits:unit_end])
        if not digits or unit is None:
            raise ValueError(text)
        total += float(rest[:digits]) * unit
        rest = rest[unit_end:]
    return total


def parse_bool(text: str) -> bool:
    """Parses a boolean in any spelling that Go accepts. Raises ValueError for any other text."""
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise ValueError(text)


def duration_text(seconds: float) -> str:
    """Formats `seconds` as Go prints a duration: `1.5ms`, `2s`, `1h0m3s`."""

    def decimal(number: float) -> str:
        return f"{number:.9f}".rstrip("0").rstrip(".")

    nanoseconds = round(seconds * 1e9)
    for unit, size in (("ns", 1), ("µs", 10**3), ("ms", 10**6)):
        if size <= nanoseconds < 1000 * size:
            return decimal(nanoseconds / size) + unit
    minutes, rest = divmod(nanoseconds, 60 * 10**9)
    hours = f"{minutes // 60}h" if minutes >= 60 else ""
    return f"{hours}{f'{minutes % 60}m' if minutes else ''}{decimal(rest / 1e9)}s"


def table(header: Sequence[str], *rows: Sequence[str]) -> str:
    """Formats a text table with borders, centered column names and right-aligned values."""
    rows = tuple([value.strip() for value in row] for row in rows)
    widths = [max(map(len, column)) for column in zip(header, *rows, strict=True)]

    def rule(left: str, middle: str, right: str) -> str:
        return left + middle.join("─" * (width + 2) for width in widths) + right

    def line(cells: Sequence[str], align: str) -> str:
        return "".join(f"│ {cell:{align}{width}} " for cell, width in zip(cells, widths, strict=True)) + "│"

    lines = [rule("┌", "┬", "┐"), line([name.upper() for name in header], "^")]
    if rows:
        lines += [rule("├", "┼", "┤"), *(line(row, ">") for row in rows)]
    return "\n".join([*lines, rule("└", "┴", "┘")])
