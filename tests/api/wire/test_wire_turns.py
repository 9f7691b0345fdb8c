"""One client's burst does not keep the others waiting, and answers that nobody takes are not made."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from itertools import groupby
from types import SimpleNamespace
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire import frames
from gauntlet.api.wire.calls import MESSAGES_A_LOOK
from gauntlet.api.wire.connection import FRAMES_A_LOOK, Connection
from gauntlet.api.wire.deadlines import Deadlines
from gauntlet.api.wire.grpc import Dispatcher
from gauntlet.api.wire.hpack_cache import encode_headers
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.sender import ANSWERS
from gauntlet.api.wire.stream import Stream
from gauntlet.api.wire.turns import BRIEF, FAVOR, LEFT_OVER, SHARE, SLICE, Turns
from gauntlet.api.wire.types import Method
from gauntlet.api.wire.websocket import WebSocket

PUT = "/etcdserverpb.KV/Put"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"


class Loop:
    """A clock that stands still but for what `work` adds, and turns that are taken by hand."""

    def __init__(self) -> None:
        self.now = 0.0
        self.next: list[Callable[[], None]] = []
        self.reported: list[Exception] = []
        self.turns = Turns(lambda: self.now, self.next.append, self.reported.append)

    def turn(self) -> None:
        ready = self.next[:]
        del self.next[:]
        for work in ready:
            work()


def test_a_burst_is_read_as_far_as_the_turn_has_time(frame_clients: Callable[[], Any]) -> None:
    client, loop = frame_clients(), Loop()
    seen: list[int] = []

    def accept(connection: Connection, stream_id: int, head: Any, ended: bool) -> None:
        seen.append(Stream(connection, stream_id, head, ended).id)
        loop.now += SHARE / 100

    connection = Connection(accept, lambda: None, Limits(), turns=loop.turns)
    count = 1000
    burst = client.opening() + b"".join(client.request(2 * n + 1, PUT, end=True) for n in range(count))
    connection.receive(burst, 0.0)
    pieces = [len(seen)]
    while connection.unparsed:
        loop.turns.later(lambda: connection.receive(b"", 0.0))
        loop.turn()
        pieces.append(len(seen) - sum(pieces))
    assert 10 <= max(pieces) <= 10 + FRAMES_A_LOOK
    assert seen == list(range(1, 2 * count, 2))
    while loop.turns.begin():
        loop.now += SLICE
    more = range(2 * count + 1, 2 * count + 201, 2)
    connection.receive(b"".join(client.request(stream_id, PUT, end=True) for stream_id in more), 0.0)
    assert len(seen) == count  # nothing more in this turn


def test_tiny_messages_of_one_stream_take_turns(frame_clients: Callable[[], Any]) -> None:
    """Each costs five bytes to send. They are handed on in order, and then the end of the stream."""
    client, loop = frame_clients(), Loop()
    seen: list[object] = []

    class Receiver:
        def on_message(self, message: Any) -> None:
            seen.append(message)
            loop.now += SHARE / 100

        def on_half_close(self) -> None:
            seen.append("end")

        def on_cancel(self) -> None:
            raise AssertionError

    method = Method(KEEP_ALIVE, pb.WatchRequest, pb.WatchResponse, stream=lambda _: Receiver())
    deadlines = Deadlines(lambda when: None)
    dispatcher = Dispatcher({KEEP_ALIVE: method}, None, Limits(), deadlines)
    connection = Connection(dispatcher.accept, lambda: None, Limits(), turns=loop.turns)
    connection.receive(client.opening() + client.request(1, KEEP_ALIVE), 0.0)
    loop.now += FAVOR
    connection.receive(frames.frame(frames.DATA, frames.END_STREAM, 1, bytes(5 * 1000)), 0.0)
    turns = 0
    while "end" not in seen:
        before = len(seen)
        loop.turn()
        turns += 1
        assert len(seen) - before <= 10 + MESSAGES_A_LOOK
    assert len(seen) == 1001
    assert 30 < turns < 100


def test_a_call_that_is_answered_leaves_nothing_for_the_collector(frame_clients: Callable[[], Any]) -> None:
    client = frame_clients()
    method = Method(PUT, pb.PutRequest, pb.PutResponse, unary=lambda context, request, reply: reply(b""))
    dispatcher = Dispatcher({PUT: method}, None, Limits(), Deadlines(lambda when: None))
    connection = Connection(dispatcher.accept, lambda: None, Limits())
    connection.receive(client.opening() + client.request(1, PUT), 0.0)
    call = connection.streams[1]
    connection.receive(frames.frame(frames.DATA, frames.END_STREAM, 1, bytes(5)), 0.0)
    unheld = object()
    counts = sys.getrefcount(call), sys.getrefcount(unheld)
    assert counts[0] == counts[1]


def test_long_work_takes_turns_with_other_work_and_what_has_just_come_is_not_behind_it() -> None:
    loop = Loop()
    done: list[str] = []

    def long(name: str) -> Iterator[None]:
        for _ in range(100):
            loop.now += SLICE / 4
            done.append(name)
            yield

    for name in "abc":
        loop.turns.run(long(name))
    while loop.next:
        began = loop.now
        loop.turn()
        assert loop.now - began <= LEFT_OVER + SLICE
        assert not loop.next or loop.turns.begin()  # for what arrives now
    assert sorted(done) == ["a"] * 100 + ["b"] * 100 + ["c"] * 100
    assert max(len(list(group)) for _, group in groupby(done)) <= 5


def test_turns_are_brief_only_while_somebody_asks_for_little(frame_clients: Callable[[], Any]) -> None:
    loop = Loop()

    def endless() -> Iterator[None]:
        while True:
            loop.now += SLICE / 100
            yield

    def turn_after(calls: int) -> float:
        client, connection = frame_clients(), Connection(Stream, lambda: None, Limits(), turns=loop.turns)
        connection.receive(
            client.opening() + b"".join(client.request(2 * n + 1, PUT) for n in range(calls)), 0.0
        )
        began = loop.now
        loop.turn()
        return loop.now - began

    loop.turns.run(endless())
    assert turn_after(calls=5) > 0.9 * SLICE
    assert turn_after(calls=1) < 1.1 * SLICE * BRIEF
    loop.now += FAVOR
    assert turn_after(calls=0) > 0.9 * SLICE


def test_a_defect_ends_only_the_work_it_is_in() -> None:
    loop = Loop()
    done: list[int] = []

    def broken() -> None:
        raise KeyError("broken")

    for work in (broken, lambda: done.append(1), broken, lambda: done.append(2)):
        loop.turns.later(work)
    loop.turn()
    assert done == [1, 2]
    assert [type(error) for error in loop.reported] == [KeyError, KeyError]


def test_calls_wait_while_their_client_takes_no_answers(
    server: Any, frame_client: Any, eventually: Callable[[Callable[[], Any]], None]
) -> None:
    """Its windows are shut. Once they open, every call is made and answered."""
    size = 1_000_000
    count = 12
    put = pb.PutRequest(key=b"k", value=bytes(size))
    with server.connect() as sock:
        sock.sendall(frame_client.opening([(4, 0)]))
        for number in range(count):
            stream_id = 2 * number + 1
            body = b"\0" + put.ByteSize().to_bytes(4, "big") + put.SerializeToString()
            sock.sendall(frame_client.request(stream_id, PUT))
            for start in range(0, len(body), 1 << 14):
                last = frames.END_STREAM if start + (1 << 14) >= len(body) else 0
                sock.sendall(frames.frame(frames.DATA, last, stream_id, body[start : start + (1 << 14)]))
        enough = ANSWERS // size + 1
        eventually(lambda: len(server.service.contexts) >= enough)
        sock.sendall(frames.ping(b"fence..."))
        data = b""
        while frames.ping(b"fence...", ack=True) not in data:
            data += sock.recv(1 << 16)
        assert len(server.service.contexts) == enough
        sock.sendall(frames.settings([(4, 2 * size)]) + frames.window_update(0, 2 * count * size))
        left = count * size - len(data)
        while left > 0:
            left -= len(sock.recv(1 << 16))
    assert len(server.service.contexts) == count


def test_a_burst_of_socket_frames_waits_for_its_turns() -> None:
    """Until they are looked at nothing more is read, and what the owner pauses stays so."""
    loop = Loop()
    reading = [True]
    transport: Any = SimpleNamespace(
        pause_reading=lambda: reading.append(False), resume_reading=lambda: reading.append(True)
    )
    heard: list[bytes] = []

    def take(payload: bytes) -> None:
        heard.append(payload)
        loop.now += SLICE / 10

    owner: Any = SimpleNamespace(on_message=take)
    socket = WebSocket(transport, owner, 1000, loop.turns)
    frame = bytes((0x81, 0x82)) + bytes(4) + b"{}"
    socket.data_received(frame * 1000)
    while len(heard) < 1000:
        assert not reading[-1]
        before = len(heard)
        loop.turn()
        assert len(heard) - before <= 10 * LEFT_OVER / SLICE + 10
    assert reading[-1]
    socket.pause()
    socket.data_received(frame)
    assert len(heard) == 1001
    assert not reading[-1]


def test_who_has_had_nothing_does_not_stand_behind_those_who_go_on() -> None:
    loop = Loop()
    done: list[str] = []

    def work(name: str, steps: int) -> Iterator[None]:
        for _ in range(steps):
            loop.now += SLICE
            done.append(name)
            yield

    for number in range(100):
        loop.turns.run(work(f"long {number}", 100))
    for _ in range(200):
        loop.turn()
    while loop.turns.begin():
        loop.now += SLICE
    loop.turns.run(work("short", 1))
    assert "short" not in done
    loop.turn()
    assert "short" in done
    before = len(done)
    loop.turn()
    assert len(done) > before


def test_the_headers_of_open_calls_are_bounded(frame_clients: Callable[[], Any]) -> None:
    connection = Connection(Stream, lambda: None, Limits(open_header_bytes=200_000))
    connection.receive(frame_clients().opening(), 0.0)
    fields = {b":method": b"POST", b":scheme": b"http", b":path": b"/", b"x-large": b"x" * 10_000}

    def call(stream_id: int) -> bytes:
        return frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, encode_headers(fields.items()))

    connection.receive(b"".join(call(each) + frames.rst_stream(each, 8) for each in range(1, 200, 2)), 0.0)
    assert not connection.closing
    connection.receive(b"".join(map(call, range(201, 250, 2))), 0.0)
    assert b"the headers of open calls are too large" in connection.sender.take()


def test_thousands_of_windows_that_open_by_a_byte_take_turns(frame_clients: Callable[[], Any]) -> None:
    client, connection = frame_clients(), Connection(Stream, lambda: None, Limits())
    calls = b"".join(client.request(2 * n + 1, PUT) for n in range(1000))
    connection.receive(client.opening() + frames.settings([(4, 0)]) + calls, 0.0)
    for stream in connection.streams.values():
        connection.send_data(stream, b"x")
    connection.receive(frames.settings([(4, 1)]), 0.0)
    assert connection.sender.backlog > 800
    for _ in range(20):
        connection.sender.refill()
    assert connection.sender.backlog == 0


def test_a_piece_gets_no_longer_by_the_work_that_it_starts() -> None:
    loop = Loop()

    def outer() -> Iterator[None]:
        for _ in range(100):
            loop.now += SLICE / 10
            loop.turns.run(iter(()))
            yield

    loop.turns.run(outer())
    assert loop.now < 1.2 * SLICE
