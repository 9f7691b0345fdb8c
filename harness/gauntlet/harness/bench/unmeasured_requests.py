"""The requests that the harness itself sends around a measurement. All may raise RpcError."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from statistics import median
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.etcd_connections import Dialer
from gauntlet.harness.bench.loads import RANGE, SETUP_SECONDS, TXN, Sizes
from gauntlet.harness.targets import Member
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from google.protobuf.message import Message

STATUS: Final = "/etcdserverpb.Maintenance/Status"
SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"
LONGEST: Final = 120.0  # seconds
FILL: Final = 100  # keys written in one transaction
FILL_BYTES: Final = 1 << 20
CALLERS: Final = 8
PROBES: Final = 5
STATUS_SECONDS: Final = 5.0


async def concurrently(work: Iterable[Coroutine[Any, Any, None]]) -> None:
    """Awaits all coroutines. After the first error, the others are cancelled and waited for."""
    tasks = [asyncio.create_task(coroutine) for coroutine in work]
    try:
        for finished in asyncio.as_completed(tasks):
            await finished
    finally:
        await ended(*tasks)


async def send_all(to: Http2Channel, path: str, requests: Iterator[Message]) -> None:
    """Sends the requests as unary calls, several at a time."""

    async def send() -> None:
        for request in requests:
            await to.unary(path, request.SerializeToString(), SETUP_SECONDS)

    await concurrently(send() for _ in range(CALLERS))


async def write_keys(to: Http2Channel, sizes: Sizes, key_of: Callable[[int], bytes] | None = None) -> None:
    """Writes every key once: in large transactions, or key by key for stores that serve only Kubernetes.

    `key_of` maps a number to its key. By default, the keys are those of the built-in loads.
    """
    key = key_of or sizes.key
    value = bytes(sizes.value_size)
    many = max(1, min(FILL, FILL_BYTES // max(sizes.value_size + sizes.key_size, 1)))
    numbers = iter(range(sizes.keys))

    def put(number: int) -> pb.RequestOp:
        return pb.RequestOp(request_put=pb.PutRequest(key=key(number), value=value))

    async def key_by_key() -> None:
        for number in numbers:
            read = pb.RangeRequest(key=key(number))
            found = pb.RangeResponse.FromString(
                await to.unary(RANGE, read.SerializeToString(), SETUP_SECONDS)
            )
            unchanged = pb.Compare(key=read.key, target=pb.Compare.MOD, result=pb.Compare.EQUAL)
            request = pb.TxnRequest(compare=[unchanged], success=[put(number)])
            if found.kvs:
                request.compare[0].mod_revision = found.kvs[0].mod_revision
                request.failure.add(request_range=read)
            await to.unary(TXN, request.SerializeToString(), SETUP_SECONDS)

    parts = (range(first, min(first + many, sizes.keys)) for first in range(0, sizes.keys, many))
    try:
        await send_all(to, TXN, (pb.TxnRequest(success=map(put, part)) for part in parts))
    except RpcError as error:
        if not not_offered(error):
            raise
        await concurrently(key_by_key() for _ in range(CALLERS))


async def current_revision(to: Http2Channel, sizes: Sizes) -> int:
    request = pb.RangeRequest(key=sizes.key(0)).SerializeToString()
    return int(pb.RangeResponse.FromString(await to.unary(RANGE, request, SETUP_SECONDS)).header.revision)


async def response_seconds(to: Http2Channel, sizes: Sizes) -> float:
    """Returns how long a write and a read of one key usually take together."""
    durations = []
    for _ in range(PROBES):
        began = time.monotonic()
        await write_keys(to, replace(sizes, keys=1))
        await current_revision(to, sizes)
        durations.append(time.monotonic() - began)
    return median(durations)


async def find_leader(members: Sequence[Member], dialer: Dialer) -> Member:
    """Returns the member that reports itself as the leader, or else the first member."""
    if len(members) == 1:
        return members[0]
    for member in members:
        try:
            async with AsyncExitStack() as stack, asyncio.timeout(STATUS_SECONDS):
                to = await dialer.connect(stack, member.direct, member.tls)
                status = pb.StatusResponse.FromString(await to.unary(STATUS, b""))
        except RpcError, TimeoutError:
            continue
        if status.leader == status.header.member_id:
            return member
    return members[0]


async def snapshot(to: Http2Channel) -> AsyncIterator[bytes]:
    """Requests a snapshot (Maintenance.Snapshot), and yields the serialized messages of the stream."""
    stream = await to.stream(SNAPSHOT, LONGEST)
    await stream.send(b"")
    await stream.half_close()
    while (message := await stream.receive()) is not None:
        yield message
