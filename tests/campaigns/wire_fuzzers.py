"""Hostile clients of many kinds against one listener, until a deadline; a program of its own.

    python wire_fuzzers.py PLAIN_PORT TLS_PORT SECONDS SEED [KIND ...]

Each kind has a few workers; each worker opens a connection, does its worst until it is cut off or has had
its share, and comes again. A worker draws from its own generator, `Random(f"{SEED}:{kind}:{number}")`.
The keys that are written begin with `fuzz/`, `hog/` or `bulk/`; nothing that is sent reaches others' keys.
Prints one JSON object: `shares`, by kind what a `Share` holds, and `phases`, who was at work when.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import json
import os
import random
import ssl
import sys
import time
from collections.abc import Callable, Coroutine
from dataclasses import asdict, dataclass, field
from itertools import count

import hpack
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire import frames
from gauntlet.api.wire.client_connection import request_head
from gauntlet.api.wire.hpack_cache import encode_headers
from gauntlet.api.wire.origin import Origin
from gauntlet.workloads.requests import Requests, World
from gauntlet.workloads.workload import Swarm

Fuzzer = Callable[["Worker"], Coroutine[None, None, None]]

TOGETHER = 0.25  # of the time
DRAWN_LONGER = 15  # times than other kinds: it makes the requests that reach the store
WORKERS = 2
PAUSE = 0.2
SHARE = 4 << 20
PATIENCE = 5.0

PUT = "/etcdserverpb.KV/Put"
RANGE = "/etcdserverpb.KV/Range"
WATCH = "/etcdserverpb.Watch/Watch"
GRANT = "/etcdserverpb.Lease/LeaseGrant"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
LARGE_KEY = b"fuzz/large"
# Calls that change nothing for others, and leave nothing behind that a compaction would not free.
HARMLESS = ("Range", "Put", "DeleteRange", "Txn", "LeaseRevoke", "LeaseTimeToLive", "MemberList", "Status")
BULK = 20_000  # keys of 250 bytes


class Connection:
    """A TCP connection, plain or TLS, that counts what it sends."""

    def __init__(self, worker: Worker, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.worker = worker
        self.reader = reader
        self.writer = writer
        self.encoder = hpack.Encoder()

    async def send(self, data: bytes) -> None:
        self.writer.write(data)
        self.worker.sent += len(data)
        async with asyncio.timeout(PATIENCE):
            await self.writer.drain()
        await asyncio.sleep(0)  # drain does not wait while the socket takes everything

    async def send_body(self, stream_id: int, data: bytes) -> None:
        """All of a stream's bytes, in frames, as far as the server's window of 1 MiB goes."""
        size = frames.DEFAULT_FRAME_SIZE
        for start in range(0, len(data), size):
            last = frames.END_STREAM if start + size >= len(data) else 0
            await self.send(frames.frame(frames.DATA, last, stream_id, data[start : start + size]))

    async def swallow(self, seconds: float) -> None:
        """Read and forget, until the end or for so long."""
        try:
            async with asyncio.timeout(seconds):
                while await self.reader.read(1 << 16):
                    pass
        except TimeoutError:
            pass

    async def answers(self, calls: int) -> None:
        """Until so many calls have ended."""
        while calls:
            word, flags, _ = frames.HEAD.unpack(await self.reader.readexactly(frames.HEADER_SIZE))
            await self.reader.readexactly(word >> 8)
            calls -= word & 0xFF == frames.HEADERS and flags & frames.END_STREAM

    def request(self, stream_id: int, path: str, message: bytes, end: bool = True) -> bytes:
        return self.headers(stream_id, path) + self.message(stream_id, message, end)

    def headers(self, stream_id: int, path: str, extra: tuple[tuple[str, str], ...] = ()) -> bytes:
        fields = [
            *((":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "fuzz")),
            *(("content-type", "application/grpc"), ("te", "trailers"), *extra),
        ]
        if extra:  # may be huge, and the encoder is slow
            block = encode_headers((name.encode(), value.encode()) for name, value in fields)
        else:
            block = self.encoder.encode(fields)
        return frames.header_frames(stream_id, block, False, frames.DEFAULT_FRAME_SIZE)

    def message(self, stream_id: int, message: bytes, end: bool = True) -> bytes:
        data = b"\0" + len(message).to_bytes(4, "big") + message
        return frames.frame(frames.DATA, frames.END_STREAM if end else 0, stream_id, data)


@dataclass
class Worker:
    """One hostile client."""

    fuzz: Fuzzer
    rng: random.Random
    ports: tuple[int, int]
    connections: int = 0
    sent: int = 0
    refused: int = 0
    open: list[asyncio.StreamWriter] = field(default_factory=list)
    ends: dict[tuple[int, int], float] = field(default_factory=dict)

    async def connect(self, tls: bool = False, secure_port: bool = False) -> Connection:
        """To the TLS port with a handshake (`tls`) or without one (`secure_port`), else to the plain one."""
        context = None
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            context.set_alpn_protocols(self.rng.choice((["h2"], ["http/1.1"], ["h2", "http/1.1"], ["x"])))
        async with asyncio.timeout(PATIENCE):
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", self.ports[tls or secure_port], ssl=context
            )
        self.connections += 1
        self.open.append(writer)
        ports = (writer.get_extra_info("sockname")[1], writer.get_extra_info("peername")[1])
        self.ends[ports] = time.monotonic()
        return Connection(self, reader, writer)

    async def http2(self, settings: tuple[tuple[int, int], ...] = ()) -> Connection:
        connection = await self.connect()
        await connection.send(frames.PREFACE + frames.settings(settings))
        return connection

    async def run(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds):
                while True:
                    await self._once()
                    await asyncio.sleep(PAUSE * (0.5 + self.rng.random()))
        except TimeoutError:
            pass

    async def _once(self) -> None:
        try:
            await self.fuzz(self)
        except OSError, EOFError, ssl.SSLError:  # cut off, which is what it came for (TimeoutError too)
            self.refused += 1
        finally:
            for writer in self.open:
                writer.transport.abort()
            self.open.clear()


def message(rng: random.Random) -> tuple[str, bytes]:
    """A path, and a request for it."""
    key = b"fuzz/%d" % rng.randrange(50)
    kinds = (
        (PUT, pb.PutRequest(key=key, value=rng.randbytes(rng.randrange(200)))),
        (RANGE, pb.RangeRequest(key=b"fuzz/", range_end=b"fuzz0", limit=5)),
        (WATCH, pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"hog/%d" % rng.randrange(50)))),
        (GRANT, pb.LeaseGrantRequest(TTL=2)),
    )
    path, request = rng.choice(kinds)
    return path, request.SerializeToString()


# HTTP/2.


async def continuation_flood(worker: Worker) -> None:
    connection = await worker.http2()
    block = connection.encoder.encode([(":method", "POST")])
    await connection.send(frames.frame(frames.HEADERS, 0, 1, block))
    size = worker.rng.choice((0, 1, 1024, frames.DEFAULT_FRAME_SIZE))
    piece = frames.frame(frames.CONTINUATION, 0, 1, b"\x00" * size)
    for _ in range(SHARE // len(piece)):
        await connection.send(piece)


async def rapid_reset(worker: Worker) -> None:
    connection = await worker.http2()
    for number in range(20_000):
        stream_id = 2 * number + 1
        path, body = message(worker.rng)
        ask = connection.request(stream_id, path, body, end=worker.rng.random() < 0.5)
        await connection.send(ask + frames.rst_stream(stream_id, 8))


async def cheap_frames(worker: Worker) -> None:
    """Frames that make work for nothing."""
    connection = await worker.http2()
    rng = worker.rng
    await connection.send(connection.headers(1, PUT))
    piece = rng.choice(
        (
            frames.ping(b"12345678"),
            frames.settings([(4, rng.randrange(1 << 20))]),
            frames.frame(frames.DATA, 0, 1),
            frames.frame(frames.PRIORITY, 0, 3, bytes(5)),
            frames.frame(0x42, 0, 0, b"?" * 10),
            frames.window_update(0, 1),
            frames.window_update(1, 1),
            frames.SETTINGS_ACK,
            frames.goaway(0, 0, b"bye" * 100),
        )
    )
    for _ in range(200):
        await connection.send(piece * 100)


async def window_games(worker: Worker) -> None:
    """Asks for much, lets nothing or next to nothing through, and moves the windows about."""
    rng = worker.rng
    first = rng.choice((0, 1, 10, frames.LARGEST_WINDOW))
    connection = await worker.http2(((4, first),))
    ask = pb.RangeRequest(key=LARGE_KEY).SerializeToString()
    for number in range(100):
        await connection.send(connection.request(2 * number + 1, RANGE, ask))
    for _ in range(50):
        stream_id = rng.randrange(0, 202)
        step = rng.choice((1, 1, 1, 0, 1000, frames.LARGEST_WINDOW))
        moves = (frames.window_update(stream_id, step), frames.settings([(4, rng.choice((0, 1, 70_000)))]))
        await connection.send(rng.choice(moves))
        await asyncio.sleep(0.02)


async def large_headers(worker: Worker) -> None:
    """One giant field, many fields, or few bytes that stand for many."""
    rng = worker.rng
    connection = await worker.http2()
    kind = rng.randrange(3)
    if kind == 0:
        await connection.send(connection.headers(1, PUT, (("x-giant", "g" * (1 << 20)),)))
    elif kind == 1:
        await connection.send(connection.headers(1, PUT, tuple((f"x-{n}", "v") for n in range(20_000))))
    else:
        # A field of 4,000 bytes in the dynamic table, and then a block that names it 10,000 times.
        field = connection.encoder.encode([("x-bomb", "b" * 4000)])
        bomb = field + connection.encoder.encode([("x-bomb", "b" * 4000)]) * 10_000
        await connection.send(frames.header_frames(1, bomb, True, frames.DEFAULT_FRAME_SIZE))
    await connection.swallow(1.0)


async def many_streams(worker: Worker) -> None:
    """As many calls as go into a connection, none of which is finished or waited for."""
    connection = await worker.http2()
    whole = bytearray()
    for number in range(2000):
        path, body = message(worker.rng)
        stream_id = 2 * number + 1
        if worker.rng.random() < 0.5:
            whole += connection.headers(stream_id, path)
        else:
            whole += connection.request(stream_id, path, body)
    for start in range(0, len(whole), 1 << 16):
        await connection.send(bytes(whole[start : start + (1 << 16)]))
    await connection.swallow(worker.rng.random() * 2)


async def torn_messages(worker: Worker) -> None:
    """gRPC messages that announce much and never end."""
    connection = await worker.http2()
    for number in range(40):
        stream_id = 2 * number + 1
        announced = worker.rng.choice((1 << 20, (2 << 20) - 1, 1 << 31, (1 << 32) - 1))
        data = b"\0" + announced.to_bytes(4, "big") + bytes(10_000)
        await connection.send(
            connection.headers(stream_id, PUT) + frames.frame(frames.DATA, 0, stream_id, data)
        )
    await connection.swallow(2.0)


async def watch_hog(worker: Worker) -> None:
    """Many watchers of keys that change all the time, and nobody who reads."""
    connection = await worker.http2(((4, frames.LARGEST_WINDOW),))
    await connection.send(frames.window_update(0, frames.LARGEST_WINDOW - frames.DEFAULT_WINDOW))
    await connection.send(connection.headers(1, WATCH))
    create = pb.WatchCreateRequest(key=b"hog/", range_end=b"hog0", prev_kv=True)
    ask = pb.WatchRequest(create_request=create).SerializeToString()
    for _ in range(100):
        await connection.send(connection.message(1, ask, end=False))
    for number in range(50):
        put = pb.PutRequest(key=b"hog/%d" % number, value=bytes(500)).SerializeToString()
        await connection.send(connection.request(2 * number + 3, PUT, put))
        await asyncio.sleep(0.05)


async def slow_reader(worker: Worker) -> None:
    """Windows wide open, a socket that is read a few bytes at a time."""
    connection = await worker.http2(((4, frames.LARGEST_WINDOW),))
    connection.writer.transport.pause_reading()  # type: ignore[attr-defined]  # a socket's transport can
    await connection.send(frames.window_update(0, frames.LARGEST_WINDOW - frames.DEFAULT_WINDOW))
    ask = pb.RangeRequest(key=LARGE_KEY).SerializeToString()
    for number in range(200):
        await connection.send(connection.request(2 * number + 1, RANGE, ask))
    await asyncio.sleep(2.0)
    connection.writer.transport.resume_reading()  # type: ignore[attr-defined]  # a socket's transport can
    for _ in range(20):
        await connection.reader.read(1000)
        await asyncio.sleep(0.05)


async def half_closed(worker: Worker) -> None:
    """Shuts its half somewhere in a conversation, and stays."""
    rng = worker.rng
    connection = await worker.connect()
    path, body = message(rng)
    whole = frames.PREFACE + frames.settings([]) + connection.request(1, path, body)
    await connection.send(whole[: rng.randrange(len(whole) + 1)])
    if rng.random() < 0.7:
        connection.writer.write_eof()
    await connection.swallow(rng.random() * 3)


async def garbage_after_preface(worker: Worker) -> None:
    rng = worker.rng
    connection = await worker.connect()
    await connection.send(frames.PREFACE + (frames.settings([]) if rng.random() < 0.7 else b""))
    for _ in range(50):
        if rng.random() < 0.5:
            await connection.send(rng.randbytes(rng.randrange(1, 2000)))
        else:
            junk = rng.randbytes(rng.randrange(100))
            stream_id = rng.choice((0, 1, 2, 3, rng.getrandbits(31)))
            await connection.send(frames.frame(rng.randrange(12), rng.getrandbits(8), stream_id, junk))


def mutate(rng: random.Random, whole: bytes) -> bytes:
    """Flips, drops, doubles and inserts a little of it."""
    data = bytearray(whole)
    for _ in range(rng.choice((1, 1, 2, 3, 8))):
        at = rng.randrange(len(data))
        kind = rng.randrange(5)
        if kind == 0:
            data[at] ^= 1 << rng.randrange(8)
        elif kind == 1:
            data[at] = rng.choice((0, 1, 0x7F, 0x80, 0xFF))
        elif kind == 2:
            del data[at : at + rng.randrange(1, 20)]
        elif kind == 3:
            data[at:at] = data[at : at + rng.randrange(1, 60)]
        else:
            data[at:at] = rng.randbytes(rng.randrange(1, 9))
        if not data:
            break
    return bytes(data)


async def mutated_conversation(worker: Worker) -> None:
    """What a good client would say, a little wrong, in pieces of any size."""
    rng = worker.rng
    connection = await worker.connect()
    whole = frames.settings([(3, 100), (4, 65_535)]) + frames.window_update(0, 1 << 20)
    for number in range(rng.randrange(1, 10)):
        path, body = message(rng)
        whole += connection.request(2 * number + 1, path, body, end=rng.random() < 0.8)
    whole = frames.PREFACE + mutate(rng, whole)
    while whole:
        size = rng.choice((1, 9, 30, 1000))
        await connection.send(whole[:size])
        whole = whole[size:]
    await connection.swallow(rng.random())


# HTTP/1.1.

PAGES = (
    "/health",
    "/version",
    "/metrics",
    "/v3/kv/put",
    "/v3/kv/range",
    "/v3/watch",
    "/debug/vars",
    "/nothing",
)
JSON = ('{"key":"ZnV6eg==","value":"AA=="}', "{}", "[" * 3000, '{"key":' + '{"a":' * 2000, "null", '"', "")


def http1_request(rng: random.Random) -> bytes:
    body = rng.choice(JSON).encode()
    verb = rng.choice(("GET", "POST", "PUT", "HEAD", "OPTIONS", "G\x00T", "PRI"))
    lines = [
        f"{verb} {rng.choice(PAGES)} HTTP/1.{rng.choice('0119')}",
        "Host: fuzz",
        rng.choice(
            (f"Content-Length: {len(body)}", "Transfer-Encoding: chunked", "Content-Length: -1", "X: y")
        ),
        rng.choice(
            ("Connection: keep-alive", "Connection: close", "Upgrade: websocket\r\nConnection: Upgrade")
        ),
        rng.choice(("Expect: 100-continue", "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAA", "A: b")),
    ]
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + body


async def http1_garbage(worker: Worker) -> None:
    rng = worker.rng
    connection = await worker.connect()
    for _ in range(rng.randrange(1, 30)):
        request = http1_request(rng)
        await connection.send(mutate(rng, request) if rng.random() < 0.7 else request)
    await connection.swallow(rng.random())


async def http1_endless(worker: Worker) -> None:
    """Lines, headers, bodies and chunks without an end."""
    rng = worker.rng
    connection = await worker.connect()
    start, piece = rng.choice(
        (
            (b"GET /", b"a" * 8192),
            (b"GET / HTTP/1.1\r\nX: ", b"a" * 8192),
            (b"GET / HTTP/1.1\r\n", b"X-Many: y\r\n" * 500),
            (
                b"POST /v3/kv/put HTTP/1.1\r\nHost: f\r\nTransfer-Encoding: chunked\r\n\r\n",
                b"1\r\n{\r\n" * 500,
            ),
            (
                b"POST /v3/kv/put HTTP/1.1\r\nHost: f\r\nTransfer-Encoding: chunked\r\n\r\n",
                b"1;" + b"x" * 9000,
            ),
            (
                b"POST /v3/kv/put HTTP/1.1\r\nHost: f\r\nContent-Length: 99999999999\r\n\r\n",
                b'{"key":"' + b"A" * 9000,
            ),
            (b"", b"GET /health HTTP/1.1\r\nHost: f\r\n\r\n" * 200),
        )
    )
    await connection.send(start)
    for _ in range(SHARE // len(piece)):
        await connection.send(piece)


async def http1_slow(worker: Worker) -> None:
    """A header, byte by byte."""
    connection = await worker.connect()
    for byte in http1_request(worker.rng):
        await connection.send(bytes([byte]))
        await asyncio.sleep(0.02)


# TLS.


async def tls_garbage(worker: Worker) -> None:
    """No handshake, half a handshake, or rubbish behind a good one."""
    rng = worker.rng
    kind = rng.randrange(4)
    if kind == 3:
        connection = await worker.connect(tls=True)
        await connection.send(rng.choice((rng.randbytes(2000), frames.PREFACE, http1_request(rng))))
    else:
        hello = client_hello()
        connection = await worker.connect(secure_port=True)
        torn = mutate(rng, hello)[: rng.randrange(1, len(hello))]
        oversized = b"\x16\x03\x01\x40\x00" + rng.randbytes(300)
        await connection.send((rng.randbytes(rng.randrange(1, 4000)), torn, oversized)[kind])
    await connection.swallow(rng.random())


def client_hello() -> bytes:
    """The first record of a real handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        context.wrap_bio(incoming, outgoing).do_handshake()
    except ssl.SSLWantReadError:
        pass
    return outgoing.read()


