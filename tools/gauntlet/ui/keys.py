r"""Keys as text, and ranges of keys.

The browser never sees the bytes of a key. It gets text in which a backslash is `\\` and every byte that is
not part of a printable character is `\xNN`. Different keys have different texts, and all can be typed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple, Self

NO_END = b"\0"
_ESCAPE = re.compile(rb"\\(?:\\|x([0-9a-fA-F]{2}))")


def escape(key: bytes) -> str:
    text = key.decode(errors="surrogateescape").replace("\\", "\\\\")
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else _in_hex(each) for each in text)


def _in_hex(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def unescape(text: str) -> bytes:
    """Converts a key's escaped text back to bytes. A backslash that begins no escape is taken literally."""
    return _ESCAPE.sub(lambda found: bytes([int(found[1], 16)]) if found[1] else b"\\", text.encode())


class KeyRange(NamedTuple):
    """The keys from `start` (inclusive) to `end` (exclusive). An `end` of NO_END means no upper bound."""

    start: bytes
    end: bytes

    @classmethod
    def of_prefix(cls, prefix: bytes) -> Self:
        stem = prefix.rstrip(b"\xff")
        return cls(prefix or b"\0", stem[:-1] + bytes([stem[-1] + 1]) if stem else NO_END)

    @property
    def empty(self) -> bool:
        return self.end != NO_END and self.end <= self.start

    def intersection(self, other: KeyRange) -> KeyRange:
        return KeyRange(max(self.start, other.start), min(self.end, other.end, key=_end_order))


ALL_KEYS = KeyRange.of_prefix(b"")


def _end_order(end: bytes) -> tuple[bool, bytes]:
    return end == NO_END, end


def union(ranges: Iterable[KeyRange]) -> list[KeyRange]:
    """Merges `ranges` into a sorted list of ranges that cover the same keys and neither overlap nor touch."""
    merged: list[KeyRange] = []
    for each in sorted(each for each in ranges if not each.empty):
        if merged and (merged[-1].end == NO_END or each.start <= merged[-1].end):
            merged[-1] = KeyRange(merged[-1].start, max(merged[-1].end, each.end, key=_end_order))
        else:
            merged.append(each)
    return merged
