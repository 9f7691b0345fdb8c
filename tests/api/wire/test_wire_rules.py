"""Small parts of the wire on their own."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire import status
from gauntlet.api.wire.deadlines import Deadlines
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.server import Server, Speech
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Context, Method
from gauntlet.api.wire.websocket import MOST_PONGS, WebSocket


@pytest.mark.parametrize(
    ("text", "seconds"), [("1H", 3600), ("2M", 120), ("3S", 3), ("4m", 0.004), ("5u", 5e-6), ("6n", 6e-9)]
)
def test_timeouts(text: str, seconds: float) -> None:
    assert status.parse_timeout(text) == pytest.approx(seconds)


def test_the_longest_timeout_is_the_longest_duration() -> None:
    assert status.parse_timeout("99999999H") == pytest.approx((2**63 - 1) / 1e9)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("S", 'transport: timeout string is too short: "S"'),
        ("123456789S", 'transport: timeout string is too long: "123456789S"'),
        ("12x", 'transport: timeout unit is not recognized: "12x"'),
        ("-1S", 'strconv.ParseUint: parsing "-1": invalid syntax'),
    ],
)
def test_malformed_timeouts(text: str, problem: str) -> None:
    with pytest.raises(RpcError) as caught:
        status.parse_timeout(text)
    assert (caught.value.code, caught.value.message) == (Code.INTERNAL, f"malformed grpc-timeout: {problem}")


def test_compression_survives_and_is_bounded() -> None:
    assert status.decompress(status.compress(b"x" * 1000), 1000) == b"x" * 1000
    with pytest.raises(RpcError, match="larger than max 999"):
        status.decompress(status.compress(b"x" * 1000), 999)
    with pytest.raises(RpcError, match="invalid header"):
        status.decompress(b"plain", 100)
    with pytest.raises(RpcError, match="unexpected EOF"):
        status.decompress(status.compress(b"x" * 1000)[:-3], 2000)


def test_go_quote() -> None:
    assert status.go_quote('a"b\\c\n\x01é') == '"a\\"b\\\\c\\n\\x01é"'


def test_a_context_tells_of_its_end_once() -> None:
    context = Context()
    told: list[int] = []
    context.on_cancel(lambda: told.append(1))
    context.on_cancel(lambda: told.append(2))
    context.cancel()
    context.cancel()
    assert told == [1, 2]
    context.on_cancel(lambda: told.append(3))
    assert told == [1, 2, 3]
    assert context.transport_info("anything") is None


def test_a_method_is_unary_or_a_stream() -> None:
    with pytest.raises(ValueError, match="exactly one"):
        Method("/a/b", bytes, bytes)


def test_windows_have_a_least_size() -> None:
    with pytest.raises(ValueError, match="smaller"):
        Limits(stream_window=1000)


def test_a_defect_at_one_deadline_leaves_the_others() -> None:
    class Call:
        answered = False

        def __init__(self, defect: bool) -> None:
            self.defect = defect

        def deadline_passed(self) -> None:
            self.answered = True
            if self.defect:
                raise AttributeError("defect")

    armed: list[float] = []
    deadlines = Deadlines(armed.append)
    good = Call(False)
    deadlines.add(5.0, Call(True))
    deadlines.add(6.0, good)
    assert armed == [5.0]
    with pytest.raises(AttributeError):
        deadlines.expire(5.5)
    assert armed == [5.0, 6.0]
    deadlines.expire(6.0)
    assert good.answered


@pytest.mark.parametrize(
    ("data", "speech"),
    [
        (b"", Speech.OPEN),
        (b"PRI * HTTP/2.0\r\n", Speech.OPEN),
        (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0", Speech.HTTP2),
        (b"GET / HT", Speech.OPEN),
        (b"GET / HTTP/1.1\r\n", Speech.HTTP1),
        (b"POST / HTTP/1.0\r\n", Speech.HTTP1),
        (b"G" * 5000, Speech.HTTP1),
        (b"\x16\x03\x01", Speech.NEITHER),
        (b"HELLO there\r\n", Speech.NEITHER),
    ],
)
def test_what_a_connection_speaks(data: bytes, speech: Speech) -> None:
    def handler(request: Any, responder: Any) -> None:
        raise AssertionError

    assert Server({}, handler).speaks(data) is speech
    assert Server({}).speaks(data) is Speech.HTTP2


class Quiet(asyncio.Transport):
    """A connection that says nothing and can be told apart."""

    def __init__(self, closed: list[Quiet]) -> None:
        super().__init__()
        self._closed = closed

    def close(self) -> None:
        self._closed.append(self)

    def is_closing(self):
        return self in self._closed


def test_connections_are_closed_in_the_order_they_came(monkeypatch: pytest.MonkeyPatch) -> None:
    """What a server does follows from what it was sent, not from addresses in its memory."""
    closed: list[Quiet] = []
    came = [Quiet(closed) for _ in range(30)]

    async def go() -> None:
        factories: list[Callable[[], asyncio.Protocol]] = []

        async def create_server(factory: Callable[[], asyncio.Protocol], **_: Any) -> Any:
            factories.append(factory)
            return SimpleNamespace(close=lambda: None)

        monkeypatch.setattr(asyncio.get_running_loop(), "create_server", create_server)
        server = Server({}, limits=Limits(preface_timeout=0))
        with socket.create_server(("127.0.0.1", 0)) as held:
            await server.listen("http://127.0.0.1:0", sock=held)
            for transport in came:
                factories[0]().connection_made(transport)
            await server.close()

    asyncio.run(go())
    assert closed == came


@pytest.mark.parametrize("most", [100_000, pytest.param(MOST_PONGS, marks=pytest.mark.nightly)])
def test_a_client_that_pings_and_takes_no_pongs_is_cut_off(
    monkeypatch: pytest.MonkeyPatch, most: int
) -> None:
    monkeypatch.setattr("gauntlet.api.wire.websocket.MOST_PONGS", most)
    written = bytearray()
    aborted: list[bool] = []
    transport: Any = SimpleNamespace(
        write=written.extend,
        get_write_buffer_size=lambda: len(written),
        abort=lambda: aborted.append(True),
        pause_reading=lambda: None,
        resume_reading=lambda: None,
    )
    owner: Any = SimpleNamespace(on_close=lambda: None)
    socket = WebSocket(transport, owner, 1000, Turns())
    ping = bytes((0x80 | 9, 0x80 | 125)) + bytes(4 + 125)
    while not aborted:
        socket.data_received(ping)
        assert len(written) < most + 200
