"""The client that a conformance case uses: connections to the target, and helpers for common requests.

Keys: a str names a key below the case's own prefix, bytes are sent as they are. `via` names a connection:
"" is the first to the first member; "m2" is to another member; "m1/b" is a second one to the first.

Every request and response is kept in `record`, so that two targets can be compared.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from gauntlet.api.errors import COMPACTED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.client import EtcdClient, Stream
from gauntlet.harness.confinement.guarded_channel import admit_http
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.conformance.expect import Mismatch, expect_error
from gauntlet.harness.conformance.normalise import Normaliser
from gauntlet.harness.errors import counted
from gauntlet.harness.settings.target_spec import Version
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.transport import http as http1
from gauntlet.harness.transport.http import HttpAnswer, HttpCall
from gauntlet.harness.transport.tls import Tls
from google.protobuf.message import Message

Key = str | bytes
ALL = b"\0"  # as a range's end: everything from its key on
_WAIT = 8.0  # seconds for one answer of a stream
_RECALLED = 4  # messages of a stream that a mismatch shows
_LONGEST = 300  # characters of each
_CHANGES = (pb.MemberAddRequest, pb.MemberRemoveRequest, pb.MemberUpdateRequest, pb.MemberPromoteRequest)

_PATHS: dict[type[Message], str] = {}
for _path, _method in services.items():
    _PATHS.setdefault(_method.request, _path)


_RACE = "Internal error from Core"


async def open_stream(
    client: EtcdClient, path: str, *requests: Message, timeout: float | None = None
) -> Stream[Message, Message]:
    """Opens a stream, sends its first requests, and returns it.

    grpcio loses a call's status if the call ends while grpcio still writes (grpc/grpc#36066). Such a call was
    refused before it did anything, so it is retried.
    """
    for _ in range(9):
        try:
            return await client.stream(path, *requests, timeout=timeout)
        except RpcError as error:
            if error.message != _RACE:
                raise
    return await client.stream(path, *requests, timeout=timeout)


def path_of(request: Message) -> str:
    """Returns the gRPC path of the method that takes this request. Of several, it is the first unary one."""
    return _PATHS[type(request)]


@dataclass(slots=True)
class Exchange:
    """One request and its response or error, both as normalised text."""

    via: str
    path: str
    request: str
    answer: str


Connect = Callable[[str, float], EtcdClient]  # HOST:PORT, seconds for a call


def _plainly(address: str, timeout: float) -> EtcdClient:
    return EtcdClient(address, timeout=timeout)


@dataclass(slots=True)
class Place:
    """The cluster that conformance cases run against: its members' addresses, version and connection details.

    `addresses` maps names to HOST:PORT, and its first entry is the default member.
    """

    addresses: Mapping[str, str]
    version: Version
    connect: Connect = _plainly
    token: str | None = None  # where one has to log in
    pages: Mapping[str, str] = field(default_factory=dict)  # where HTTP/1.1 is served, if elsewhere
    guard: Guard | None = None  # that `connect` has, for what is sent in other ways
    whole: bool = True  # has it all of etcd's API?
    traits: Sequence[str] = ()  # of the store's profile
    restart: Callable[[], Awaitable[None]] | None = (
        None  # kills the members, and waits until they serve again
    )
    tls: Mapping[str, Tls] = field(default_factory=dict)  # for HTTP, by the members that ask for it
    version_suffix: str = ""  # what follows the numbers, such as `-alpha.0` or `+build`

    def client(self) -> EtcdClient:
        """Returns a new client of the first member, for calls that are not part of a case."""
        client = self.connect(next(iter(self.addresses.values())), 10.0)
        client.token = self.token
        return client


class Talk:
    def __init__(self, place: Place, prefix: bytes, base: int, lease_base: int) -> None:
        self.place = place
        self.version, self.traits = place.version, place.traits
        self.version_text = f"{place.version}{place.version_suffix}"
        self.prefix = prefix
        self.base = base
        self.record: list[Exchange] = []
        self.lacking = ""  # what the target said first when it had no such call
        self.met_compaction = False  # did an error or a watch say that a revision is compacted?
        self.names = Normaliser(base, prefix)
        self._clients: dict[str, EtcdClient] = {}
        self._tokens: dict[str, str] = {}
        self._lease = lease_base
        self._open: list[Watcher | Channel] = []

    # ---- where ----

    def address(self, via: str = "") -> str:
        """Returns the HOST:PORT of a member.

        `via` names a connection to it, such as "m2" or "m2/b"; "" is the first member.
        """
        member = via.split("/")[0] or next(iter(self.place.addresses))
        return self.place.addresses[member]

    def page_address(self, via: str = "") -> str:
        """Returns the HOST:PORT at which a member serves HTTP/1.1.

        `via` names a connection to it, such as "m2" or "m2/b"; "" is the first member.
        """
        member = via.split("/")[0] or next(iter(self.place.addresses))
        return self.place.pages.get(member, self.place.addresses[member])

    def page_tls(self, via: str = "") -> Tls | None:
        """Returns the TLS settings for HTTP/1.1 requests to a member, or None if they are unencrypted.

        `via` names a connection to it, such as "m2" or "m2/b"; "" is the first member.
        """
        return self.place.tls.get(via.split("/")[0] or next(iter(self.place.addresses)))

    def client(self, via: str = "") -> EtcdClient:
        if via not in self._clients:
            self._clients[via] = self.place.connect(self.address(via), 10.0)
            self._clients[via].token = self.place.token
        return self._clients[via]

    def k(self, key: Key) -> bytes:
        return self.prefix + key.encode() if isinstance(key, str) else key

    def new_lease(self) -> int:
        """Returns an unused lease ID, which the case may grant."""
        self._lease += 1
        self.names.known_leases.add(self._lease)
        return self._lease

    # ---- any request ----

    async def call(
        self, request: Message, path: str = "", via: str = "", timeout: float | None = None
    ) -> Any:
        """Makes a unary call, records it, and returns the response. Raises RpcError if it fails.

        The return type is Any because it depends on the request.
        """
        path = path or path_of(request)
        # Entered when it is asked, not when it is answered: calls side by side keep the order of the case.
        exchange = Exchange(via, path, self.names.message(request), "no response")
        self.record.append(exchange)
        if isinstance(request, _CHANGES):
            await self.before_a_change_of_members(via)
        try:
            answer: Any = await self.client(via).call(path, request, timeout=timeout)
        except RpcError as error:
            exchange.answer = self.names.outcome(error)
            self.note_lack(error)
            raise
        if isinstance(request, pb.LeaseGrantRequest) and not request.ID:
            self.names.lease_named(answer.ID)
        exchange.answer = self.names.outcome(answer)
        return answer

    async def before_a_change_of_members(self, via: str = "") -> None:
        """Commits a harmless log entry, so that the membership change that follows is not dropped.

        Old etcd responds to a change before raft knows that it is applied, and drops the next change if it
        comes at once. After another log entry, raft knows. Listing the alarms makes such an entry, and
        changes nothing.
        """
        request = pb.AlarmRequest(action=pb.AlarmRequest.GET)
        with suppress(RpcError):
            await self.client(via).call(path_of(request), request)

    def note_lack(self, error: RpcError) -> None:
        self.met_compaction |= error.message == COMPACTED.message
        if not self.lacking and not_offered(error):
            self.lacking = f"{error.code.name}: {error.message}"

    async def outcome(self, request: Message, path: str = "", via: str = "") -> Any:
        """Makes a unary call, and returns its response, or its RpcError instead of raising it."""
        try:
            return await self.call(request, path, via)
        except RpcError as error:
            return error

    async def refused(self, request: Message, error: RpcError, path: str = "", via: str = "") -> None:
        """Sends the request, and fails the case unless it is rejected with exactly this error."""
        expect_error(type(request).__name__, await self.outcome(request, path, via), error)

    # ---- KV in few words ----

    async def put(self, key: Key, value: Key = b"", *, via: str = "", **fields: Any) -> Any:
        data = value.encode() if isinstance(value, str) else value
        return await self.call(pb.PutRequest(key=self.k(key), value=data, **fields), via=via)

    async def get(self, key: Key, end: Key = b"", *, via: str = "", **fields: Any) -> Any:
        return await self.call(self.range(key, end, **fields), via=via)

    async def delete(self, key: Key, end: Key = b"", *, via: str = "", **fields: Any) -> Any:
        request = pb.DeleteRangeRequest(key=self.k(key), range_end=self._end(end), **fields)
        return await self.call(request, via=via)

    def range(self, key: Key, end: Key = b"", **fields: Any) -> pb.RangeRequest:
        return pb.RangeRequest(key=self.k(key), range_end=self._end(end), **fields)

    def all(self, **fields: Any) -> pb.RangeRequest:
        """Returns a RangeRequest for all keys below the case's prefix."""
        return pb.RangeRequest(key=self.prefix, range_end=self.after, **fields)

    @property
    def after(self) -> bytes:
        """The `range_end` of the range that covers all keys below the case's prefix."""
        return self.prefix[:-1] + bytes([self.prefix[-1] + 1])

    def _end(self, end: Key) -> bytes:
        return self.k(end) if end else b""

    async def txn(
        self,
        compare: Sequence[pb.Compare] = (),
        then: Sequence[pb.RequestOp] = (),
        otherwise: Sequence[pb.RequestOp] = (),
        via: str = "",
    ) -> Any:
        return await self.call(pb.TxnRequest(compare=compare, success=then, failure=otherwise), via=via)

    def op_put(self, key: Key, value: bytes = b"", **fields: Any) -> pb.RequestOp:
        return pb.RequestOp(request_put=pb.PutRequest(key=self.k(key), value=value, **fields))

    def op_get(self, key: Key, end: Key = b"", **fields: Any) -> pb.RequestOp:
        return pb.RequestOp(request_range=self.range(key, end, **fields))

    def op_delete(self, key: Key, end: Key = b"", **fields: Any) -> pb.RequestOp:
        request = pb.DeleteRangeRequest(key=self.k(key), range_end=self._end(end), **fields)
        return pb.RequestOp(request_delete_range=request)

    def op_txn(
        self,
        compare: Sequence[pb.Compare] = (),
        then: Sequence[pb.RequestOp] = (),
        otherwise: Sequence[pb.RequestOp] = (),
    ) -> pb.RequestOp:
        return pb.RequestOp(request_txn=pb.TxnRequest(compare=compare, success=then, failure=otherwise))

    async def grant(self, ttl: int = 60, via: str = "") -> int:
        """Grants a lease of `ttl` seconds with a new, client-chosen ID, and returns the ID."""
        lease = self.new_lease()
        await self.call(pb.LeaseGrantRequest(ID=lease, TTL=ttl), via=via)
        return lease

    async def revision(self) -> int:
        """Returns the store's current revision."""
        answer = await self.client().range(pb.RangeRequest(key=self.prefix, count_only=True))
        return answer.header.revision

    async def until_keys(self, count: int) -> None:
        """Waits until exactly `count` keys lie below the case's prefix, for changes that happen
        asynchronously.
        """
        while True:
            answer = await self.client().range(self.all(count_only=True))
            if answer.count == count:
                return
            await asyncio.sleep(0.01)

    # ---- streams ----

    async def open(self, path: str, *requests: Message, via: str = "") -> Channel:
        """Opens a stream of the method `path`, and sends these first requests. It is closed after the
        case.
        """
        stream = await open_stream(self.client(via), path, *requests)
        channel = Channel(self, stream, path, via, requests)
        for request in requests:
            self.record.append(Exchange(via, path, self.names.message(request), "sent"))
        self._open.append(channel)
        return channel

    async def watch(self, key: Key, end: Key = b"", *, via: str = "", **fields: Any) -> Watcher:
        """Creates a watcher on a new stream, and returns it once the server has confirmed its creation."""
        watcher = Watcher(await self.open("/etcdserverpb.Watch/Watch", via=via))
        await watcher.create(self.watching(key, end, **fields))
        return watcher

    def watching(self, key: Key, end: Key = b"", **fields: Any) -> pb.WatchCreateRequest:
        return pb.WatchCreateRequest(key=self.k(key), range_end=self._end(end), **fields)

    # ---- users ----

    async def login(self, name: str, password: str, via: str) -> None:
        """Authenticates as this user, and makes the connection `via` send the token with its later calls."""
        answer = await self.call(pb.AuthenticateRequest(name=name, password=password), via=via)
        self.client(via).token = answer.token

    # ---- HTTP ----

    async def http(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        via: str = "",
    ) -> HttpAnswer:
        body, headers = self.admitted(method, path, body), self._with_token(headers)
        address, tls = self.page_address(via), self.page_tls(via)
        answer = await http1.request(address, method, path, body, headers, tls=tls, verify=True)
        shown = self.names.http(answer) if path != "/metrics" else str(answer.status)
        self.record.append(Exchange(via, f"{method} {path}", "", shown))
        return answer

    async def http_stream(self, path: str, body: bytes, via: str = "") -> HttpCall:
        """Sends an HTTP POST whose response is streamed, and returns the call, which the caller must
        close.
        """
        sent = self.admitted("POST", path, body)
        address, tls = self.page_address(via), self.page_tls(via)
        return await HttpCall.send(address, "POST", path, sent, self._with_token(None), tls, verify=True)

    def admitted(self, method: str, path: str, body: bytes | None) -> bytes | None:
        """Checks that an HTTP request may be sent to the cluster, and returns the body to send.

        Raises Refused if the test is limited to one key prefix and a write budget, and the request goes
        beyond that.
        """
        return body if self.place.guard is None else admit_http(self.place.guard, method, path, body)

    def _with_token(self, headers: Mapping[str, str] | None) -> Mapping[str, str] | None:
        return {"Authorization": self.place.token, **(headers or {})} if self.place.token else headers

    # ---- the end ----

    async def restart(self) -> None:
        """Kills the members and waits until they serve again, after closing the case's streams and
        connections.

        Only a case with a fresh cluster may call this.
        """
        assert self.place.restart is not None
        await self.close()
        self._open, self._clients = [], {}
        try:
            await self.place.restart()
        except TargetError as error:
            raise Mismatch("a restart", "a store that serves again", str(error)) from error

    async def close(self) -> None:
        for stream in self._open:
            await stream.close()
        for client in self._clients.values():
            await client.close()


