"""The etcd client that a scenario gives to its test. It has simple methods, and records every call in the
history.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

from gauntlet.api.errors import COMPACTED, NO_LEADER, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb, services
from gauntlet.checkers.etcd.requests import overlap
from gauntlet.harness.errors import ScenarioError, unknown
from gauntlet.harness.scenario.client_pool import Identity
from gauntlet.harness.scenario.sync_and_async import Verbs, verb
from gauntlet.harness.scenario.underlying_run import WAIT_SECONDS, Session
from gauntlet.harness.settings.external_limits import DISPOSABLE
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import ALL, PATHS, Avoided, Client, Data, data
from google.protobuf.message import Message

_RETRY_SECONDS: Final = 0.2  # after a renewal that has failed
_CHECKS_OF_CONTENTS: Final = frozenset(
    ("set", "counter", "queue", "txn")
)  # which know only their workload's writes


class Event(NamedTuple):
    """One change of a key."""

    key: str
    value: str | None
    """The key's new value, or None if the key was deleted."""
    revision: int


class RecordedClient[Mode](Verbs[Mode]):
    """A client whose calls are recorded and checked. Each call is one attempt, and raises `RpcError` if it
    fails. Keys and values may be text or bytes, and come back as text. `call` gives etcd's own responses."""

    def __init__(
        self,
        session: Session,
        member: str,
        timeout: float | None,
        user: str | None,
        password: str,
        name: str = "",
        require_leader: bool = False,
    ) -> None:
        super().__init__(session)
        self._identity = Identity(member, user, password, name, require_leader)
        self._timeout = timeout

    async def _ask[T](self, ask: Callable[[Client], Awaitable[T]]) -> T:
        try:
            return await self._session.callers.call(self._identity, self._timeout, ask)
        except Avoided as error:
            raise _not_sent(self._session, error) from error

    async def _send(self, rpc: str, request: Message) -> Any:
        _spare_the_workloads(self._session, request)
        return await self._ask(lambda client: client.call(rpc, request))

    @verb
    async def put(self, key: Data, value: Data, *, lease: int = 0) -> int:
        """Writes a key, and returns the revision of the write."""
        response = await self._send("KV/Put", pb.PutRequest(key=data(key), value=data(value), lease=lease))
        return int(response.header.revision)

    @verb
    async def get(self, key: Data, *, serializable: bool = False, revision: int = 0) -> str | None:
        """Returns the key's value, or None. A `serializable` read asks no quorum, and may be stale."""
        response = await self._ask(
            lambda client: client.range(key, serializable=serializable, revision=revision)
        )
        return _text(response.kvs[0].value) if response.kvs else None

    @verb
    async def get_prefix(
        self, prefix: Data, *, serializable: bool = False, revision: int = 0
    ) -> dict[str, str]:
        """Returns the values of all keys that begin with the prefix."""
        response = await self._ask(
            lambda client: client.range(*_range(prefix, True), serializable=serializable, revision=revision)
        )
        return {_text(kv.key): _text(kv.value) for kv in response.kvs}

    @verb
    async def delete(self, key: Data, *, prefix: bool = False) -> int:
        """Deletes the key, or all that begin with it, and returns how many there were."""
        start, end = _range(key, prefix)
        return int(
            (await self._send("KV/DeleteRange", pb.DeleteRangeRequest(key=start, range_end=end))).deleted
        )

    @verb
    async def txn(
        self,
        compare: Iterable[pb.Compare] = (),
        success: Iterable[pb.RequestOp] = (),
        failure: Iterable[pb.RequestOp] = (),
    ) -> pb.TxnResponse:
        """Atomically runs `success` if every comparison holds, and else `failure`. The response's `succeeded`
        says which."""
        request = pb.TxnRequest(compare=compare, success=success, failure=failure)
        response: pb.TxnResponse = await self._send("KV/Txn", request)
        return response

    @verb
    async def compact(self, revision: int) -> None:
        """Discards the history before this revision."""
        await self._ask(lambda client: client.compact(revision))

    @verb
    async def grant(self, ttl: int, *, renew: bool = False) -> int:
        """Grants a lease of `ttl` seconds, and returns its ID.

        With `renew`, this client renews it after each third of that time, and retries when that fails. It
        does so until `stop_renewing`, or until the lease or the scenario ends.
        """
        session = self._session
        lease = await self._ask(lambda client: client.grant(ttl, session.live.load.new_lease()))
        if renew:
            session.keep_renewing(lease, lambda: self._renew(lease, ttl))
        return lease

    async def _renew(self, lease: int, ttl: int) -> None:
        identity, interval = self._identity._replace(in_background=True), max(ttl, 1) / 3
        pause = interval
        while True:
            await asyncio.sleep(pause)
            try:
                timeout = min(interval, self._timeout or interval)
                if not await self._session.callers.call(
                    identity, timeout, lambda client: client.renew(lease)
                ):
                    return
                pause = interval
            except RpcError, TimeoutError, ScenarioError:  # the last, while no member has the role
                pause = _RETRY_SECONDS

    @verb
    async def stop_renewing(self, lease: int) -> None:
        """Stops the background renewal of a lease that was granted with `renew`, so that it expires."""
        await self._session.stop_renewing(lease)

    @verb
    async def keep_alive(self, lease: int) -> int:
        """Renews the lease once, and returns the seconds that it has now: 0 if it has ended."""
        try:
            return await self._ask(lambda client: client.renew(lease))
        except TimeoutError as error:
            raise RpcError(Code.DEADLINE_EXCEEDED, str(error)) from error

    @verb
    async def time_to_live(self, lease: int) -> int:
        """Returns the seconds that the lease has left: -1 if it has ended."""
        return (await self._ask(lambda client: client.time_to_live(lease))).TTL

    @verb
    async def revoke(self, lease: int) -> None:
        """Ends the lease, and deletes its keys."""
        await self._ask(lambda client: client.revoke(lease))

    @verb
    async def watch(self, key: Data, *, prefix: bool = False, start_revision: int = 0) -> Watch[Mode]:
        """Watches the key, or all that begin with it. Returns once the member has created the watch."""
        session = self._session
        client = await session.callers.connect(self._identity)
        watch: Watch[Mode] = Watch(session, client, _range(key, prefix), start_revision)
        await watch._created(self._timeout or session.members.timeout_at(client.member))
        return watch

    @verb
    async def call(self, rpc: str, /, **fields: Any) -> Any:
        """Makes any unary call, as `call("Auth/RoleAdd", name="reader")`, and returns etcd's response."""
        unary = [name for name, path in PATHS.items() if services[path].unary]
        if rpc not in unary:
            raise ScenarioError(unknown("unary call", rpc, unary))
        return await self._send(rpc, _request(services[PATHS[rpc]].request, fields))


