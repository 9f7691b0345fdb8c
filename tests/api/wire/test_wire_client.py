"""Unary calls without a task each, as a load generator makes them. What both kinds of call have in common is
tested in tests/harness/transport, beside grpcio's."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire import frames
from gauntlet.api.wire.client_connection import ClientConnection, UnaryCall
from gauntlet.api.wire.hpack_cache import encode_headers
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.api.wire.server import Limits
from hypothesis import given
from hypothesis import strategies as st

PUT = "/etcdserverpb.KV/Put"
RANGE = "/etcdserverpb.KV/Range"
DELETE = "/etcdserverpb.KV/DeleteRange"

CALLS = 200
LONG = b"v" * 3_000_000  # longer than any window


async def together(url: str, path: str, requests: list[bytes]) -> list[bytes | RpcError]:
    """The answers to calls that all start in one turn, in their order."""
    channel = Http2Channel(url)
    await channel.ready()
    answers: dict[int, bytes | RpcError] = {}
    all_there = asyncio.Event()

    def start(number: int, request: bytes) -> None:
        def done(answer: bytes | RpcError) -> None:
            assert number not in answers
            answers[number] = answer
            if len(answers) == len(requests):
                all_there.set()

        channel.call(path, request, done)

    try:
        async with asyncio.timeout(20):
            for number, request in enumerate(requests):
                start(number, request)
            await all_there.wait()
    finally:
        await channel.close()
    return [answer for _, answer in sorted(answers.items())]


def test_each_call_gets_its_own_answer(run_server: Any) -> None:
    keys = [b"%d" % number for number in range(CALLS)]
    requests = [pb.PutRequest(key=key, value=key).SerializeToString() for key in keys]
    found = asyncio.run(together(run_server().url, PUT, requests))
    assert [pb.PutResponse.FromString(answer).prev_kv.key for answer in found] == keys  # type: ignore[arg-type]


def test_long_requests_and_answers(run_server: Any) -> None:
    limits = Limits(max_message_bytes=2 * len(LONG))
    requests = [pb.PutRequest(key=b"k", value=LONG).SerializeToString()] * 3
    found = asyncio.run(together(run_server(limits).url, PUT, requests))
    assert [pb.PutResponse.FromString(answer).prev_kv.value for answer in found] == [LONG] * 3  # type: ignore[arg-type]


def test_errors_are_classified(run_server: Any) -> None:
    request = pb.DeleteRangeRequest(key=b"no such thing").SerializeToString()
    (error,) = asyncio.run(together(run_server().url, DELETE, [request]))
    assert isinstance(error, RpcError)
    assert (error.code, error.message) == (Code.INVALID_ARGUMENT, "no such thing")


def test_what_is_not_sent_is_refused_at_once(run_server: Any) -> None:
    async def run(url: str) -> None:
        channel = Http2Channel(url)
        with pytest.raises(RpcError, match="no connection") as caught:
            channel.call(RANGE, b"", print)
        assert caught.value.definite
        await channel.ready()
        ended: list[bytes | RpcError] = []
        channel.call(RANGE, b"", ended.append)  # never answered
        with pytest.raises(RpcError, match="too many calls") as caught:
            channel.call(RANGE, b"", print)
        assert caught.value.definite
        await channel.close()
        (cut,) = ended
        assert isinstance(cut, RpcError)
        assert not cut.definite

    asyncio.run(run(run_server(Limits(max_concurrent_streams=1)).url))


LAST = frames.END_HEADERS | frames.END_STREAM
OPENING = (frames.HEADERS, frames.END_HEADERS, b"\x88")
MESSAGE = (frames.DATA, 0, b"\0\0\0\0\2ab")
NEWEST_STATUS = (frames.HEADERS, LAST, b"\xbe")  # whatever entered the table last
SUCCESS = (frames.HEADERS, LAST, b"\x40\x0bgrpc-status\x010")
FRAMES = [
    *(OPENING, MESSAGE, NEWEST_STATUS, SUCCESS),
    (frames.HEADERS, LAST, b"\x40\x0bgrpc-status\x015"),
    (frames.HEADERS, frames.END_HEADERS, encode_headers([(b":status", b"503")])),
    (frames.DATA, frames.END_STREAM, MESSAGE[2]),
    *((frames.DATA, 0, data) for data in (b"", b"\0\0", b"\1\0\0\0\0", b"\0\0\0\0\7", MESSAGE[2] * 2)),
]


@given(st.lists(st.lists(st.sampled_from(FRAMES), max_size=2), min_size=1, max_size=6), st.booleans())
def test_answers_mean_the_same_whole_and_byte_by_byte(drawn: list[list[Any]], with_message: bool) -> None:
    """Only whole ones take the short way, once the connection knows the trailers of success."""
    usual = [OPENING, MESSAGE]
    ending = [MESSAGE, NEWEST_STATUS] if with_message else [NEWEST_STATUS]
    answers = [[*usual, SUCCESS], [*usual, NEWEST_STATUS], *([*each, *ending] for each in drawn)]
    data = b"".join(
        frames.frame(kind, flags, 2 * number + 1, payload)
        for number, answer in enumerate(answers)
        for kind, flags, payload in answer
    )

    def heard(size: int) -> list[bytes | RpcError]:
        connection = ClientConnection(Mock(), 10, 10)
        found: list[bytes | RpcError] = []
        for _ in answers:
            connection.begin(UnaryCall(connection, PUT, None, found.append), b"", b"")
        for start in range(0, len(data), size):
            connection.data_received(data[start : start + size])
        assert len(found) == len(answers)
        return found

    assert heard(len(data)) == heard(1)