# Much work for few bytes, all of it well formed.


async def drawn_requests(worker: Worker) -> None:
    """Requests as the workload `api` draws them, many at a time, as fast as they are answered."""
    rng = worker.rng
    world = World(b"fuzz/drawn/", b"fuzz/drawn0", [b"fuzz/drawn/%d" % number for number in range(8)])
    requests = Requests(world, Swarm(rng.getrandbits(32)), rng)
    methods = rng.choices([method for method in services.values() if method.name in HARMLESS], k=500)
    drawn = [
        (
            request_head(Origin.parse("http://fuzz:1"), method.path, None, ()),
            requests.fill(method.request()).SerializeToString(),
        )
        for method in methods
    ]
    small = [(head, body) for head, body in drawn if len(body) < 1000]
    connection = await worker.http2(((4, frames.LARGEST_WINDOW),))
    await connection.send(frames.window_update(0, frames.LARGEST_WINDOW - frames.DEFAULT_WINDOW))
    stream_ids = count(1, 2)
    for _ in range(25):
        calls = [
            frames.frame(frames.HEADERS, frames.END_HEADERS, stream_id, head)
            + connection.message(stream_id, body)
            for (head, body), stream_id in zip(rng.choices(small, k=200), stream_ids, strict=False)
        ]
        await connection.send(b"".join(calls))
        await connection.answers(len(calls))


