"""The etcd client that workloads use. It can make every etcd call, and records each in the history.

    await etcd.put("a", "1", lease=7)
    await etcd.txn([compare("a", "mod", "=", 5)], [put("a", "2")], [get("a")])
    answer = await etcd.call("Maintenance/HashKV", pb.HashKVRequest(revision=9))

Rules:
1. A unary call is one attempt and one line of the history. It is recorded whatever its outcome: answered
   (``ok``), definitely refused (``failed``), or indeterminate (``unknown``). A read-only call changes
   nothing, so without a response it is ``failed``.
2. The call time is taken before the request is sent, and the return time after the response has arrived, so
   the call takes effect between them. A channel can supply both times from nearer the wire (`Stamps`).
3. Every message of a stream is one line, in the order and at the time it was sent or received.
4. Errors are `gauntlet.api.errors.RpcError`. A call that is cut off because the run stops is recorded like
   one whose response was lost.

`gauntlet.checkers.history` describes the lines and reads them.
"""

from __future__ import annotations

import asyncio
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Container,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol

from gauntlet.api.errors import PERMISSION_DENIED, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.messages.plain import plain
from gauntlet.api.wire.stamps import STAMPS, Stamps
from gauntlet.workloads.logins import LOGIN_SECONDS, NO_TOKEN, Login, Logins, Token
from google.protobuf.message import Message

ALL: Final = b"\0"  # as a range's end: every key from the start on
HURRY: Final = 0.01  # seconds; who gives a call less does not count on an answer
ATTEMPTS: Final = 4  # of one who insists

READS: Final = frozenset(
    {
        *("KV/Range", "Lease/LeaseTimeToLive", "Lease/LeaseLeases", "Cluster/MemberList"),
        *("Maintenance/Status", "Maintenance/Hash", "Maintenance/HashKV"),
        *("Auth/AuthStatus", "Auth/UserGet", "Auth/UserList", "Auth/RoleGet", "Auth/RoleList"),
        *("Auth/Authenticate", "Election/Leader"),
    }
)
"""Calls that change nothing a client could see."""

Data = str | bytes

_SET_UP: Final[ContextVar[asyncio.Event | None]] = ContextVar("set up", default=None)


@contextmanager
def setting_up() -> Iterator[None]:
    """Marks the calls made within the block as setup calls.

    They are sent even if the run restricts the kinds of calls, and their history lines have the field
    `setup`. The marking ends with the block, also for tasks that were started inside it.
    """
    token = _SET_UP.set(done := asyncio.Event())
    try:
        yield
    finally:
        done.set()
        _SET_UP.reset(token)


def _is_setup() -> bool:
    return (done := _SET_UP.get()) is not None and not done.is_set()


class RawStream(Protocol):
    async def send(self, request: Any) -> None: ...
    async def half_close(self) -> None: ...
    async def receive(self, timeout: float | None = None) -> Any: ...
    async def close(self) -> None: ...


class Connection(Protocol):
    """A connection to one member.

    Each call is one attempt, any failure raises RpcError, timeouts are in seconds.
    """

    token: str | None
    requires_leader: bool

    async def call(self, path: str, request: Any, *, timeout: float | None = None) -> Any: ...
    async def stream(self, path: str, *requests: Any, timeout: float | None = None) -> RawStream: ...


class History(Protocol):
    """The log to which clients write their calls and stream messages.

    `now` returns ns since the run began.
    """

    def now(self) -> int: ...
    def number(self) -> int:
        """Returns a new unique ID for a call or a stream."""
        ...

    def write(self, line: Mapping[str, Any]) -> None: ...


def pending_of(history: History) -> dict[int, Mapping[str, Any]]:
    """Returns the dict in which `history` tracks the lines of calls in flight, by ID.

    That is its attribute `pending`. A history without the attribute gets a throwaway dict.
    """
    return getattr(history, "pending", {})


