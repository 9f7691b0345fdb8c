"""The built-in benchmark loads, one class for each. The docstring of each load is shown to users.

`operation` is called for every operation, and is the generator that request_loops.py describes. Requests are
built on demand, because a million keys would need a million prepared requests. The seed determines the
requests.
"""

from __future__ import annotations

import asyncio
import struct
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import ClassVar, Final

from gauntlet.api.errors import LEASE_EXIST, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3lockpb
from gauntlet.api.wire.client_connection import ClientStream
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.request_loops import Answer, Calls, Operation
from google.protobuf.message import Message

PUT: Final = "/etcdserverpb.KV/Put"
RANGE: Final = "/etcdserverpb.KV/Range"
TXN: Final = "/etcdserverpb.KV/Txn"
WATCH: Final = "/etcdserverpb.Watch/Watch"
GRANT: Final = "/etcdserverpb.Lease/LeaseGrant"
KEEP_ALIVE: Final = "/etcdserverpb.Lease/LeaseKeepAlive"
LOCK: Final = "/v3lockpb.Lock/Lock"
UNLOCK: Final = "/v3lockpb.Lock/Unlock"

PAGE: Final = 500  # objects in a page of a list, as an API server asks for them
IDLE_WATCHES: Final = 56  # of an API server, on kinds of objects that do not change
TTL: Final = 3600  # seconds of a lease: longer than any run
FAR: Final = 1_000_000_000  # from the leases of one process to those of the next
SETUP_SECONDS: Final = 30.0
_NUMBER: Final = struct.Struct(">Q")

Done = Callable[[Answer], None]


@dataclass(frozen=True, slots=True)
class Sizes:
    """The data parameters of a benchmark load, such as the number of keys and the size of values.

    `part` is the index of this generator process among those that share the load.
    """

    keys: int = 10_000
    value_size: int = 256  # bytes
    watchers: int = 100
    leases: int = 1000
    seed: int = 1
    part: int = 0
    prefix: bytes = b"/bench/"
    lease_ids: range | None = None  # that this process may grant; None: any
    key_size: int = 0  # bytes to which shorter keys are padded
    prefill: bool = False  # whether the keys of workload classes are written beforehand

    def key(self, number: int) -> bytes:
        return (b"%s%08d" % (self.prefix, number)).ljust(self.key_size, b".")

    @property
    def end(self) -> bytes:
        """The exclusive end of the key range that contains all keys of the load."""
        return self.prefix[:-1] + b"0"


class Described:
    """The base class of loads and activities whose name and description are shown to users. A subclass's
    docstring is that description, and should be one sentence.
    """

    version: ClassVar[int] = 1
    """The version of the load. Increase it when the requests change, so that a comparison with a baseline can
    report the change.
    """

    @classmethod
    def name(cls) -> str:
        return cls.__name__.lower()

    @classmethod
    def about(cls) -> str:
        return " ".join((cls.__doc__ or "").split())


class Load(Described):
    unit: ClassVar[str] = "requests"
    sizes: ClassVar[tuple[str, ...]] = ("keys", "value_size")
    """The names of the fields of `Sizes` that affect this load."""
    writes: ClassVar[bool] = True
    usual_value_size: ClassVar[int] = 0
    """This load's default value size in bytes, used if the user gives none. 0 means the general default."""

    def __init__(self, sizes: Sizes) -> None:
        self.of = sizes
        self.random = Random(f"{sizes.seed}/{sizes.part}/{self.name()}")
        self.value = self.random.randbytes(sizes.value_size)
        self.kind = ""
        """The kind of the most recently started operation, such as "read", if the load has several kinds."""

    @classmethod
    def units(cls, sizes: Sizes) -> int:
        """Returns how many units, such as watch events, one operation adds to the measured throughput."""
        return 1

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        """Prepares the load before it is measured, and returns the channels, or wrappers of them, that its
        requests are sent through.
        """
        return channels

    def operation(self) -> Operation:
        raise NotImplementedError

    def a_key(self) -> bytes:
        return self.of.key(self.random.randrange(self.of.keys))


class _OneRequest(Load, ABC):
    """The base class of loads that always send the same request, apart from the number in its key. The
    request is encoded only once.
    """

    def __init__(self, sizes: Sizes) -> None:
        super().__init__(sizes)
        self._path, request = self.request(sizes.key(0))
        before, _, self._after = request.SerializeToString().partition(b"%s%08d" % (sizes.prefix, 0))
        self._before = before + sizes.prefix

    @abstractmethod
    def request(self, key: bytes) -> tuple[str, Message]:
        """Returns the gRPC method path and the request message for this key."""

    def operation(self) -> Operation:
        yield self._path, b"%s%08d%s" % (self._before, int(self.random.random() * self.of.keys), self._after)