async def gzip_members(worker: Worker) -> None:
    """A small message out of a hundred thousand parts."""
    connection = await worker.http2()
    packed = gzip.compress(b"") * 100_000
    whole = b"\1" + len(packed).to_bytes(4, "big") + packed
    await connection.send(connection.headers(1, RANGE, (("grpc-encoding", "gzip"),)))
    await connection.send_body(1, whole)
    await connection.swallow(1.0)


async def tiny_messages(worker: Worker) -> None:
    """Renewals of five bytes each."""
    connection = await worker.http2()
    await connection.send(connection.headers(1, KEEP_ALIVE))
    await connection.send_body(1, bytes(1 << 20))
    await connection.swallow(1.0)


async def greedy_reads(worker: Worker) -> None:
    """Everything at once, in every order, as hashes and as JSON."""
    rng = worker.rng
    connection = await worker.http2(((4, frames.LARGEST_WINDOW),))
    await connection.send(frames.window_update(0, frames.LARGEST_WINDOW - frames.DEFAULT_WINDOW))
    every = {"key": b"bulk/", "range_end": b"bulk0"}
    txn = pb.TxnRequest(
        success=[pb.RequestOp(request_range=pb.RangeRequest(**every, limit=1, sort_target=4))] * 20
    )
    asks = (
        (RANGE, pb.RangeRequest(**every)),
        (RANGE, pb.RangeRequest(**every, limit=1, sort_order="DESCEND", sort_target="VALUE")),
        ("/etcdserverpb.KV/Txn", txn),
        ("/etcdserverpb.Maintenance/HashKV", pb.HashKVRequest()),
        ("/etcdserverpb.Maintenance/Hash", pb.HashRequest()),
    )
    for number in range(10):
        path, ask = rng.choice(asks)
        await connection.send(connection.request(2 * number + 1, path, ask.SerializeToString()))
    json_reader = await worker.connect()
    everything = b'{"key":"YnVsay8=","range_end":"YnVsazA="}'
    await json_reader.send(http1_post("/v3/kv/range", everything))
    await connection.swallow(1.0)