def data(value: Data) -> bytes:
    """Returns a key or a value as bytes. None stays, since protobuf takes it for a field that is not set."""
    if isinstance(value, str):
        return value.encode()
    if value is None or isinstance(value, (bytes, bytearray, memoryview)):
        return value
    raise TypeError(f"a key or a value must be a string or bytes, not {type(value).__name__}")


PATHS: Final = {f"{info.service.rpartition('.')[2]}/{info.name}": path for path, info in services.items()}


class Avoided(Exception):
    """Raised when a client deliberately does not send a request.

    The request would trigger a known bug that brings the cluster down, is of a kind that this run excludes,
    or reaches beyond what the run may touch.
    """


class Client:
    """A client of one member, which records its calls in the history.

    `number` identifies it in the history, where each client has at most one call in flight.
    """

    def __init__(
        self,
        number: int,
        member: str,
        connection: Connection,
        history: History,
        timeout: float,
        avoid: Callable[[str, Message, str], bool] = lambda _rpc, _request, _user: False,
        witnessed: Callable[[int], Awaitable[None]] | None = None,
        screen: Callable[[str, bytes], None] | None = None,
        logins: Logins | None = None,
    ) -> None:
        """Creates a client that sends its calls to `member` over `connection`, and records them in `history`.

        `witnessed` is awaited before a compaction, and waits until the run has recorded what that revision
        changed. `screen` gets a request's path and bytes, and raises Avoided if the connection would not send
        it. `logins` holds the auth tokens that this client shares with others.
        """
        self.number = number
        self.member = member
        self.timeout = timeout
        self.by_gateway = False  # does the connection speak JSON?
        self.requires_leader = False
        self.answered = 0  # calls without an error, and messages of streams
        self.user = ""  # who it is logged in as
        self.only: frozenset[str] = frozenset()  # the kinds of calls that it may make; empty: all
        self.lacks: Container[str] = ()  # those that its store does not serve
        self._password = ""
        self._logins = Logins() if logins is None else logins
        self._token = NO_TOKEN
        self.needs_token = False  # before its next call
        self._connection = connection
        self._history = history
        self._pending = pending_of(history)
        self._avoid = avoid
        self._witnessed = witnessed
        self._screen = screen
        self._renewals: Stream | None = None
        self._changed = 0  # calls that changed something, or may have

    def require_leader(self) -> None:
        """Makes this client's later calls and new streams fail at a member that has no leader.

        Their history lines are marked `require_leader`.
        """
        if self.by_gateway:
            raise ValueError("require_leader is for gRPC clients, not for those of the JSON gateway")
        self.requires_leader = self._connection.requires_leader = True

    def move_to(self, member: str, connection: Connection) -> None:
        """Sends this client's later calls to `member`, as a real client does when its own member leaves the
        cluster.
        """
        connection.requires_leader = self.requires_leader
        self.member, self._connection = member, connection
        self._token, self.needs_token = NO_TOKEN, bool(self.user)

    # ---- what all calls go through ----

    async def call(self, rpc: str, request: Message, *, timeout: float | None = None) -> Any:
        """Makes and records a unary call, named as in `KV/Put`. Returns the response, or raises RpcError."""
        if isinstance(request, pb.CompactionRequest) and self._witnessed is not None:
            self.screen(rpc, request)
            await self._witnessed(request.revision)
        if not self._may(rpc) or self._avoid(rpc, request, self.user):
            raise Avoided
        await self.keep_logged_in()
        token = self._token
        try:
            return await self._send(rpc, request, timeout, self.user)
        except RpcError as error:
            self.refused(error.message, token)
            raise

    async def _send(self, rpc: str, request: Message, timeout: float | None, user: str) -> Any:
        self.screen(rpc, request)
        history = self._history
        line: dict[str, Any] = {
            "id": history.number(),
            "client": self.number,
            "member": self.member,
            "rpc": rpc,
            "request": plain(request),
            "call_ns": history.now(),
            "return_ns": None,
            "outcome": "failed" if reads_only(rpc, request) else "unknown",
        }
        if user:
            line["user"], line["token"] = user, self._token.number
        if self.by_gateway:
            line["gateway"] = True
        if self.requires_leader:
            line["require_leader"] = True
        if timeout is not None and timeout < HURRY:
            line["hurried"] = True
        if _is_setup():
            line["setup"] = True
        self._pending[line["id"]] = line
        stamping = STAMPS.set(stamps := Stamps(history.now))
        try:
            answer = await self._connection.call(
                PATHS[rpc], request, timeout=self.timeout if timeout is None else timeout
            )
            line["return_ns"] = stamps.received or history.now()
            line["outcome"] = "ok"
            line["response"] = plain(answer)
            self.answered += rpc != "Auth/Authenticate"
        except RpcError as error:
            line["return_ns"] = history.now()
            if error.definite:
                line["outcome"] = "failed"
            line["error"] = {"code": error.code.name, "message": error.message}
            raise
        except asyncio.CancelledError:
            line["return_ns"] = history.now()
            line["error"] = {"code": "CANCELLED", "message": "the run was stopped"}
            raise
        finally:
            STAMPS.reset(stamping)
            line["call_ns"] = stamps.sent or line["call_ns"]
            self._pending.pop(line["id"], None)
            history.write(line)
            self._changed += line["outcome"] != "failed" and not reads_only(rpc, request)
        return answer

    async def insist(self, rpc: str, request: Message) -> Any:
        """Like `call`, but retries a few times after a timeout.

        Each attempt is recorded as a separate call.
        """
        for _ in range(ATTEMPTS - 1):
            try:
                return await self.call(rpc, request)
            except RpcError as error:
                if error.code is not Code.DEADLINE_EXCEEDED:
                    raise
        return await self.call(rpc, request)

    async def open(self, rpc: str, *requests: Message, timeout: float | None = None) -> Stream:
        """Opens a streaming call, named as in `Watch/Watch`, and sends its first requests.

        `timeout` is in seconds and covers the whole stream.
        """
        if not self._may(rpc):
            raise Avoided
        await self.keep_logged_in()
        self.screen(rpc, *requests)
        stream = Stream(self, rpc, self._history)
        await stream.start(self._connection, requests, timeout)
        return stream

    async def collect(self, rpc: str, request: Message, *, timeout: float | None = None) -> list[Any]:
        """Makes a server-streaming call, such as RangeStream or Snapshot, and returns all of its
        responses.
        """
        stream = await self.open(rpc, request, timeout=self.timeout if timeout is None else timeout)
        try:
            answers = []
            while (answer := await stream.receive()) is not None:
                answers.append(answer)
            return answers
        finally:
            await stream.close()

    @asynccontextmanager
    async def operation(self, kind: str, key: str, *call: Any) -> AsyncIterator[Composed]:
        """Records the calls in the block as one operation on an object.

        `kind` names the model that checks it.

            async with etcd.operation("queue", key, "dequeue") as taken:
                ...
                taken.answer = value

        After an error, the operation counts as failed if none of its calls can have changed anything, and
        otherwise as unknown.
        """
        history, before, composed = self._history, self._changed, Composed()
        line: dict[str, Any] = {
            "id": history.number(),
            "client": self.number,
            "member": self.member,
            "object": kind,
            "key": key,
            "call": list(call),
            "call_ns": history.now(),
            "outcome": "unknown",
        }
        self._pending[line["id"]] = line
        try:
            yield composed
            line["outcome"] = "ok" if composed.happened else "failed"
            line["response"] = composed.answer
        finally:
            line["return_ns"] = history.now()
            if line["outcome"] == "unknown" and self._changed == before:
                line["outcome"] = "failed"
            self._pending.pop(line["id"], None)
            history.write(line)

    def screen(self, rpc: str, *requests: Message) -> None:
        """Raises Avoided if the connection would refuse to send one of `requests`, so that it is never
        recorded.
        """
        if self._screen is not None:
            for request in requests:
                self._screen(PATHS[rpc], request.SerializeToString())

    def _may(self, rpc: str) -> bool:
        if rpc in self.lacks:
            return False
        return not self.only or rpc in self.only or rpc == "Auth/Authenticate" or _is_setup()

    async def close(self) -> None:
        """Closes this client's keep-alive stream. Closing the connection is left to the caller."""
        if self._renewals is not None:
            await self._renewals.close()
            self._renewals = None

    # ---- keys. Whatever is not named here goes in by its name in the protocol. ----

    async def range(self, key: Data, range_end: Data = b"", **fields: Any) -> pb.RangeResponse:
        """Reads `key`, or the keys from it up to but excluding `range_end`.

        `fields` are those of RangeRequest.
        """
        request = pb.RangeRequest(key=data(key), range_end=data(range_end), **fields)
        answer: pb.RangeResponse = await self.call("KV/Range", request)
        return answer

    async def put(self, key: Data, value: Data = b"", **fields: Any) -> pb.PutResponse:
        """Writes a key. `fields` are those of PutRequest, such as `lease`."""
        answer: pb.PutResponse = await self.call(
            "KV/Put", pb.PutRequest(key=data(key), value=data(value), **fields)
        )
        return answer

    async def delete(self, key: Data, range_end: Data = b"", **fields: Any) -> pb.DeleteRangeResponse:
        """Deletes `key`, or the keys from it up to but excluding `range_end`."""
        request = pb.DeleteRangeRequest(key=data(key), range_end=data(range_end), **fields)
        answer: pb.DeleteRangeResponse = await self.call("KV/DeleteRange", request)
        return answer

    async def txn(
        self,
        compare: Iterable[pb.Compare] = (),
        success: Iterable[pb.RequestOp] = (),
        failure: Iterable[pb.RequestOp] = (),
    ) -> pb.TxnResponse:
        """Atomically runs `success` if every comparison holds, otherwise `failure`."""
        request = pb.TxnRequest(compare=compare, success=success, failure=failure)
        answer: pb.TxnResponse = await self.call("KV/Txn", request)
        return answer

    async def compact(self, revision: int, *, physical: bool = False) -> pb.CompactionResponse:
        """Discards the history before `revision`. With `physical`, waits until it is removed."""
        request = pb.CompactionRequest(revision=revision, physical=physical)
        answer: pb.CompactionResponse = await self.call("KV/Compact", request)
        return answer

    # ---- leases ----

    async def grant(self, ttl: int, lease: int = 0) -> int:
        """Grants a lease of `ttl` seconds and returns its ID. If `lease` is 0, the server chooses the ID."""
        answer = await self.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=ttl, ID=lease))
        return int(answer.ID)

    async def revoke(self, lease: int) -> None:
        """Ends a lease and deletes its keys."""
        await self.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease))

    async def time_to_live(self, lease: int, *, keys: bool = False) -> pb.LeaseTimeToLiveResponse:
        """Returns the lease's remaining seconds in `TTL` (-1 if it is gone) and, with `keys`, its keys."""
        request = pb.LeaseTimeToLiveRequest(ID=lease, keys=keys)
        answer: pb.LeaseTimeToLiveResponse = await self.call("Lease/LeaseTimeToLive", request)
        return answer

    async def renew(self, lease: int) -> int:
        """Sends one keep-alive for `lease` and returns its new TTL in seconds, or 0 if the lease does not
        exist.

        The client reuses one stream for all of its keep-alives.
        """
        stream = self._renewals
        if stream is None:
            stream = self._renewals = await self.open("Lease/LeaseKeepAlive")
        try:
            await stream.send(pb.LeaseKeepAliveRequest(ID=lease))
            answer = await stream.receive(self.timeout)
        except RpcError, TimeoutError, asyncio.CancelledError:
            self._renewals = None
            await stream.close()
            raise
        if answer is None:
            self._renewals = None
            return 0
        return int(answer.TTL)

    # ---- watches ----

    async def watch(
        self,
        key: Data,
        range_end: Data = b"",
        *,
        start_revision: int = 0,
        seen: Callable[[pb.WatchResponse], None] | None = None,
        **fields: Any,
    ) -> None:
        """Watches a key or range until cancelled, and passes every response to `seen`.

        Like etcd's clients, it resumes after the last revision received when the stream breaks, at the oldest
        remaining revision after a compaction, and with a new token when its token is rejected.
        """
        wanted = {"key": data(key), "range_end": data(range_end), **fields}
        revision, pause = start_revision, AGAIN

        def note(response: pb.WatchResponse) -> None:
            nonlocal pause
            denied = response.canceled and not response.compact_revision
            pause = min(2 * pause, AGAIN_DENIED) if denied else AGAIN
            if seen is not None:
                seen(response)

        while True:
            request = pb.WatchCreateRequest(start_revision=revision, **wanted)
            try:
                stream = await self.open("Watch/Watch", pb.WatchRequest(create_request=request))
            except RpcError:
                await asyncio.sleep(AGAIN)
                continue
            try:
                revision = await _follow(stream, revision, note)
            finally:
                await stream.close()
            await asyncio.sleep(pause)

    # ---- who it is ----

    async def login(self, name: str, password: str) -> None:
        """Logs in, so that all later calls are made as this user.

        If the token expires, the next call logs in again.
        """
        self.logout()
        login = self._logins[name, password, self.member]
        self._take(await login.new_token(partial(self._authenticate, name, password)))
        self.user, self._password = name, password

    async def try_login(self, name: str, password: str) -> None:
        """Like `login`, but authenticates immediately and does not share the token with other clients.

        A failure does not delay later logins.
        """
        self.logout()
        self._take(await self._authenticate(name, password))
        self.user, self._password = name, password

    async def _authenticate(self, name: str, password: str) -> Token:
        request = pb.AuthenticateRequest(name=name, password=password)
        response = await self._send("Auth/Authenticate", request, max(self.timeout, LOGIN_SECONDS), "")
        return Token(response.token, self._history.number())

    def _take(self, token: Token) -> None:
        self._token, self._connection.token, self.needs_token = token, token.value, False

    @property
    def _login(self) -> Login:
        return self._logins[self.user, self._password, self.member]

    def use_token_of(self, other: Client) -> None:
        """Adopts the user and token of the client `other`, without logging in at this client's member."""
        self._take(other._token)
        self.user, self._password, self.needs_token = other.user, other._password, other.needs_token

    def be(self, name: str, password: str) -> None:
        """Switches to the user `name` without making a call.

        The next call uses the token that other clients of the member have for that user, or else logs in.
        """
        self.user, self._password, self.needs_token = name, password, True

    async def keep_logged_in(self) -> None:
        """Obtains a new auth token if this client's token is missing or was rejected.

        Every call begins with this.
        """
        while self.needs_token:
            login, self._connection.token = self._login, None  # some releases refuse a login with an old one
            token = await login.token(partial(self._authenticate, self.user, self._password))
            if login is self._login:  # it may have become another user meanwhile
                self._take(token)

    def refused(self, why: str, token: Token | None = None) -> None:
        """Handles the error message `why` of a call or stream.

        If it blames the token, the next call gets a new one. `token` is the token that the request carried,
        in case the client's token has been replaced since.
        """
        if token in (None, self._token) and self._wants_login(why):
            self.needs_token = True
            self._login.forget(self._token)

    def _wants_login(self, why: str) -> bool:
        """Returns whether the error message `why` means that this client must log in for a new token.

        That includes "permission denied" for a client without a token, since etcd then takes the user from
        the client certificate, and that user may have no permissions.
        """
        by_certificate = self._token is NO_TOKEN and why.endswith(PERMISSION_DENIED.message)
        return bool(self.user) and (by_certificate or why.endswith(tuple(OLD_TOKEN)))

    async def log_in_again(self) -> None:
        """Discards the current token and logs in for a new one. Does nothing if the client has no user."""
        if self.user:
            self.needs_token = True
            self._login.forget()
            await self.keep_logged_in()

    def logout(self) -> None:
        """Forgets the user and the token, so that later calls are anonymous."""
        self.user = ""
        self._take(NO_TOKEN)


