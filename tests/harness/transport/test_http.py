"""The HTTP client against a server that sends given bytes."""

import asyncio
import socket
from contextlib import asynccontextmanager, closing

import pytest
from gauntlet.harness.transport.http import HttpCall, request

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@asynccontextmanager
async def serving(response):
    """`response` maps the request's head to the bytes to send before closing."""

    async def respond(reader, writer):
        with closing(writer):
            writer.write(response(await reader.readuntil(b"\r\n\r\n")))

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


def get(response, **options):
    async def main():
        async with serving(response) as address:
            return await request(address, "GET", "/", **options)

    return asyncio.run(main())


@pytest.mark.parametrize(
    "sent", [OK + b"\r\nab", OK + b"Content-Length: 2\r\n\r\nab", CHUNKED + b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n"]
)
def test_every_framing_gives_the_body(sent):
    assert get(lambda _: sent).body == b"ab"


@pytest.mark.parametrize(
    "sent", [b"", b"garbage\r\n\r\n", OK, OK + b"Content-Length: 2\r\n\r\na", CHUNKED + b"1\r\na\r\n"]
)
def test_a_broken_response_is_a_connection_error(sent):
    with pytest.raises(ConnectionError, match="no complete response"):
        get(lambda _: sent)


def test_a_given_host_replaces_the_address():
    echoed = get(lambda head: OK + b"\r\n" + head, headers={"Host": "a.example"}, close=False)
    assert echoed.body == b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n"


def test_lines_that_arrived_before_a_break_are_delivered():
    async def main():
        async with (
            serving(lambda _: CHUNKED + b"3\r\na\nb\r\n3\r\nc\nd\r\n") as address,
            await HttpCall.send(address, "GET", "/") as call,
        ):
            assert [await call.line(), await call.line()] == [b"a", b"bc"]
            with pytest.raises(ConnectionError):
                await call.line()

    asyncio.run(main())


def test_refusal_and_silence_are_told_apart():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(ConnectionRefusedError):
            asyncio.run(request(address, "GET", "/"))
        listener.listen()
        with pytest.raises(TimeoutError):
            asyncio.run(request(address, "GET", "/", timeout=0.05))