async def greedy_txns(worker: Worker) -> None:
    """Each writes one key, after a look at everything there is, again and again."""
    rng = worker.rng
    connection = await worker.http2()
    every = {"key": b"bulk/", "range_end": b"bulk0"}
    put = pb.RequestOp(request_put=pb.PutRequest(key=b"fuzz/txn"))
    large = pb.RequestOp(request_range=pb.RangeRequest(key=LARGE_KEY))
    last = pb.RequestOp(request_range=pb.RangeRequest(**every, limit=1, sort_order="DESCEND", sort_target=4))
    many = pb.RequestOp(request_txn=pb.TxnRequest(success=[large] * 60))
    asks = (
        pb.TxnRequest(
            compare=[
                pb.Compare(**every, target="VALUE", result="NOT_EQUAL", value=b"%d" % n) for n in range(128)
            ],
            success=[put],
        ),
        pb.TxnRequest(success=[put, *[last] * 60]),
        pb.TxnRequest(success=[put, *[many] * 60]),
    )
    for number in range(3):
        await connection.send(connection.headers(2 * number + 1, "/etcdserverpb.KV/Txn"))
        body = rng.choice(asks).SerializeToString()
        await connection.send_body(2 * number + 1, b"\0" + len(body).to_bytes(4, "big") + body)
    await connection.swallow(2.0)