class Put(_OneRequest):
    """One key is written."""

    def request(self, key: bytes) -> tuple[str, Message]:
        return PUT, pb.PutRequest(key=key, value=self.value)


class Range(_OneRequest):
    """One key is read, linearizably."""

    writes = False

    def request(self, key: bytes) -> tuple[str, Message]:
        return RANGE, pb.RangeRequest(key=key)


class Serializable(_OneRequest):
    """One key is read serializably: the member responds without contacting the others."""

    writes = False

    def request(self, key: bytes) -> tuple[str, Message]:
        return RANGE, pb.RangeRequest(key=key, serializable=True)


class Range100(Load):
    """A hundred keys are read, linearizably."""

    writes = False

    def operation(self) -> Operation:
        """Reads 100 consecutive keys from a random position.

        The request uses a range end and not a limit, with which etcd would count all the keys that follow.
        """
        first = self.random.randrange(max(1, self.of.keys - 99))
        yield (
            RANGE,
            pb.RangeRequest(key=self.of.key(first), range_end=self.of.key(first + 100)).SerializeToString(),
        )


class Pages(Load):
    """All keys are read at one revision, in pages of 500. Each page counts as one operation."""

    writes = False

    def __init__(self, sizes: Sizes) -> None:
        super().__init__(sizes)
        self._lists: deque[tuple[bytes, int]] = deque()  # where lists go on, and at which revision

    def operation(self) -> Operation:
        key, revision = self._lists.popleft() if self._lists else (self.of.key(0), 0)
        request = pb.RangeRequest(key=key, range_end=self.of.end, limit=PAGE, revision=revision)
        answer = pb.RangeResponse.FromString((yield RANGE, request.SerializeToString()))
        if answer.more:
            self._lists.append((answer.kvs[-1].key + b"\0", revision or answer.header.revision))


class Lists(Load):
    """A client reads all keys with their values in one request, again and again."""

    writes = False

    def operation(self) -> Operation:
        yield RANGE, pb.RangeRequest(key=self.of.prefix, range_end=self.of.end).SerializeToString()


class Txn(Load):
    """One key is written if it is unchanged since this client saw it: compare-and-swap. After a conflict it
    is tried again, and counts when it has succeeded."""

    def __init__(self, sizes: Sizes) -> None:
        super().__init__(sizes)
        self.known: dict[bytes, int] = {}  # key -> the revision that we know of it

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        """Lists the keys to learn their revisions. Otherwise the first compare-and-swap of each key would
        fail and write nothing.
        """
        request = pb.RangeRequest(key=self.of.prefix, range_end=self.of.end, limit=PAGE, keys_only=True)
        while True:
            page = pb.RangeResponse.FromString(
                await channels[0].unary(RANGE, request.SerializeToString(), SETUP_SECONDS)
            )
            self.known.update((pair.key, pair.mod_revision) for pair in page.kvs)
            if not page.more:
                return channels
            request.key = page.kvs[-1].key + b"\0"

    def operation(self) -> Operation:
        key = self.a_key()
        yield from self.swap(key, pb.RequestOp(request_put=pb.PutRequest(key=key, value=self.value)))

    def swap(self, key: bytes, change: pb.RequestOp) -> Operation:
        """Applies `change` to the key by compare-and-swap. After a conflict it retries with the revision that
        the failed transaction returned, as Kubernetes API servers do.
        """
        look = pb.RequestOp(request_range=pb.RangeRequest(key=key))
        while True:
            unchanged = pb.Compare(
                key=key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=self.known.get(key, 0)
            )
            request = pb.TxnRequest(compare=[unchanged], success=[change], failure=[look])
            answer = pb.TxnResponse.FromString((yield TXN, request.SerializeToString()))
            if answer.succeeded:
                self.known[key] = answer.header.revision if change.HasField("request_put") else 0
                return
            kvs = answer.responses[0].response_range.kvs
            self.known[key] = kvs[0].mod_revision if kvs else 0