OLD_TOKEN: Final = frozenset(
    f"etcdserver: {why}"
    for why in ("invalid auth token", "revision of auth store is old", "user name is empty")
)
"""etcd's error messages for an auth token that is invalid, outdated or missing."""
AGAIN: Final = 0.05  # seconds until a broken watch is taken up again
AGAIN_DENIED: Final = 2.0  # the same at the most, for one that the member cancels again and again


async def _follow(stream: Stream, revision: int, seen: Callable[[pb.WatchResponse], None]) -> int:
    """Passes watch responses to `seen` until the stream ends, and returns the revision from which to
    resume.
    """
    while True:
        try:
            answer = await stream.receive()
        except RpcError:
            return revision
        if answer is None:
            return revision
        seen(answer)
        if answer.canceled:
            return max(revision, int(answer.compact_revision))
        if answer.events:
            # The rest of a revision that came in fragments is still to come.
            revision = max(revision, answer.events[-1].kv.mod_revision + (not answer.fragment))
        elif not revision or not answer.created:
            revision = max(revision, answer.header.revision + 1)


@dataclass(slots=True)
class Composed:
    """The result of a multi-call operation, which the body of `Client.operation` fills in.

    Set `happened` to False if the operation is known to have changed nothing.
    """

    answer: Any = None
    happened: bool = True


