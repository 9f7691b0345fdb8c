"""Conformance cases that send every request of a Kubernetes API server, for every state of its object.

The responses are compared with those of the model of etcd. The docstring of each state's function is a
fragment that `_enter` puts into the case's description.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.kubernetes import unchanged
from gauntlet.harness.conformance.cases.kubernetes_scale import LARGE
from gauntlet.harness.conformance.model_comparison import Modelled

SHORT_TTL, LONG_TTL = 2, 600  # seconds
EXPIRY_APART: Final = 1.0  # seconds between the ends of two keys with one deadline, at the most


class Kind:
    """A Kubernetes resource kind: a key prefix that holds the object under test between two neighbours.

    One neighbour's name begins with the object's name.
    """

    def __init__(self, store: Modelled, name: str) -> None:
        self.store, self.t = store, store.talk
        self.begin, self.end, self.key = f"{name}/", f"{name}0", f"{name}/b"
        self.past: list[int] = []  # the revisions that changed the object

    @property
    def revision(self) -> int:
        """The mod revision of the object under test, or 0 if it does not exist."""
        return self.store.revision_of(self.key)

    async def populate(self) -> None:
        for name in ("c", "a", "b-2"):
            await self.create(key=self.begin + name)

    async def _write(self, key: str, revision: int, operation: pb.RequestOp, shows: bool = True) -> None:
        failure = [self.t.op_get(key)] if shows else []
        request = pb.TxnRequest(
            compare=[unchanged(self.t, key, revision)], success=[operation], failure=failure
        )
        if (response := await self.store.ask(request)).succeeded and key == self.key:
            self.past.append(response.header.revision)

    async def create(self, key: str = "", value: bytes = b"", lease: int = 0) -> None:
        put = self.t.op_put(key or self.key, value or self.store.fresh(), lease=lease)
        await self._write(key or self.key, 0, put, shows=False)

    async def update(self, revision: int | None = None, lease: int = 0) -> None:
        put = self.t.op_put(self.key, self.store.fresh(), lease=lease)
        await self._write(self.key, self.revision if revision is None else revision, put)

    async def delete(self, revision: int | None = None) -> None:
        """Deletes the object if its mod revision is `revision`, by default the current one.

        Nothing is sent for a missing object, because an API server deletes only what it has read.
        """
        if revision := self.revision if revision is None else revision:
            await self._write(self.key, revision, self.t.op_delete(self.key))

    async def read(self) -> None:
        """Checks gets and lists of this resource kind at the current revision and at each uncompacted past
        revision. Also checks watches that start at those past revisions.
        """
        ask, range_of = self.store.ask, self.t.range
        for revision in (0, *(each for each in self.past if each >= self.store.compacted)):
            for key in (self.key, self.begin):
                await ask(range_of(key, revision=revision))
            for start in (self.begin, self.key):
                await ask(range_of(start, self.end, revision=revision))
                await self._pages(self.t.k(start), revision)
            if revision:
                await self.store.replays(self.begin, self.end, revision)
                await self.store.replays(self.key, "", revision)
        if (neighbour := self.store.revision_of(self.key + "-2")) > self.store.compacted:
            await self.store.replays(self.key, "", neighbour)
        await ask(range_of(self.key, limit=1))
        await ask(range_of(self.begin, self.end, keys_only=True))
        await ask(range_of(self.begin, self.end, count_only=True))

    async def _pages(self, start: bytes, revision: int) -> None:
        while (page := await self.store.ask(self.t.range(start, self.end, limit=1, revision=revision))).more:
            start, revision = page.kvs[-1].key + b"\0", revision or page.header.revision


Step = Callable[[Kind], Awaitable[None]]
WRITES: Final[dict[str, Step]] = {
    "create": Kind.create,
    "update": Kind.update,
    "update-from-0": lambda kind: kind.update(0),
    "stale-update": lambda kind: kind.update(kind.past[0] if kind.past else kind.store.revision),
    "delete": Kind.delete,
    "stale-delete": lambda kind: kind.delete(kind.past[0] if kind.past else None),
}


async def _each(kinds: list[Kind], *steps: Step) -> None:
    for kind in kinds:
        for step in steps:
            await step(kind)


async def absent(_kinds: list[Kind]) -> None:
    """The object has never existed."""


async def live(kinds: list[Kind]) -> None:
    """The object was created and updated."""
    await _each(kinds, Kind.create, Kind.update)


async def deleted(kinds: list[Kind]) -> None:
    """The object was deleted."""
    await _each(kinds, Kind.create, Kind.update, Kind.delete)


async def created_again(kinds: list[Kind]) -> None:
    """The object was deleted and created again."""
    await _each(kinds, Kind.create, Kind.delete, Kind.create)


async def large(kinds: list[Kind]) -> None:
    """The object has more than a megabyte."""
    await _each(kinds, lambda kind: kind.create(value=kind.store.fresh().ljust(LARGE, b"x")))


async def moved_to_another_lease(kinds: list[Kind]) -> None:
    """The object was rewritten with another lease, or none, before the first expired."""
    store = kinds[0].store
    lasting = await store.grant(LONG_TTL)
    for number, kind in enumerate(kinds):
        await kind.create(lease=await store.grant(SHORT_TTL))
        await kind.update(lease=lasting if number % 2 else 0)
    await kinds[0].create("expires", lease=await store.grant(SHORT_TTL))
    await store.until_expired("expires")
    await asyncio.sleep(EXPIRY_APART)


async def updated_at_the_compaction(kinds: list[Kind]) -> None:
    """The object was updated at or before the compacted revision."""
    await live(kinds)
    await kinds[0].store.compact()


async def deleted_at_the_compaction(kinds: list[Kind]) -> None:
    """The object was deleted at or before the compacted revision."""
    await deleted(kinds)
    await kinds[0].store.compact()


async def restarted(kinds: list[Kind]) -> None:
    """The object was created again before a restart."""
    await created_again(kinds)
    await kinds[0].t.restart()


async def compacted_and_restarted(kinds: list[Kind]) -> None:
    """The object was deleted before a compaction and a restart, so that every key left is older than the
    compaction.
    """
    await deleted_at_the_compaction(kinds)
    await kinds[0].t.restart()


def _enter(state: Callable[[list[Kind]], Awaitable[None]]) -> None:
    async def body(t: Talk) -> None:
        store = Modelled(t)
        kinds = [Kind(store, name) for name in WRITES]
        await _each(kinds, Kind.populate)
        await store.watch()
        await state(kinds)
        if state in (restarted, compacted_and_restarted):
            await store.watch()
        await store.progress()
        await kinds[-1].read()
        for kind, write in zip(kinds, WRITES.values(), strict=True):
            await write(kind)
            await store.progress()
            await store.ask(t.range(kind.begin, kind.end))
        await store.cancel()

    body.__name__ = f"requests_for_an_object_{state.__name__}"
    body.__doc__ = f"Every request of an API server has the model's response. {state.__doc__}"
    case("kubernetes", timeout=60.0, compared=False, fresh="restarted" in state.__name__)(body)


for _state in (
    *(absent, live, deleted, created_again, large, moved_to_another_lease),
    *(updated_at_the_compaction, deleted_at_the_compaction, restarted, compacted_and_restarted),
):
    _enter(_state)
