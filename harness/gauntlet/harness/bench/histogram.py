"""Latencies to three significant digits, stored in HdrHistogram's compressed V2 format.

The package hdrhistogram needs a compiler on Linux arm64. This is the part that we use, under the same method
names; a test compares the two. Values below 2,048 have a bucket each, and each further doubling has 1,024.
"""

from __future__ import annotations

import base64
import struct
import zlib
from collections import Counter
from collections.abc import Iterator
from typing import Final

LONGEST_US: Final = 3_600_000_000
DIGITS: Final = 3
BEYOND: Final = 10  # latencies
_BITS: Final = 10  # of a bucket's place within its doubling
_ENVELOPE: Final = struct.Struct(">II")  # cookie, compressed length
_HEADER: Final = struct.Struct(">IIIIQQd")  # cookie, length, index offset, digits, lowest, highest, ratio
_ENVELOPE_COOKIE, _HEADER_COOKIE = 0x1C849314, 0x1C849313


def supports(count: float, percentile: float) -> bool:
    """Returns whether `count` latencies leave enough values beyond this percentile for it to be
    meaningful.
    """
    return round(count * (100 - percentile) / 100, 6) >= BEYOND


class Histogram:
    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()  # by bucket

    def record_value(self, value: int, count: int = 1) -> None:
        self._counts[_bucket_of(value)] += count

    def count_below(self, value: int) -> int:
        return sum(count for bucket, count in self._counts.items() if bucket < _bucket_of(value))

    def get_total_count(self) -> int:
        return self._counts.total()

    def get_value_at_percentile(self, percentile: float) -> int:
        """Returns the highest value of the bucket that contains the percentile, or 0 if nothing was
        recorded.
        """
        rank = max(int(percentile * self.get_total_count() / 100 + 0.5), 1)
        for bucket, count in sorted(self._counts.items()):
            if (rank := rank - count) <= 0:
                shift = max((bucket >> _BITS) - 1, 0)
                return ((bucket - (shift << _BITS) + 1) << shift) - 1
        return 0

    def encode(self) -> bytes:
        """Returns the histogram in HdrHistogram's compressed V2 format, in base64. The bucket counts follow
        each other, and -N stands for N empty buckets.
        """
        body, position = bytearray(), 0
        for bucket, count in sorted(self._counts.items()):
            if bucket > position:
                body.extend(_zigzag(position - bucket))
            body.extend(_zigzag(count))
            position = bucket + 1
        packed = zlib.compress(_HEADER.pack(_HEADER_COOKIE, len(body), 0, DIGITS, 1, LONGEST_US, 1.0) + body)
        return base64.b64encode(_ENVELOPE.pack(_ENVELOPE_COOKIE, len(packed)) + packed)

    def decode_and_add(self, encoded: bytes) -> None:
        content = zlib.decompress(base64.b64decode(encoded)[_ENVELOPE.size :])
        cookie, _, _, digits, lowest, _, _ = _HEADER.unpack_from(content)
        if (cookie, digits, lowest) != (_HEADER_COOKIE, DIGITS, 1):
            raise ValueError(f"not a V2 HdrHistogram with {DIGITS} digits")
        bucket = 0
        for count in _numbers(content[_HEADER.size :]):
            if count > 0:
                self._counts[bucket] += count
            bucket += max(-count, 1)


def _bucket_of(value: int) -> int:
    shift = max(value.bit_length() - _BITS - 1, 0)
    return (shift << _BITS) + (value >> shift)


def _zigzag(number: int) -> Iterator[int]:
    """Yields the bytes of the number as a zigzag-encoded varint."""
    rest = 2 * abs(number) - (number < 0)
    while rest > 0x7F:
        yield rest & 0x7F | 0x80
        rest >>= 7
    yield rest


def _numbers(data: bytes) -> Iterator[int]:
    value = shift = 0
    for byte in data:
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            yield ~(value >> 1) if value & 1 else value >> 1
            value = shift = 0