async def crowded_connection(worker: Worker) -> None:
    """Two thousand watches of one key, in streams of their own that want a leader; nobody reads what they are
    told, their windows move to and fro, and then they are all gone."""
    connection = await worker.http2(((4, 0),))
    watch = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"hog/hot")).SerializeToString()
    for number in range(2000):
        stream_id = 2 * number + 1
        head = connection.headers(stream_id, WATCH, (("hasleader", "true"),))
        await connection.send(head + connection.message(stream_id, watch, end=False))
    put = pb.PutRequest(key=b"hog/hot", value=bytes(200_000)).SerializeToString()
    for number in range(3):
        stream_id = 2 * number + 4001
        await connection.send(connection.headers(stream_id, PUT))
        await connection.send_body(stream_id, b"\0" + len(put).to_bytes(4, "big") + put)
    for _ in range(10):
        await connection.send(frames.settings([(4, size & 1) for size in range(2700)]))
    await connection.swallow(1.0)


async def json_tokens(worker: Worker) -> None:
    """Millions of small values, known and unknown, in one request and as many requests of one stream."""
    path, body = worker.rng.choice(
        (
            ("/v3/kv/range", b'{"x":[' + b"0," * (2 << 20) + b"0]}"),
            ("/v3/kv/txn", b'{"success":[' + b"{}," * (1 << 20) + b"{}]}"),
            ("/v3/watch", b"{}" * (1 << 15)),
        )
    )
    connection = await worker.connect()
    head = http1_post(path, b"", len(body))
    for start in range(0, len(body), 1 << 16):
        await connection.send(head + body[start : start + (1 << 16)])
        head = b""
    await connection.swallow(1.0)


