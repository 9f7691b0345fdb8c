"""Conformance cases for what an API server of Kubernetes 1.37 needs of its store, with the requests it uses.

An object is a key. It is created, updated and deleted by txns that compare its mod revision; lists come in
pages of one revision; caches list once and watch from there on. Stores that promise only this (kine is one)
refuse most other requests, so these cases use no others.
"""

from __future__ import annotations

import asyncio
import re
from typing import Any

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.checkers.traits import Trait
from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk, Watcher
from gauntlet.harness.conformance.expect import expect, expect_error, expect_keys, expect_that, expect_values
from gauntlet.harness.conformance.range_stream_comparison import expect_same_stream, listed
from gauntlet.workloads.workload import together

COMPACT_KEY = b"compact_rev_key"  # where API servers agree on who compacts
PROGRESS_REQUESTS, PROGRESS_INTERVAL = 30, 0.1  # an API server asks every 0.1 s, and gives up after 3 s
EXPIRY_SECONDS = 20
SEMANTIC_VERSION = re.compile(
    r"v?(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[-.0-9A-Za-z]+)?(\+[-.0-9A-Za-z]+)?"
)


def unchanged(t: Talk, key: str, revision: int) -> pb.Compare:
    return pb.Compare(key=t.k(key), target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=revision)


async def create(t: Talk, key: str, value: bytes = b"", **fields: Any) -> Any:
    return await t.txn([unchanged(t, key, 0)], [t.op_put(key, value, **fields)])


async def update(t: Talk, key: str, value: bytes, revision: int) -> Any:
    return await t.txn([unchanged(t, key, revision)], [t.op_put(key, value)], [t.op_get(key)])


async def remove(t: Talk, key: str, revision: int) -> Any:
    return await t.txn([unchanged(t, key, revision)], [t.op_delete(key)], [t.op_get(key)])


async def objects(t: Talk, *names: str) -> list[int]:
    """Creates an object for each name, in order, and returns their revisions."""
    return [(await create(t, name, name.encode())).header.revision for name in names]


def current(answer: Any) -> Any:
    """Checks that a txn's comparison failed, and returns the range response with the object's current
    state.
    """
    expect("succeeded", answer.succeeded, False)
    expect("number of responses", len(answer.responses), 1)
    return answer.responses[0].response_range


# ---- one object ----


@case("kubernetes")
async def create_and_get(t: Talk) -> None:
    answer = await create(t, "a", b"1")
    expect("succeeded", answer.succeeded, True)
    found = await t.get("a")
    expect_values(found, b"1")
    expect("mod_revision", found.kvs[0].mod_revision, answer.header.revision)
    expect("create_revision", found.kvs[0].create_revision, answer.header.revision)


# ---- lists ----


@case("kubernetes")
async def a_list_has_its_own_objects_in_order(t: Talk) -> None:
    await objects(t, "pods/b", "pods/a", "pod", "pods0", "pods/c/d")
    found = await listed(t, t.range("pods/", "pods0"))
    expect_keys(found, t.k("pods/a"), t.k("pods/b"), t.k("pods/c/d"))
    expect("more", found.more, False)
    expect("count", found.count, 3)


@case("kubernetes")
async def an_empty_list_tells_the_revision_to_watch_from(t: Talk) -> None:
    (last,) = await objects(t, "a")
    found = await listed(t, t.range("pods/", "pods0"))
    expect_keys(found)
    expect_that("revision", found.header.revision >= last, f"{last} or later", found.header.revision)


@case("kubernetes")
async def a_list_comes_in_pages(t: Talk) -> None:
    """Each page of a list begins right after the previous page's last key. Its `count` is the number of keys
    from the page's start to the end of the range.
    """
    names = [f"pods/{number}" for number in range(5)]
    await objects(t, *names)
    first = await listed(t, t.range("pods/", "pods0", limit=2))
    expect_keys(first, t.k("pods/0"), t.k("pods/1"))
    expect("more and count", (first.more, first.count), (True, 5))
    second = await listed(
        t, t.range(first.kvs[-1].key + b"\0", t.k("pods0"), limit=2, revision=first.header.revision)
    )
    expect_keys(second, t.k("pods/2"), t.k("pods/3"))
    expect("more and count", (second.more, second.count), (True, 3))
    last = await listed(
        t, t.range(second.kvs[-1].key + b"\0", t.k("pods0"), limit=2, revision=first.header.revision)
    )
    expect_keys(last, t.k("pods/4"))
    expect("more", last.more, False)


