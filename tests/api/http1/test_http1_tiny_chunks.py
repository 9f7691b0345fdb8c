"""Chunks cost the server much more than they cost the client."""

import pytest
from gauntlet.api.wire.http1_content import Chunks, ContentError


def read(data: bytes, count: int) -> int:
    chunks, buffer, size = Chunks(100), bytearray(b"%x\r\n%b\r\n" % (len(data), data) * count), 0
    while buffer:
        size += len(chunks.take(buffer))
    return size


def test_only_a_long_body_of_single_bytes_is_refused() -> None:
    assert read(b"x", 10_000) == 10_000
    assert read(b'{"ID":1}', 30_000) == 240_000
    with pytest.raises(ContentError):
        read(b"x", 30_000)