class Channel:
    """A gRPC stream of a conformance case, whose messages are added to the case's record."""

    def __init__(
        self, talk: Talk, stream: Stream[Message, Message], path: str, via: str, sent: Sequence[Message] = ()
    ) -> None:
        """Wraps an open stream. `sent` holds the requests with which it was opened."""
        self.talk = talk
        self.path = path
        self.via = via
        self._stream = stream
        self._sent = deque(sent, maxlen=_RECALLED)
        self._received: deque[Message] = deque(maxlen=_RECALLED)
        self._responses = 0

    async def send(self, request: Message) -> None:
        self._sent.append(request)
        self._note(self.talk.names.message(request), "sent")
        await self._stream.send(request)

    async def half_close(self) -> None:
        await self._stream.half_close()

    async def receive(self, timeout: float = _WAIT, expected: str = "") -> Any:
        """Returns and records the next response, or None at the end of the stream.

        Raises RpcError if the stream ends with an error, and Mismatch on a timeout. `expected` describes what
        the caller waits for, for the message of that Mismatch.
        """
        try:
            answer = await self.receive_quietly(timeout, expected)
        except RpcError as error:
            self._note("", self.talk.names.outcome(error))
            self.talk.note_lack(error)
            raise
        self._note("", self.talk.names.outcome(answer))
        return answer

    async def receive_quietly(self, timeout: float = _WAIT, expected: str = "") -> Any:
        """Returns the next response as `receive` does, but does not record it.

        It is for data whose division into responses varies.
        """
        try:
            answer = await self._stream.receive(timeout)
        except TimeoutError as error:
            raise self.silence(expected or f"response {self._responses + 1}", timeout) from error
        self.talk.met_compaction |= bool(getattr(answer, "compact_revision", 0))
        if answer is not None:
            self._received.append(answer)
            self._responses += 1
        return answer

    def silence(self, expected: str, seconds: float) -> Mismatch:
        """Returns the Mismatch to raise when `expected` did not arrive in time. It quotes the last
        messages.
        """
        got = f"nothing within {seconds:g} s, after {counted(self._responses, 'response')}"
        for verb, messages in (("sent", self._sent), ("received", self._received)):
            for message in messages:
                text = self.talk.names.message(message)
                got += f"; {verb} {text if len(text) <= _LONGEST else f'{text[:_LONGEST]} ...'}"
        return Mismatch(f"stream {self.path}", expected, got)

    async def error(self, timeout: float = _WAIT) -> RpcError:
        """Returns the error with which the stream ends next. Raises Mismatch if anything else happens."""
        try:
            answer = await self.receive(timeout, "an error")
        except RpcError as error:
            return error
        raise Mismatch(f"end of {self.path}", "an error", self.talk.names.outcome(answer))

    def _note(self, request: str, answer: str) -> None:
        self.talk.record.append(Exchange(self.via, self.path, request, answer))

    async def close(self) -> None:
        await self._stream.close()