class Stream:
    """A streaming call, whose messages are recorded in the history."""

    def __init__(self, client: Client, rpc: str, history: History) -> None:
        self._client = client
        self._token = client._token
        self._history = history
        self._raw: RawStream | None = None
        self._broken: RpcError | None = None  # why a send failed, until an end is written
        self._about: dict[str, Any] = {
            "stream": history.number(),
            "client": client.number,
            "member": client.member,
            "rpc": rpc,
            **({"user": client.user} if client.user else {}),
            **({"require_leader": True} if client.requires_leader else {}),
            **({"websocket": True} if client.by_gateway else {}),
        }

    async def start(self, connection: Connection, requests: Sequence[Message], timeout: float | None) -> None:
        """Opens the stream, and records and sends its first requests. Raises RpcError if that fails."""
        for request in requests:
            self._write("request", plain(request))
        try:
            self._raw = await connection.stream(PATHS[self._about["rpc"]], *requests, timeout=timeout)
        except RpcError as error:
            self._end(error)
            raise
        except asyncio.CancelledError:
            self._write("closed", True)
            raise

    async def send(self, request: Message) -> None:
        """Records and sends one more request. Raises RpcError if the stream is broken."""
        assert self._raw is not None
        self._client.screen(self._about["rpc"], request)
        self._write("request", plain(request))
        try:
            await self._raw.send(request)
        except RpcError as error:
            self._broken = error  # not its end yet: what has arrived can still be received
            raise

    async def half_close(self) -> None:
        """Tells the server that no more requests follow.

        The stream's later history lines are marked `half_closed`.
        """
        assert self._raw is not None
        self._about["half_closed"] = True
        await self._raw.half_close()

    async def receive(self, timeout: float | None = None) -> Any:
        """Returns the next message, or None if the server ended the call.

        Raises TimeoutError after `timeout` seconds.
        """
        assert self._raw is not None
        try:
            answer = await self._raw.receive(timeout)
        except RpcError as error:
            self._end(error)
            raise
        if answer is None:
            self._write("ended", {"code": "OK", "message": ""})
        else:
            self._write("response", plain(answer))
            self._client.answered += 1
            self._client.refused(getattr(answer, "cancel_reason", ""), self._token)
        return answer

    async def close(self) -> None:
        """Closes the stream and records that in the history.

        It is safe to call at any time, and more than once.
        """
        raw, self._raw = self._raw, None
        if raw is not None:
            if self._broken is not None:
                self._end(self._broken)
            self._write("closed", True)
            await raw.close()

    def _end(self, error: RpcError) -> None:
        self._broken = None
        self._client.refused(error.message, self._token)
        self._write("ended", {"code": error.code.name, "message": error.message})

    def _write(self, kind: str, value: object) -> None:
        history, setup = self._history, {"setup": True} if _is_setup() else {}
        history.write({"id": history.number(), **self._about, **setup, "at_ns": history.now(), kind: value})


