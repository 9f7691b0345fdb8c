"""Watches the whole store at every member throughout a run, to record what every revision changed.

All responses are checked against this record (`gauntlet.checkers.store`). The watches bypass the links that
faults break, and resume after a member was down. Events that one member could not send come from another.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import ALL, Avoided, Client, compare, put

PATIENCE = 12  # times as long as a member that tells nothing is waited for one that is behind
_LOOK_AGAIN = 0.02


class StoreWatch:
    """A watch at every member on all keys that the run may touch, from `begin` to `end`.

    On a cluster that Gauntlet started, those are all keys.
    """

    def __init__(self, clients: Mapping[str, Client], begin: bytes, end: bytes) -> None:
        self._clients = dict(clients)
        self.scope = begin, end
        self._seen = dict.fromkeys(clients, 0)
        self._advanced = asyncio.Event()
        self._tasks: dict[str, asyncio.Task[None]] = {}  # by member
        self.listener: Callable[[Sequence[Any]], None] = lambda _events: None  # gets those of every member

    async def start(self, seconds: float) -> None:
        """Reads all keys once, and starts watching at every member from that revision on.

        If no member responds within `seconds`, nothing is watched, and the history is judged without these
        events.
        """
        if (begun := await self._read(seconds)) is None:
            return
        revision = begun.header.revision
        self._seen = dict.fromkeys(self._clients, revision)
        for member in self._clients:
            self._watch(member)

    def _watch(self, member: str) -> None:
        watching = self._clients[member].watch(
            *self.scope,
            start_revision=self._seen[member] + 1,
            seen=partial(self._note, member),
            fragment=True,
            progress_notify=True,
        )
        self._tasks[member] = asyncio.create_task(watching, name=f"store watch of {member}")

    def add(self, member: str, client: Client) -> None:
        """Watches a new member too, from the newest revision that any other has sent."""
        self._clients[member], self._seen[member] = client, max(self._seen.values())
        if self._tasks:
            self._watch(member)

    async def remove(self, member: str) -> None:
        """Stops watching a member that has left the cluster."""
        if member in self._tasks:
            await ended(self._tasks.pop(member))
        del self._clients[member], self._seen[member]

    @contextlib.asynccontextmanager
    async def suspended(self, members: Collection[str]) -> AsyncIterator[None]:
        """Ends the watches of these members, and resumes them after the block."""
        tasks = {member: self._tasks[member] for member in members if member in self._tasks}
        try:
            if tasks:
                await ended(*tasks.values())
            yield
        finally:
            for member, task in tasks.items():
                if self._tasks.get(member) is task:
                    self._watch(member)

    async def _read(self, seconds: float, **fields: Any) -> Any:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        while True:
            for client in list(self._clients.values()):
                with contextlib.suppress(RpcError):
                    return await client.range(*self.scope, **fields)
            if loop.time() >= deadline:
                return None
            await asyncio.sleep(_LOOK_AGAIN)

    def _note(self, member: str, answer: Any) -> None:
        if answer.events:
            self._seen[member] = max(self._seen[member], answer.events[-1].kv.mod_revision)
            self._advanced.set()
            self.listener(answer.events)

    async def told(self, revision: int, seconds: float = 1.0) -> None:
        """Waits until some member's watch has delivered the events of `revision`, or until a timeout.

        The timeout is `seconds`, and is extended if the store has reached that revision, because on a busy
        machine all watches may be far behind.
        """
        if not await self._told_within(revision, seconds):
            answer = await self._read(0.0, count_only=True)
            if answer is None or answer.header.revision >= revision:
                await self._told_within(revision, PATIENCE * seconds)

    async def _told_within(self, revision: int, seconds: float) -> bool:
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        while self._tasks and max(self._seen.values()) < revision:
            if now() >= deadline:
                return False
            await asyncio.sleep(_LOOK_AGAIN)
        return True

    @property
    def watching(self) -> bool:
        return bool(self._tasks)

    def is_behind(self, revision: int) -> bool:
        """Returns whether no member's watch has delivered the events of `revision` yet.

        It is always False unless all keys are watched, because a revision that changed other keys has no
        event.
        """
        return self.watching and self.scope == (b"\0", ALL) and max(self._seen.values()) < revision

    async def finish(self, etcd: Client) -> None:
        """Reads all watched keys through `etcd`, as one of the run's final reads."""
        await etcd.range(*self.scope)

    async def reaches(self, member: str, revision: int) -> None:
        """Waits, without a timeout, until this member's watch has delivered an event of `revision` or
        later.
        """
        while self._seen[member] < revision:
            self._advanced.clear()
            await self._advanced.wait()

    async def mark_end(self, key: str) -> None:
        """Writes the marker `key` at the end of a run, so that the watches that record all changes get a last
        event.

        Only that event proves that they missed nothing: that the revisions before it, at which the final
        reads were made, changed none of the watched keys.
        """
        for client in self._clients.values():
            with contextlib.suppress(RpcError, Avoided):
                await client.txn([compare(key, "mod", "=", 0)], [put(key, "end")])
                return

    async def drain(self, seconds: float, members: Collection[str] | None = None) -> None:
        """Waits until the watches of `members`, by default all, have delivered the newest change.

        It gives up once the slowest has delivered nothing for `seconds`: on a busy machine it may be far
        behind. If other clients change keys as well, the store's revision does not identify the newest
        change. Then the newest of the run's own keys counts, or the newest event that any member has
        delivered.
        """
        now = asyncio.get_running_loop().time
        most = now() + PATIENCE * seconds
        newest = slowest = 0
        waited_for = self._seen.keys() if members is None else members
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds) as deadline:
                ours = self.scope == (b"\0", ALL)
                answer = await self._read(seconds, count_only=ours) if self._tasks else None
                if answer is not None:
                    changes = (kv.mod_revision for kv in answer.kvs)
                    newest = answer.header.revision if ours else max(changes, default=0)
                while True:
                    newest = max(newest, *self._seen.values())
                    last = min((self._seen[name] for name in waited_for), default=newest)
                    if last == newest:
                        return
                    if last > slowest:
                        slowest = last
                        deadline.reschedule(min(now() + seconds, most))
                    await asyncio.sleep(_LOOK_AGAIN)

    async def close(self) -> None:
        await ended(*self._tasks.values())