@case("kubernetes")
async def later_pages_are_as_old_as_the_first(t: Talk) -> None:
    created = await objects(t, "pods/a", "pods/b", "pods/c")
    first = await listed(t, t.range("pods/", "pods0", limit=1))
    await update(t, "pods/b", b"new", created[1])
    await remove(t, "pods/c", created[2])
    await objects(t, "pods/d")
    rest = await listed(
        t, t.range(first.kvs[-1].key + b"\0", t.k("pods0"), limit=9, revision=first.header.revision)
    )
    expect_values(rest, b"pods/b", b"pods/c")


@case("kubernetes")
async def a_list_of_the_future_is_refused(t: Talk) -> None:
    (last,) = await objects(t, "pods/a")
    request = t.range("pods/", "pods0", revision=last + 1000)
    await t.refused(request, errors.FUTURE_REV)
    await expect_same_stream(t, request, errors.FUTURE_REV)


@case("kubernetes", timeout=60.0, compared=False)
async def a_page_may_have_any_size(t: Talk) -> None:
    """A page has the right objects for any limit, whether it ends within a streamed response or at its
    end.
    """
    names = [f"{number:02}" for number in range(35)]
    await objects(t, *names)
    for limit in range(1, len(names) + 2):
        page = await listed(t, t.all(limit=limit))
        expect_keys(page, *map(t.k, names[:limit]))
        expect("more and count", (page.more, page.count), (limit < len(names), len(names)))


# ---- watches ----


async def watch_all(t: Talk, revision: int = 0, **fields: Any) -> Watcher:
    """Watches all of the case's keys from `revision` on, with previous values, as an API server's cache
    does.
    """
    return await t.watch(t.prefix, t.after, start_revision=revision, prev_kv=True, **fields)


def told(event: Any) -> tuple[str, bytes, bytes]:
    """Returns a watch event as ("put" or "delete", the last part of its key, the previous value)."""
    kind = "delete" if event.type == mvccpb.Event.DELETE else "put"
    return kind, event.kv.key.rpartition(b"/")[2], event.prev_kv.value


@case("kubernetes")
async def a_watch_goes_on_where_the_list_ends(t: Talk) -> None:
    created = await objects(t, "a", "b")
    found = await listed(t, t.range(t.prefix, t.after))
    await update(t, "a", b"2", created[0])
    watcher = await watch_all(t, found.header.revision + 1)
    await remove(t, "b", created[1])
    events = await watcher.events(2)
    expect("events", [told(event) for event in events], [("put", b"a", b"a"), ("delete", b"b", b"b")])


@case("kubernetes", timeout=60.0)
async def a_watch_has_every_write_once_and_in_order(t: Talk) -> None:
    start = await t.revision()
    written = await objects(t, *(f"pods/{number:02}" for number in range(30)))
    watcher = await watch_all(t, start + 1)
    written += await objects(t, *(f"jobs/{number:02}" for number in range(30)))
    events = await watcher.events(len(written))
    expect("mod revisions", [each.kv.mod_revision for each in events], written)


@case("kubernetes")
async def a_watch_of_one_kind_is_told_of_no_other(t: Talk) -> None:
    start = await t.revision()
    watcher = await t.watch("pods/", "pods0", start_revision=start + 1, prev_kv=True)
    await objects(t, "jobs/a", "pods0", "pod", "pods/a")
    expect("key", (await watcher.event()).kv.key, t.k("pods/a"))


@case("kubernetes")
async def a_cancelled_watch_leaves_the_others_on_its_stream(t: Talk) -> None:
    start = await t.revision() + 1
    watcher = await t.watch("jobs/", "jobs0", start_revision=start, prev_kv=True)
    cancelled = watcher.id
    await watcher.create(t.watching("pods/", "pods0", start_revision=start, prev_kv=True))
    await watcher.channel.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=cancelled)))
    expect("canceled", (await watcher.answer()).canceled, True)
    await objects(t, "jobs/a", "pods/a")
    number, event = await watcher.event_of()
    expect("watch ID and key", (number, event.kv.key), (watcher.id, t.k("pods/a")))