def reads_only(rpc: str, request: Message) -> bool:
    """Returns whether the call is read-only, so that it changes nothing whatever its outcome."""
    return rpc in READS or (rpc == "KV/Txn" and not _writes(request))


def _writes(txn: Any) -> bool:
    return any(
        operation.HasField("request_put")
        or operation.HasField("request_delete_range")
        or (operation.HasField("request_txn") and _writes(operation.request_txn))
        for operation in (*txn.success, *txn.failure)
    )


# ---- what a txn is made of ----

_TARGETS: Final = {
    "version": (pb.Compare.VERSION, "version"),
    "create": (pb.Compare.CREATE, "create_revision"),
    "mod": (pb.Compare.MOD, "mod_revision"),
    "value": (pb.Compare.VALUE, "value"),
    "lease": (pb.Compare.LEASE, "lease"),
}
_RESULTS: Final = {
    "=": pb.Compare.EQUAL,
    "!=": pb.Compare.NOT_EQUAL,
    ">": pb.Compare.GREATER,
    "<": pb.Compare.LESS,
}


def compare(key: Data, target: str, result: str, value: Data | int, range_end: Data = b"") -> pb.Compare:
    """A condition of a transaction.

    `compare("a", "mod", "=", 5)`: target version, create, mod, value or lease; result =, !=, > or <.
    """
    if target not in _TARGETS or result not in _RESULTS:
        raise ValueError(f"compare takes one of {', '.join(_TARGETS)} and one of {', '.join(_RESULTS)}")
    number, field = _TARGETS[target]
    operand: Any = value if isinstance(value, int) else data(value)
    return pb.Compare(
        key=data(key),
        range_end=data(range_end),
        target=number,
        result=_RESULTS[result],
        **{field: operand},
    )


def get(key: Data, range_end: Data = b"", **fields: Any) -> pb.RequestOp:
    """A read for a branch of a transaction. `fields` are those of RangeRequest."""
    return pb.RequestOp(request_range=pb.RangeRequest(key=data(key), range_end=data(range_end), **fields))


def put(key: Data, value: Data = b"", **fields: Any) -> pb.RequestOp:
    """A write for a branch of a transaction. `fields` are those of PutRequest."""
    return pb.RequestOp(request_put=pb.PutRequest(key=data(key), value=data(value), **fields))


def delete(key: Data, range_end: Data = b"", **fields: Any) -> pb.RequestOp:
    """A deletion for a branch of a transaction. `fields` are those of DeleteRangeRequest."""
    request = pb.DeleteRangeRequest(key=data(key), range_end=data(range_end), **fields)
    return pb.RequestOp(request_delete_range=request)


def txn(
    compare: Iterable[pb.Compare] = (),
    success: Iterable[pb.RequestOp] = (),
    failure: Iterable[pb.RequestOp] = (),
) -> pb.RequestOp:
    """A nested transaction for a branch of a transaction."""
    request = pb.TxnRequest(compare=compare, success=success, failure=failure)
    return pb.RequestOp(request_txn=request)
