"""Tracks a conformance case's keys in the etcd model, and compares each response and event with it.

The comparison goes field by field.
"""

from __future__ import annotations

import asyncio
import itertools
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages.plain import plain
from gauntlet.checkers.decoding.messages import DECODERS, kv_of
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import within
from gauntlet.checkers.etcd.words import call_words, text
from gauntlet.checkers.model.compare import agrees, differences
from gauntlet.checkers.model.specification import Model
from gauntlet.checkers.model.state import Change, State
from gauntlet.checkers.traits import BESIDE_THE_KEY, Trait, without_fields
from gauntlet.harness.conformance.case_client import Talk, Watcher
from gauntlet.harness.conformance.expect import Mismatch, expect, expect_that, words
from gauntlet.harness.conformance.range_stream_comparison import expect_same_stream
from google.protobuf.message import Message

_RPCS: Final = {pb.RangeRequest: "KV/Range", pb.TxnRequest: "KV/Txn"}
_LOOK_AGAIN: Final = 0.05


class _Keys:
    """An implementation of `model.state.Keys` that allows gaps in revisions, since the store also writes
    other keys.
    """

    first = 1

    def __init__(self) -> None:
        self.log: list[tuple[int, Change]] = []

    def get(self, key: bytes, revision: int) -> c.KV | None:
        return next(iter(self.range(key, b"", revision)), None)

    def range(self, key: bytes, end: bytes, revision: int) -> list[c.KV]:
        held = dict(change for at, change in self.log if at <= revision and within(change.key, key, end))
        return sorted(kv for kv in held.values() if kv)

    def attached(self, _lease: int, _revision: int) -> list[bytes]:
        return []  # a case says itself which key expires