async def unfinished_json(worker: Worker) -> None:
    """Bodies of many streams that never end."""
    connection = await worker.http2()
    piece = frames.DEFAULT_FRAME_SIZE
    for number in range(100):
        stream_id = 2 * number + 1
        fields = (
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", b"/v3/kv/put"),
            (b":authority", b"f"),
        )
        await connection.send(frames.header_frames(stream_id, encode_headers(fields), False, piece))
        for _ in range(50):
            await connection.send(frames.frame(frames.DATA, 0, stream_id, b" " * piece))
    await connection.swallow(1.0)


async def pipelined_answers(worker: Worker) -> None:
    """Small requests for large answers, none of which is taken."""
    connection = await worker.connect()
    connection.writer.transport.pause_reading()  # type: ignore[attr-defined]  # a socket's transport can
    ask = http1_post("/v3/kv/range", b'{"key":"%b"}' % base64.b64encode(LARGE_KEY))
    for _ in range(SHARE // len(ask) // 100):
        await connection.send(ask * 100)


async def endless_trailers(worker: Worker) -> None:
    connection = await worker.connect()
    await connection.send(http1_post("/v3/kv/put", b"", None) + b"2\r\n{}\r\n0\r\n")
    for number in range(SHARE // 1000):
        await connection.send(b"X-%d: %b\r\n" % (number, b"t" * 1000))


async def socket_pings(worker: Worker) -> None:
    """Pings whose answers nobody takes, or a value that never ends."""
    connection = await worker.connect()
    lines = (
        "GET /v3/watch HTTP/1.1",
        "Host: fuzz",
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
    )
    await connection.send("".join(f"{line}\r\n" for line in (*lines, "")).encode())
    connection.writer.transport.pause_reading()  # type: ignore[attr-defined]  # a socket's transport can
    opcode, payload = worker.rng.choice(((0x89, b"p" * 100), (0x81, b'{"' + b"v" * 98)))
    ping = bytes((opcode, 0x80 | len(payload))) + bytes(4) + payload
    for _ in range(4 * SHARE // len(ping) // 100):
        await connection.send(ping * 100)


async def idle_crowd(worker: Worker) -> None:
    """As many connections as one may have, that say nothing."""
    for _ in range(300):
        await worker.connect()
    await asyncio.sleep(1.0)


def http1_post(path: str, body: bytes, length: int | None = -1) -> bytes:
    """`length` of the body if that is not all of it; None for chunks."""
    size = "Transfer-Encoding: chunked" if length is None else f"Content-Length: {max(length, len(body))}"
    return f"POST {path} HTTP/1.1\r\nHost: fuzz\r\n{size}\r\n\r\n".encode() + body


FUZZERS: tuple[Fuzzer, ...] = (
    *(continuation_flood, rapid_reset, cheap_frames, window_games, large_headers, many_streams),
    *(torn_messages, watch_hog, slow_reader, half_closed, garbage_after_preface, mutated_conversation),
    *(http1_garbage, http1_endless, http1_slow, tls_garbage),
    *(drawn_requests, gzip_members, tiny_messages, greedy_reads, greedy_txns, json_tokens, unfinished_json),
    *(pipelined_answers, endless_trailers, socket_pings, idle_crowd, crowded_connection),
)


async def seed(worker: Worker) -> None:
    """What the greedy ask for: a large value, and many keys."""
    connection = await worker.http2()
    put = pb.PutRequest(key=LARGE_KEY, value=bytes(200_000)).SerializeToString()
    await connection.send(connection.headers(1, PUT) + frames.window_update(0, 1 << 20))
    await connection.send_body(1, b"\0" + len(put).to_bytes(4, "big") + put)
    for number in range(BULK // 100):
        puts = [pb.PutRequest(key=b"bulk/%d/%d" % (number, at), value=bytes(250)) for at in range(100)]
        txn = pb.TxnRequest(success=[pb.RequestOp(request_put=one) for one in puts])
        stream_id = 2 * number + 3
        await connection.send(connection.headers(stream_id, "/etcdserverpb.KV/Txn"))
        body = txn.SerializeToString()
        await connection.send_body(stream_id, b"\0" + len(body).to_bytes(4, "big") + body)
        await asyncio.sleep(0.02)
    await connection.swallow(1.0)
    worker.open.pop().transport.abort()


@dataclass
class Share:
    """What a kind had: connections, how many of them were cut off, bytes sent, and for the ports of both ends
    when they were last connected. Times are those of `time.monotonic`."""

    connections: int = 0
    refused: int = 0
    sent: int = 0
    ends: list[tuple[int, int, float]] = field(default_factory=list)


async def campaign(
    ports: tuple[int, int], seconds: float, chosen: str, names: list[str]
) -> dict[str, object]:
    """One kind after the other, then all together."""
    await seed(Worker(seed, random.Random(chosen), ports))
    kinds = {
        fuzz.__name__: [
            Worker(fuzz, random.Random(f"{chosen}:{fuzz.__name__}:{number}"), ports)
            for number in range(WORKERS)
        ]
        for fuzz in FUZZERS
        if not names or fuzz.__name__ in names
    }
    everybody = [worker for workers in kinds.values() for worker in workers]
    weights = {name: DRAWN_LONGER if name == drawn_requests.__name__ else 1 for name in kinds}
    parts = {name: (1 - TOGETHER) * weight / sum(weights.values()) for name, weight in weights.items()}
    phases = {}
    for name, workers in (*kinds.items(), ("all together", everybody)):
        began = time.monotonic()
        await asyncio.gather(*(worker.run(seconds * parts.get(name, TOGETHER)) for worker in workers))
        phases[name] = (began, time.monotonic())
    shares = {name: Share() for name in kinds}
    for worker in everybody:
        share = shares[worker.fuzz.__name__]
        share.connections += worker.connections
        share.refused += worker.refused
        share.sent += worker.sent
        share.ends += [(*ports, when) for ports, when in worker.ends.items()]
    return {"shares": {name: asdict(share) for name, share in shares.items()}, "phases": phases}


if __name__ == "__main__":
    os.nice(10)  # what it costs others to make all this is not what is measured
    plain, secure, limit, chosen_seed, *wanted = sys.argv[1:]
    print(json.dumps(asyncio.run(campaign((int(plain), int(secure)), float(limit), chosen_seed, wanted))))