def _is_progress(response: Any) -> bool:
    return not (response.events or response.created or response.canceled)


class Watcher:
    """A watch stream that is read event by event, however the server groups the events into responses."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.id = 0
        self.created: Any = None
        self._events: list[tuple[int, Any]] = []
        self._taken = 0  # events
        self._open: set[int] = set()  # the IDs of watchers

    async def create(self, request: pb.WatchCreateRequest) -> Any:
        """Creates a watcher, sets `id` to its ID, and returns the response that confirms the creation."""
        await self.channel.send(pb.WatchRequest(create_request=request))
        self.created = await self.answer()
        if not self.created.created:
            raise Mismatch(
                "first response", "one that says created", self.channel.talk.names.outcome(self.created)
            )
        self.id = self.created.watch_id
        return self.created

    async def answer(self, timeout: float = _WAIT) -> Any:
        """Returns the next notice of a watcher's creation, progress or cancellation.

        Events that arrive before it are kept for `event`.
        """
        while True:
            answer = await self._next(timeout, "a notice of a watch's creation, progress or end")
            stale = answer.watch_id == -1 and not (answer.created or answer.canceled)  # of `progress`
            if not stale and (answer.created or answer.canceled or not answer.events):
                self.channel._note("", self.channel.talk.names.outcome(answer))
                return answer

    async def event(self, timeout: float = _WAIT) -> Any:
        """Returns the next event of any watcher of the stream."""
        return (await self.event_of(timeout))[1]

    async def event_of(self, timeout: float = _WAIT) -> tuple[int, Any]:
        """Returns the next event of the stream, as (watcher ID, event)."""
        while not self._events:
            answer = await self._next(timeout, f"event {self._taken + 1}")
            if answer.canceled:
                text = self.channel.talk.names.outcome(answer)
                raise Mismatch("next response of the watch", "an event", text)
        watcher, event = self._events.pop(0)
        self._taken += 1
        self.channel._note("", f"watcher {watcher}: {self.channel.talk.names.message(event)}")
        return watcher, event

    async def events_by_watcher(self, count: int) -> dict[int, list[Any]]:
        """Returns the next `count` events grouped by watcher ID, since the server serves watchers in any
        order.
        """
        mark = len(self.channel.talk.record)
        found: dict[int, list[Any]] = {}
        for _ in range(count):
            watcher, event = await self.event_of()
            found.setdefault(watcher, []).append(event)
        record = self.channel.talk.record
        record[mark:] = sorted(record[mark:], key=lambda exchange: exchange.answer)
        return found

    @property
    def arrived(self) -> int:
        """The number of events that have been received but not yet consumed."""
        return len(self._events)

    async def events(self, count: int) -> list[Any]:
        return [await self.event() for _ in range(count)]

    async def progress(self) -> Any:
        """Requests a progress notification, and returns it. Every event up to its revision has then arrived.

        A stream with a watcher that is still catching up does not respond, so the request is repeated. etcd
        responds once for the whole stream. Its clients also accept a response for each watcher, and so does
        this method, which then returns the one with the lowest revision.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _WAIT
        by_watcher: dict[int, Any] = {}
        while True:
            await self.channel._stream.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
            try:
                while True:
                    answer = await self._next(0.3)
                    if answer.watch_id == -1 and not answer.events:
                        return answer
                    if _is_progress(answer):
                        by_watcher[answer.watch_id] = answer
            except Mismatch as last:
                if self._open and self._open <= by_watcher.keys():
                    return min(by_watcher.values(), key=lambda progress: progress.header.revision)
                if loop.time() > deadline:
                    raise self.channel.silence("a response to a progress request", _WAIT) from last

    async def quiet(self) -> None:
        """Fails the case if an unread event has arrived or is on its way."""
        await self.progress()
        if self._events:
            raise Mismatch("events", "none", self.channel.talk.names.outcome(self._events[0][1]))

    async def _next(self, timeout: float, expected: str = "a response") -> Any:
        answer = await self.channel.receive_quietly(timeout, expected)
        if answer is None:
            raise Mismatch("watch stream", expected, "the end of the stream")
        self._events += [(answer.watch_id, event) for event in answer.events]
        if answer.canceled:
            self._open.discard(answer.watch_id)
        elif answer.created:
            self._open.add(answer.watch_id)
        return answer

    async def close(self) -> None:
        await self.channel.close()