class Modelled:
    """Sends a conformance case's requests, and checks each response and event against the etcd model.

    `revision` is that of the case's last write. One watch follows all of the case's keys.
    """

    def __init__(self, talk: Talk) -> None:
        self.talk, self.revision, self.compacted = talk, talk.base, 0
        self._keys = _Keys()
        self._values = itertools.count()
        self._watcher: Watcher
        self._seen = 0  # the changes that it has been sent

    def fresh(self) -> bytes:
        return b"k8s\0%d" % next(self._values)

    def revision_of(self, key: str) -> int:
        kv = self._keys.get(key.encode(), self.revision)
        return (kv and kv.mod_revision) or 0

    def _plain(self, message: Any) -> Any:
        """Converts a message to the plain data that a history holds, and strips the case's prefix from
        keys.
        """
        if isinstance(message, Message):
            message = plain(message)
        if isinstance(message, dict):
            return {name: self._plain(held) for name, held in message.items()}
        if isinstance(message, list):
            return list(map(self._plain, message))
        return message.removeprefix(self.talk.prefix.decode()) if isinstance(message, str) else message

    def _known(self, response: Any, with_leases: bool = True) -> Any:
        """Returns the response without the fields that this store does not maintain (versions or leases)."""
        unknown = ["version"] if Trait.NO_KEY_VERSIONS in self.talk.traits else []
        if not with_leases:
            unknown.append("lease")
        return without_fields(response, unknown)

    async def ask(self, request: pb.RangeRequest | pb.TxnRequest) -> Any:
        decode, decode_response = DECODERS[_RPCS[type(request)]]
        call, response = decode(self._plain(request)), await self.talk.call(request)
        revision, about = response.header.revision, f"the response to {call_words(call)}"
        wrote = bool(Model().apply(State(self._keys, self.revision), call).changes)
        least = max(self.revision + wrote, getattr(call, "revision", 0))
        expected, changes = Model().apply(State(self._keys, max(least, revision) - wrote), call)
        got = decode_response(call, self._plain(response))
        keys_only = getattr(call, "keys_only", False)
        if keys_only and Trait.BARE_KEY_LISTS in self.talk.traits:
            got = without_fields(got, BESIDE_THE_KEY)
        for found in differences(call, expected, self._known(got, not keys_only)):
            raise Mismatch(f"{found.label} in {about}", found.expected, found.got)
        expect_that(f"revision in {about}", revision >= least, f"{least} or later", revision)
        if (
            isinstance(request, pb.RangeRequest)
            and request.range_end
            and not (keys_only or request.count_only)
        ):
            await expect_same_stream(self.talk, request, response)
        self._keys.log += ((revision, change) for change in changes)
        self.revision = revision if wrote else self.revision
        return response

    async def grant(self, ttl: int) -> int:
        """Grants a lease and returns its ID.

        The store chooses the ID, as it does for a Kubernetes API server, unless the run is confined to a key
        prefix.
        """
        if self.talk.place.guard is not None:
            return await self.talk.grant(ttl)
        return int((await self.talk.call(pb.LeaseGrantRequest(TTL=ttl))).ID)

    async def compact(self) -> None:
        await self._catch_up()
        await self.talk.call(pb.CompactionRequest(revision=self.revision))
        self.compacted = self.revision

    async def until_expired(self, key: str) -> None:
        await self._catch_up()
        while (await self.talk.client().range(self.talk.range(key))).kvs:  # noqa: ASYNC110 - polls
            await asyncio.sleep(_LOOK_AGAIN)
        event = await self._watcher.event()
        self.revision = max(self.revision + 1, event.kv.mod_revision)
        self._keys.log.append(change := (self.revision, Change(key.encode(), None)))
        self._compare(event, *change)
        self._seen += 1

    # ---- watches ----

    async def watch(self) -> None:
        """Starts a watch on all of the case's keys, which replaces the previous watch.

        It starts at the last write, because a watch from a future revision gets no progress notifications.
        """
        t, self._seen = self.talk, len(self._keys.log) - 1
        self._watcher = await t.watch(t.prefix, t.after, start_revision=self.revision, prev_kv=True)

    async def _catch_up(self) -> None:
        for change in self._keys.log[self._seen :]:
            await self._next(self._watcher, *change)
            self._seen += 1

    async def progress(self) -> None:
        """Requests a progress notification and checks it.

        It must come after all events up to its revision, and that revision must be at least the last write's.
        """
        revision = (await self._watcher.progress()).header.revision
        owed = [at for at, _ in self._keys.log[self._seen :] if at <= revision]
        if self._watcher.arrived < len(owed):
            what = f"events before the progress notification of revision {revision}"
            raise Mismatch(what, str(len(owed)), str(self._watcher.arrived))
        await self._catch_up()
        expect_that("revision of progress", revision >= self.revision, f"{self.revision} or later", revision)

    async def replays(self, key: str, end: str, revision: int) -> None:
        """Checks that a new watch on the range from `revision` gets every change since then, and no other."""
        t, span = self.talk, (key.encode(), end.encode())
        watcher = await t.watch(key, end, start_revision=revision, prev_kv=True)
        for at, change in self._keys.log:
            if at >= revision and within(change.key, *span):
                await self._next(watcher, at, change)
        await _cancelled_once(watcher, t)

    async def cancel(self) -> None:
        await _cancelled_once(self._watcher, self.talk)

    async def _next(self, watcher: Watcher, revision: int, change: Change) -> None:
        try:
            event = await watcher.event()
        except Mismatch as error:
            raise Mismatch("next event", f"the {_words(revision, change)}", error.got) from error
        self._compare(event, revision, change)

    def _compare(self, event: Any, revision: int, change: Change) -> None:
        due, got = _words(revision, change), self._known(kv_of(self._plain(event.kv)))
        same = (got.key, got.mod_revision, event.type == event.DELETE) == (
            change.key,
            revision,
            not change.kv,
        )
        if same and change.kv and len(got.value or b"") != len(change.kv.value or b""):
            expect(f"length of the value in the {due}", len(got.value or b""), len(change.kv.value or b""))
        expect_that("next event", same and (not change.kv or agrees(got, change.kv)), f"the {due}", event)
        before = self._keys.get(change.key, revision - 1)
        if event.HasField("prev_kv"):
            previous = kv_of(self._plain(event.prev_kv))
            with_lease = Trait.LEASES_ARE_TTLS not in self.talk.traits
            right = before is not None and agrees(self._known(previous, with_lease), before)
        else:  # a compaction takes it away
            right = before is None or revision <= self.compacted
        expect_that(f"previous value of the {due}", right, words(before), event.prev_kv)


def _words(revision: int, change: Change) -> str:
    return f"{'put' if change.kv else 'delete'} of {text(change.key)} at revision {revision}"


async def _cancelled_once(watcher: Watcher, t: Talk) -> None:
    """Cancels the watch, and checks that the store confirms it exactly once and sends no more events.

    Responses come in order, so a second confirmation would arrive before the creation of another watch is
    confirmed.
    """
    await watcher.channel.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watcher.id)))
    response = await watcher.answer()
    expect("canceled, and the watch ID", (response.canceled, response.watch_id), (True, watcher.id))
    await watcher.create(t.watching("unused"))
    expect("further events", watcher.arrived, 0)
    await watcher.close()
