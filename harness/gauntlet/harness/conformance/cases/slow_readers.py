"""Conformance cases in which a client stops reading a stream. It must lose nothing and block no writer.

Large values first fill the flow control windows, so that later responses have to wait inside the store.
"""

from __future__ import annotations

import hashlib
import json
from collections import deque
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb
from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.election import campaign, observe
from gauntlet.harness.conformance.cases.gateway import b64
from gauntlet.harness.conformance.cases.kubernetes import create, remove, update
from gauntlet.harness.conformance.cases.maintenance import SNAPSHOT
from gauntlet.harness.conformance.expect import Mismatch, expect, words
from gauntlet.harness.conformance.range_stream_comparison import expect_same_stream

LARGE_VALUE: Final = b"x" * 300_000
FILLING: Final = 32  # large values that exceed the windows
WATCHERS: Final = 4  # on one stream, which multiply what a write sends
BACKLOG, LONG_BACKLOG = 300, 1_100  # responses; queues of 100, 128, 256 and 1,024 are common


async def _create_all(t: Talk, values: list[bytes]) -> list[int]:
    """Creates a new key (0000, 0001, ...) for each value in turn, and returns the revisions of these
    writes.
    """
    return [(await create(t, f"{number:04}", value)).header.revision for number, value in enumerate(values)]


async def _read_watches_late(t: Talk, backlog: int) -> str:
    """Writes `backlog` events while some watches go unread, then reads them and checks that none is skipped.

    Returns a description of how the store ended a watch, or an empty string if it ended none.
    """
    start = await t.revision() + 1
    watcher = await t.watch(t.prefix, t.after, via="/slow", start_revision=start, prev_kv=True)
    request = t.watching(t.prefix, t.after, start_revision=start, prev_kv=True)
    ids = [watcher.id] + [(await watcher.create(request)).watch_id for _ in range(WATCHERS - 1)]
    written = await _create_all(t, [LARGE_VALUE] * (FILLING // WATCHERS) + [b"1"] * backlog)
    owed = {watch_id: deque(written) for watch_id in ids}
    ending = ""
    while missing := max(map(len, owed.values())):
        try:
            response = await watcher.channel.receive_quietly()
        except RpcError as error:
            return words(error)
        except Mismatch as silence:
            got = f"{len(written) - missing}, and then {silence.got}"
            raise Mismatch("events of a watch that was read late", str(len(written)), got) from silence
        if response is None:
            return "the end of the stream"
        for event in response.events:
            due = owed[response.watch_id].popleft() if owed.get(response.watch_id) else None
            expect("revision of the next event of a watch that was read late", event.kv.mod_revision, due)
        if response.canceled:
            ending = words(response)
            owed[response.watch_id] = deque()
    return ending


@case("kubernetes", timeout=180.0, compared=False)
async def a_slow_watcher_gets_every_event_or_is_cancelled(t: Talk) -> None:
    """A slow watcher gets every event unless the store ends its watch. That is allowed, because an API server
    then watches or lists again.
    """
    await _read_watches_late(t, LONG_BACKLOG)


@case("watch", timeout=90.0, compared=False)
async def a_slow_watcher_gets_every_event(t: Talk) -> None:
    if ending := await _read_watches_late(t, BACKLOG):
        raise Mismatch("a watch that was read late", "every event", ending)


@case("gateway", group="alone", timeout=90.0, compared=False)
async def a_slow_http_watcher_gets_every_event(t: Talk) -> None:
    request = {"create_request": {"key": b64(t.prefix), "range_end": b64(t.after)}}
    async with await t.http_stream("/v3/watch", json.dumps(request).encode()) as call:
        expect("status", (await call.head()).status, 200)
        expect("created", json.loads(await call.line())["result"].get("created"), True)
        owed = deque(await _create_all(t, [LARGE_VALUE] * FILLING + [b"1"] * BACKLOG))
        while owed:
            for event in json.loads(await call.line())["result"]["events"]:
                expect("revision of the next event", int(event["kv"]["mod_revision"]), owed.popleft())


@case("kubernetes", group="alone", timeout=90.0, compared=False)
async def a_slowly_read_list_is_of_one_revision(t: Talk) -> None:
    """A streamed list shows no write that began after its first response."""
    revisions = await _create_all(t, [LARGE_VALUE] * FILLING + [b"1"] * FILLING)
    last = len(revisions) - 1

    async def change_the_end() -> None:
        await update(t, f"{last:04}", b"new", revisions[last])
        await remove(t, f"{last - 1:04}", revisions[last - 1])
        await create(t, "new")

    await expect_same_stream(t, t.all(), await t.client().range(t.all()), change_the_end)


@case("maintenance", group="alone", timeout=90.0, compared=False)
async def a_slowly_read_snapshot_is_whole(t: Talk) -> None:
    await _create_all(t, [LARGE_VALUE] * FILLING)
    channel = await t.open(SNAPSHOT, pb.SnapshotRequest(), via="/slow")
    blobs = [(await channel.receive_quietly()).blob]
    await t.delete(t.prefix, t.after)
    await _create_all(t, [b"1"] * FILLING)
    while (response := await channel.receive_quietly()) is not None:
        blobs.append(response.blob)
    expect("checksum", blobs[-1], hashlib.sha256(b"".join(blobs[:-1])).digest())


@case("election", group="alone", timeout=90.0, compared=False)
async def a_slow_observer_gets_every_value(t: Talk) -> None:
    leader = (await t.call(campaign(t, await t.grant(600)))).leader
    observer = await observe(t)
    await observer.receive()
    values = [LARGE_VALUE] * FILLING + [b"%d" % number for number in range(BACKLOG)]
    for value in values:
        await t.call(v3electionpb.ProclaimRequest(leader=leader, value=value))
    for value in values:
        expect("next value", (await observer.receive_quietly()).kv.value, value)


@case("lease", timeout=90.0, compared=False)
async def a_slow_reader_gets_every_renewal(t: Talk) -> None:
    leases = [await t.grant(600), await t.grant(600)] * (BACKLOG // 2)
    requests = [pb.LeaseKeepAliveRequest(ID=lease) for lease in leases]
    channel = await t.open("/etcdserverpb.Lease/LeaseKeepAlive", *requests)
    for lease in leases:
        response = await channel.receive_quietly()
        expect("ID and TTL of the next renewal", (response.ID, response.TTL), (lease, 600))