@case("kubernetes", compared=False)
async def a_watch_of_the_future_has_nothing_earlier(t: Talk) -> None:
    """A watch from a future revision delivers no earlier event. A store may also cancel it, and the client
    then lists again.
    """
    start = await t.revision() + 3
    watcher = await watch_all(t, start)
    written = await objects(t, *"abcd")
    due = next(revision for revision in written if revision >= start)
    while not ((answer := await watcher.channel.receive_quietly()).events or answer.canceled):
        pass
    if answer.events:
        expect("revision of the first event", answer.events[0].kv.mod_revision, due)


@case("kubernetes")
async def progress_is_told_when_asked_for(t: Talk) -> None:
    """A watch reports its progress on request. An API server thereby knows that its cache is up to date, and
    can serve consistent reads from it.
    """
    watcher = await watch_all(t, await t.revision() + 1)
    (last,) = await objects(t, "a")
    answer = await watcher.progress()
    expect_that("revision", answer.header.revision >= last, f"{last} or later", answer.header.revision)
    expect("events before it", watcher.arrived, 1)


@case("kubernetes", since="3.5.13", timeout=30.0, compared=False)
async def progress_reaches_revisions_without_an_event(t: Talk) -> None:
    """A watch's progress reaches revisions at which it had no event. A consistent list waits until its cache
    has the revision of a get, which may be that of another kind's write, or one that a failed write has used
    up.
    """
    (created,) = await objects(t, "pods/a")
    watcher = await t.watch("pods/", "pods0", start_revision=created, prev_kv=True, progress_notify=True)
    await watcher.event()
    for _ in ("succeeds", "fails"):
        await create(t, "jobs/a")
        due = (await t.get("pods")).header.revision
        for _ in range(PROGRESS_REQUESTS):
            if (reached := (await watcher.progress()).header.revision) >= due:
                break
            await asyncio.sleep(PROGRESS_INTERVAL)
        expect_that("revision of progress", reached >= due, f"{due} or later", reached)


# ---- compaction, leases, the server ----


async def compact(t: Talk, revision: int) -> None:
    await t.call(pb.CompactionRequest(revision=revision))


async def claim_compaction(t: Talk, version: int, value: bytes) -> Any:
    mine = pb.Compare(key=COMPACT_KEY, target=pb.Compare.VERSION, result=pb.Compare.EQUAL, version=version)
    return await t.txn([mine], [t.op_put(COMPACT_KEY, value)], [t.op_get(COMPACT_KEY)])


@case("kubernetes")
async def one_api_server_at_a_time_compacts(t: Talk) -> None:
    """Only one API server wins the right to compact: the one whose txn on the compaction key's version
    succeeds. The others see the key's new value.
    """
    answer = await claim_compaction(t, -1, b"")  # a version that no key has: the present one is shown
    kvs = current(answer).kvs
    version = kvs[0].version if kvs else 0
    expect("succeeded", (await claim_compaction(t, version, b"7")).succeeded, True)
    lost = current(await claim_compaction(t, version, b"8"))
    expect("version and value", (lost.kvs[0].version, lost.kvs[0].value), (version + 1, b"7"))


@case("kubernetes", compared=False)
async def the_compaction_key_is_read_and_watched(t: Talk) -> None:
    """The key compact_rev_key can be read and watched. Since Kubernetes 1.34, an API server trims its cache
    by the revision in that key.
    """
    found = await t.get(COMPACT_KEY)
    watcher = await t.watch(COMPACT_KEY, start_revision=found.header.revision + 1)
    value = b"1"
    claimed = await claim_compaction(t, found.kvs[0].version if found.kvs else 0, value)
    expect("succeeded", claimed.succeeded, True)
    kv = (await watcher.event()).kv
    expect("key and value of the event", (kv.key, kv.value), (COMPACT_KEY, value))
    expect_values(await t.get(COMPACT_KEY), value)


