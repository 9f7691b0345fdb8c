"""Readers for the reports of etcd's own robustness tests: client requests (`operations`) and watch responses
(`watches`).

A report is a folder with a subfolder for each client. Times are in ns from a common start, so all files of a
report together form one history. Reports replace values of 20 bytes or more with their 32-bit FNV-1a hash,
though not always in requests. These readers replace them everywhere, in one form (`shown`).
"""

from __future__ import annotations

from typing import Any, Final

HASHED_FROM: Final = 20  # bytes


def int64(value: Any) -> int:
    """Parses a time or revision from a report. Raises ValueError if it does not fit in Go's int64."""
    number = int(value)
    if abs(number) >= 1 << 63:
        raise ValueError("a number does not fit in 64 bits")
    return number


def shown(value: bytes) -> bytes:
    """Returns a value as a robustness report records it: unchanged if it is short, otherwise as its hash."""
    return value if len(value) < HASHED_FROM else hash_text(fnv1a(value))


def hash_text(number: int) -> bytes:
    return b"fnv32a:%08x" % number


def fnv1a(data: bytes) -> int:
    """The 32-bit FNV-1a hash (Fowler, Noll and Vo)."""
    number = 0x811C9DC5
    for byte in data:
        number = (number ^ byte) * 0x01000193 & 0xFFFFFFFF
    return number
