"""Reports of etcd's own robustness tests: what clients asked (`operations`) and what they were told
(`watches`).

A report is a folder with a folder for each client; times are ns from a common start. So all files of a report
together are one history. Values of 20 bytes and more appear as their 32-bit FNV-1a hash, in requests not
always; here they do everywhere, in one form (`shown`).
"""

from __future__ import annotations

from typing import Any, Final

HASHED_FROM: Final = 20  # bytes


def int64(value: Any) -> int:
    """A time or revision of a report. ValueError for one that Go cannot have written."""
    number = int(value)
    if abs(number) >= 1 << 63:
        raise ValueError("a number does not fit in 64 bits")
    return number


def shown(value: bytes) -> bytes:
    """A value as such a file shows it: itself when it is short, else its hash."""
    return value if len(value) < HASHED_FROM else hash_text(fnv1a(value))


def hash_text(number: int) -> bytes:
    return b"fnv32a:%08x" % number


def fnv1a(data: bytes) -> int:
    """The 32-bit FNV-1a hash (Fowler, Noll and Vo)."""
    number = 0x811C9DC5
    for byte in data:
        number = (number ^ byte) * 0x01000193 & 0xFFFFFFFF
    return number