class Watch[Mode](Verbs[Mode]):
    """A watch that stays with its member, and resumes there after a lost connection."""

    def __init__(self, session: Session, client: Client, keys: tuple[bytes, bytes], start: int) -> None:
        super().__init__(session)
        self._client = client
        self._events: deque[Event] = deque()
        self._error: Exception | None = None  # why no more events will come
        self._is_created = False
        self._changed = asyncio.Event()
        self._task = session.in_background(self._follow(keys, start), "watch of the test")

    async def _follow(self, keys: tuple[bytes, bytes], start: int) -> None:
        if self._client.requires_leader:
            self._session.live.recorder.taps.append(self.__end_without_a_leader)
        try:
            await self._client.watch(*keys, start_revision=start, seen=self._note)
        except Avoided as error:
            self._error = _not_sent(self._session, error)
        except RpcError as error:
            self._error = error
        finally:
            self._error = self._error or ScenarioError("the watch was cancelled, or the cluster restored")
            self._changed.set()

    def __end_without_a_leader(self, line: Mapping[str, Any]) -> None:
        """Ends the watch if this line of the history shows that its stream ended with a "no leader" error.

        It is called for each recorded line, because the client itself would resume the watch after any error.
        """
        if (
            line.get("client") == self._client.number
            and line.get("ended", {}).get("message") == NO_LEADER.message
        ):
            self._error = NO_LEADER.fresh()
            self._task.cancel()

    def _note(self, response: pb.WatchResponse) -> None:
        if response.compact_revision:
            raise COMPACTED.fresh()
        if response.canceled and not self._client.needs_token:
            raise RpcError(Code.CANCELLED, response.cancel_reason or "the member cancelled the watch", True)
        self._is_created |= not response.canceled
        for event in response.events:
            value = None if event.type == mvccpb.Event.DELETE else _text(event.kv.value)
            self._events.append(Event(_text(event.kv.key), value, event.kv.mod_revision))
        self._changed.set()

    async def _wait(self, events: int, timeout: float) -> bool:
        """Returns whether the watch was created and has at least `events` events within the timeout.

        Raises the error that ended the watch, if it ends before that.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                while not (self._is_created and len(self._events) >= events):
                    if self._error is not None:
                        raise self._error
                    self._changed.clear()
                    await self._changed.wait()
                return True
        return False

    async def _created(self, timeout: float) -> None:
        if not await self._wait(0, timeout):
            await ended(self._task)
            raise RpcError(Code.DEADLINE_EXCEEDED, f"{self._client.member} did not create the watch in time")

    @verb
    async def take(self, count: int = 1, *, timeout: float = WAIT_SECONDS) -> list[Event]:
        """Waits for the next `count` events, and returns them.

        Raises `ScenarioError` after `timeout` seconds, and `RpcError` if a compaction has ended the watch.
        """
        if not await self._wait(count, timeout):
            raise self._session.waited_in_vain(f"{len(self._events)} of {count} events came in {timeout:g} s")
        return [self._events.popleft() for _ in range(count)]

    @verb
    async def cancel(self) -> None:
        """Ends the watch. Events that have come can still be taken."""
        await ended(self._task)


def _not_sent(session: Session, error: Avoided) -> ScenarioError:
    plan = session.live.run.plan
    if plan.confined:
        return ScenarioError(
            f"the request was not sent ({error}): on this cluster a test may use only keys below"
            f" `cluster.prefix` and its own leases, unless it has {DISPOSABLE}"
        )
    return ScenarioError(
        "the request was not sent: the store's profile lacks it, or it meets a known bug that would end the"
        " cluster; strict=True sends those"
    )


def _spare_the_workloads(session: Session, request: Message) -> None:
    """Raises ScenarioError for a write to a workload's keys that the workload's check would mistake for a bug
    in the store.
    """
    for workload in session.live.load.writers:
        keys = _range(f"{workload.prefix}/", True)
        if _CHECKS_OF_CONTENTS.intersection(workload.checks) and any(
            overlap(keys, span) for span in _written(request)
        ):
            raise ScenarioError(
                f"the request was not sent: the keys below {workload.prefix}/ belong to the workload"
                f" {workload.name()}; keep yours below a prefix such as `cluster.prefix`"
            )


def _written(request: Message) -> Iterator[tuple[bytes, bytes]]:
    """Yields the ranges that the request may change."""
    if isinstance(request, pb.PutRequest):
        yield request.key, b""
    elif isinstance(request, pb.DeleteRangeRequest):
        yield request.key, request.range_end
    elif isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            for _, inner in operation.ListFields():
                yield from _written(inner)


def _request(kind: Any, fields: dict[str, Any]) -> Any:
    """Returns a protobuf message of the class `kind` with these fields. Bytes fields may be given as text."""
    for field in kind.DESCRIPTOR.fields:
        if field.type == field.TYPE_BYTES and field.name in fields:
            fields[field.name] = data(fields[field.name])
    return kind(**fields)


def _range(key: Data, is_prefix: bool) -> tuple[bytes, bytes]:
    """Returns the `key` and `range_end` of an etcd request for this key or prefix."""
    start = data(key)
    if not is_prefix:
        return start, b""
    stem = start.rstrip(b"\xff")
    if not stem:
        return start or ALL, ALL
    return start, stem[:-1] + bytes([stem[-1] + 1])


def _text(value: bytes) -> str:
    return value.decode(errors="backslashreplace")