class Kubernetes(Txn):
    """The request mix recorded from kube-apiserver 1.34: 45% updates, 28% reads, 23% creations and 4%
    deletions of 2,200-byte objects. One of 57 watches with previous values gets the events.
    """

    usual_value_size = 2200
    version = 2

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        """Opens the watches and lists the keys. The watches are spread over the connections, because an API
        server has a connection for each kind of object.
        """
        idle = [b"%sidle/%d/" % (self.of.prefix, number) for number in range(IDLE_WATCHES)]
        creates = [
            pb.WatchCreateRequest(key=key, range_end=key[:-1] + b"0", prev_kv=True, progress_notify=True)
            for key in (self.of.prefix, *idle)
        ]
        shares = zip(channels, (creates[n :: len(channels)] for n in range(len(channels))), strict=True)
        self._watches = [await open_watches(channel, share) for channel, share in shares if share]
        self._readers = [asyncio.create_task(_pass_over(stream)) for stream in self._watches]
        calls = await super().begin(channels)
        self._created = len(self.known)  # so that names are new after an earlier measurement
        return calls

    def operation(self) -> Operation:
        drawn, key = self.random.randrange(100), self.a_key()
        if drawn < 28:
            self.kind = "read"
            yield RANGE, pb.RangeRequest(key=key, limit=1).SerializeToString()
        elif drawn < 73:
            self.kind = "update"
            yield from self.swap(key, pb.RequestOp(request_put=pb.PutRequest(key=key, value=self.value)))
        elif drawn < 96:
            self.kind = "create"
            self._created += 1
            key = b"%s-%d-%d" % (key, self.of.part, self._created)
            absent = pb.Compare(key=key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=0)
            put = pb.RequestOp(request_put=pb.PutRequest(key=key, value=self.value))
            yield TXN, pb.TxnRequest(compare=[absent], success=[put]).SerializeToString()
        else:
            self.kind = "delete"
            yield from self.swap(key, pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key)))


class Watch(Load):
    """One key is written, and all its watchers get the event. Each event counts, and the latency lasts until
    the last watcher has it.
    """

    unit = "events"
    sizes = ("watchers", "value_size")

    def __init__(self, sizes: Sizes) -> None:
        super().__init__(sizes)
        self._written = 0
        self._missing: dict[int, int] = {}  # of a write: watchers that have not heard, and its answer
        self._done: dict[int, Done] = {}
        self._answers: dict[int, bytes] = {}

    @classmethod
    def units(cls, sizes: Sizes) -> int:
        return sizes.watchers

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        """Opens one watch stream on each connection, with its share of the watchers, as etcd's client does.

        Returns wrappers of the channels, on which a put completes only when all watchers have its event.
        """
        self._key = self.of.key(self.of.part)
        create = pb.WatchCreateRequest(key=self._key)
        self._readers = []
        for number, channel in enumerate(channels):
            count = len(range(number, self.of.watchers, len(channels)))
            if count:
                stream = await open_watches(channel, [create] * count)
                self._readers.append(asyncio.create_task(self._listen(stream)))
        return [_Told(channel, self) for channel in channels]

    def operation(self) -> Operation:
        """Writes the watched key. The value, and so the encoded request, ends with the sequence number of the
        write.
        """
        self._written += 1
        value = self.value[: -_NUMBER.size] + _NUMBER.pack(self._written)
        yield PUT, pb.PutRequest(key=self._key, value=value).SerializeToString()

    def sent(self, request: bytes, done: Done) -> Done:
        (number,) = _NUMBER.unpack_from(request, len(request) - _NUMBER.size)
        self._missing[number] = self.of.watchers + 1
        self._done[number] = done

        def answered(answer: Answer) -> None:
            if isinstance(answer, RpcError):
                self._missing.pop(number, None)
                self._done.pop(number)(answer)
            else:
                self._answers[number] = answer
                self._heard(number)

        return answered

    def _heard(self, number: int) -> None:
        left = self._missing.get(number, 0) - 1
        if left > 0:
            self._missing[number] = left
        elif not left:
            del self._missing[number]
            self._done.pop(number)(self._answers.pop(number))

    async def _listen(self, stream: ClientStream) -> None:
        with suppress(RpcError):
            while (message := await stream.receive()) is not None:
                for event in pb.WatchResponse.FromString(message).events:
                    value = event.kv.value
                    if len(value) >= _NUMBER.size:  # A load beside this one may change the key too.
                        self._heard(_NUMBER.unpack_from(value, len(value) - _NUMBER.size)[0])


class _Told:
    """A wrapper of a channel, on which a write completes only when all watchers have received its event."""

    def __init__(self, channel: Http2Channel, watch: Watch) -> None:
        self._channel = channel
        self._watch = watch

    def call(self, path: str, request: bytes, done: Done) -> None:
        self._channel.call(path, request, self._watch.sent(request, done))