@case("kubernetes")
async def a_list_from_before_a_compaction_is_refused(t: Talk) -> None:
    """A list at a compacted revision fails with the compaction error and no other, so that the client lists
    again.
    """
    created = await objects(t, "pods/a", "pods/b", "pods/c")
    await compact(t, created[2])
    request = t.range("pods/", "pods0", revision=created[0])
    found = await t.outcome(request)
    if Trait.LATE_COMPACTION in t.traits and not isinstance(found, errors.RpcError):
        expect_values(found, b"pods/a")
    else:
        expect_error("a list of a compacted revision", found, errors.COMPACTED)
    await expect_same_stream(t, request, found)
    expect("objects that are left", (await listed(t, t.range("pods/", "pods0"))).count, 3)


@case("kubernetes")
async def a_watch_from_before_a_compaction_ends_and_says_why(t: Talk) -> None:
    created = await objects(t, "a", "b", "c")
    await compact(t, created[2])
    watcher = await watch_all(t, created[0])
    if Trait.LATE_COMPACTION in t.traits and not isinstance(
        await t.outcome(t.all(revision=created[0])), errors.RpcError
    ):
        expect("mod revisions", [each.kv.mod_revision for each in await watcher.events(3)], created)
        return
    answer = await watcher.answer()
    expect("canceled", answer.canceled, True)
    found = answer.compact_revision
    expect_that("compact_revision", found >= created[2], f"{created[2]} or later", found)


@case("kubernetes", compared=False)
async def events_go_with_their_lease(t: Talk) -> None:
    lease = (await t.call(pb.LeaseGrantRequest(TTL=4))).ID
    for name in ("event", "another-event"):  # an API server reuses a lease
        await create(t, name, b"1", lease=lease)
    await create(t, "pod", b"2")
    await t.until_keys(1)
    expect_values(await listed(t, t.all()), b"2")


@case("kubernetes", group="alone", timeout=60.0, compared=False)
async def events_go_with_their_lease_during_other_writes(t: Talk) -> None:
    """Keys expire with their lease during other writes: a store must retry an expiry that collided with
    one.
    """

    async def create_events(client: int) -> None:
        for number in range(5):
            name, grant = f"{client}-{number}", pb.LeaseGrantRequest(TTL=4)
            _, lease = await asyncio.gather(create(t, f"pods/{name}"), t.call(grant))
            await create(t, f"events/{name}", b"1", lease=lease.ID)

    await together(map(create_events, range(8)))
    now = asyncio.get_running_loop().time
    deadline, (revision,) = now() + EXPIRY_SECONDS, await objects(t, "pod")
    while (left := (await t.get("events/", "events0", count_only=True)).count) and now() < deadline:
        revision = (await update(t, "pod", b"2", revision)).header.revision
        await asyncio.sleep(0.01)
    expect(f"objects with a TTL of 4 s that are left after {EXPIRY_SECONDS} s", left, 0)


@case("kubernetes", timeout=30.0, compared=False, fresh=True)
async def events_go_with_their_lease_after_a_restart(t: Talk) -> None:
    await create(t, "event", b"1", lease=(await t.call(pb.LeaseGrantRequest(TTL=2))).ID)
    await create(t, "pod", b"2")
    await t.restart()
    await t.until_keys(1)
    expect_values(await listed(t, t.all()), b"2")


@case("kubernetes", compared=False)
async def the_store_tells_its_version_and_size(t: Talk) -> None:
    """Status has the store's version and size. An API server chooses features by the version, and exports the
    size.
    """
    await create(t, "a", b"1")
    status = await t.call(pb.StatusRequest())
    expect_that(
        "version", semantic(status.version) >= (3, 4), "a semantic version from 3.4.0 on", status.version
    )
    expect_that("dbSize", status.dbSize > 0, "above 0", status.dbSize)


@case("kubernetes", since="3.5.13", compared=False)
async def the_version_allows_progress_requests(t: Talk) -> None:
    """The store reports 3.4.31 or a later 3.4, or at least 3.5.13. With any other version, an API server
    serves no consistent list from its cache.
    """
    text = (await t.call(pb.StatusRequest())).version
    allowed = (3, 4, 31) <= semantic(text) < (3, 5) or semantic(text) >= (3, 5, 13)
    expect_that("version", allowed, "3.4.31 or a later 3.4, or at least 3.5.13", text)


def semantic(version: str) -> tuple[int, ...]:
    """Parses a version into (major, minor, patch). Returns () if an API server could not parse it."""
    found = SEMANTIC_VERSION.fullmatch(version.strip())
    return tuple(map(int, found.groups()[:3])) if found else ()