class Lease(Load):
    """One of the leases is renewed, on a stream that each connection keeps for that."""

    unit = "renewals"
    sizes = ("leases",)
    writes = False

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        """Grants the leases, and returns a keep-alive stream for each channel. Every measurement uses the
        same lease IDs, so that leases do not accumulate.
        """
        first = 1 + self.of.part * FAR
        self._leases = range(first, first + self.of.leases)
        if self.of.lease_ids is not None:
            self._leases = self.of.lease_ids[: self.of.leases]
        waiting = iter(self._leases)

        async def grant(channel: Http2Channel) -> None:
            for lease in waiting:
                request = pb.LeaseGrantRequest(TTL=TTL, ID=lease).SerializeToString()
                try:
                    await channel.unary(GRANT, request, SETUP_SECONDS)
                except RpcError as error:
                    if error != LEASE_EXIST:
                        raise

        await asyncio.gather(*(grant(channel) for channel in channels for _ in range(10)))
        return [_Renewals(await channel.stream(KEEP_ALIVE)) for channel in channels]

    def operation(self) -> Operation:
        yield KEEP_ALIVE, pb.LeaseKeepAliveRequest(ID=self.random.choice(self._leases)).SerializeToString()


class _Renewals:
    """Sends lease keep-alives on one stream, and passes each response to the callback of the oldest pending
    request.
    """

    def __init__(self, stream: ClientStream) -> None:
        self._stream = stream
        self._waiting: deque[Done] = deque()
        self._reader = asyncio.create_task(self._read())

    def call(self, path: str, request: bytes, done: Done) -> None:
        self._stream.post(request)
        self._waiting.append(done)

    async def _read(self) -> None:
        try:
            while (answer := await self._stream.receive()) is not None:
                self._waiting.popleft()(answer)
            ending = RpcError(Code.CANCELLED, "the stream has ended")
        except RpcError as error:
            ending = error
        while self._waiting:
            self._waiting.popleft()(ending)


class Grant(Load):
    """A new lease is granted, for an hour."""

    unit = "grants"
    sizes = ()

    def operation(self) -> Operation:
        yield GRANT, pb.LeaseGrantRequest(TTL=TTL).SerializeToString()


class Lock(Load):
    """A lock that nobody else wants is taken and given back."""

    unit = "locks"
    sizes = ()

    async def begin(self, channels: Sequence[Http2Channel]) -> Sequence[Calls]:
        answer = await channels[0].unary(
            GRANT, pb.LeaseGrantRequest(TTL=TTL).SerializeToString(), SETUP_SECONDS
        )
        self._lease = pb.LeaseGrantResponse.FromString(answer).ID
        self._taken = 0
        return channels

    def operation(self) -> Operation:
        self._taken += 1
        name = b"%slock/%d/%d" % (self.of.prefix, self.of.part, self._taken)
        answer = yield LOCK, v3lockpb.LockRequest(name=name, lease=self._lease).SerializeToString()
        yield (
            UNLOCK,
            v3lockpb.UnlockRequest(key=v3lockpb.LockResponse.FromString(answer).key).SerializeToString(),
        )


LOADS: Final[dict[str, type[Load]]] = {
    load.name(): load
    for load in (Put, Range, Serializable, Range100, Pages, Kubernetes, Txn, Watch, Lease, Grant, Lock)
}
BUILT_IN: Final = LOADS | {Lists.name(): Lists}
"""All built-in loads by name, including `lists`. That one runs only in the background of another load,
because many callers of it would exhaust a member's memory.
"""


def writes(load: str) -> bool:
    """Returns whether the benchmark load with this name may write to the store. That is assumed for any that
    is not built in, such as a workload class.
    """
    return load not in BUILT_IN or BUILT_IN[load].writes


async def open_watches(channel: Http2Channel, creates: Sequence[pb.WatchCreateRequest]) -> ClientStream:
    """Opens a watch stream, creates the given watches on it, and returns it once all are confirmed."""
    stream = await channel.stream(WATCH)
    request = [pb.WatchRequest(create_request=create).SerializeToString() for create in creates]
    for each in request:
        await stream.send(each)
    async with asyncio.timeout(SETUP_SECONDS):
        created = 0
        while created < len(creates):
            answer = await stream.receive()
            if answer is None:
                raise RpcError(Code.CANCELLED, "the watch has ended")
            response = pb.WatchResponse.FromString(answer)
            if response.canceled:
                raise RpcError(Code.CANCELLED, f"the watch was refused: {response.cancel_reason}")
            created += response.created
    return stream


async def _pass_over(stream: ClientStream) -> None:
    with suppress(RpcError):
        while await stream.receive() is not None:
            pass
