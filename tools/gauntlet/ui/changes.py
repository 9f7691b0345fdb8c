"""Streams key changes to the web UI, with one watch for each range of keys that the user may read."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.ui import kubernetes
from gauntlet.ui.client import Client, Json
from gauntlet.ui.keys import KeyRange, escape
from gauntlet.ui.kv import summary

MOST_EVENTS = 500  # of one response; one deletion can have a million
PREVIEW_BYTES = 120


async def follow(client: Client, send: Callable[[Json], None], seen: Mapping[str, str]) -> None:
    """Watches the user's readable ranges and passes their changes to `send`, until a watch raises RpcError.

    Each message has a `range`, its `events`, and the `revision` that the watch has reached. If earlier events
    are missing, `gap` says why. `seen` maps each range to the revision after which its watch should resume.
    """
    try:
        async with asyncio.TaskGroup() as group:
            for keys in client.readable:
                group.create_task(_follow_range(client, keys, int(seen.get(escape(keys.start), 0)), send))
    except ExceptionGroup as failures:
        raise failures.exceptions[0] from None


async def _follow_range(client: Client, keys: KeyRange, seen: int, send: Callable[[Json], None]) -> None:
    def report(revision: int, events: list[Json], gap: str | None) -> None:
        send({"range": escape(keys.start), "revision": str(revision), "events": events, "gap": gap})

    gap = None
    if seen:
        now = await client.call("KV/Range", pb.RangeRequest(key=keys.start, count_only=True))
        if now.header.revision < seen:  # a watch would wait in silence for that revision
            seen, gap = 0, "The revision went back: the cluster was restored or replaced."
    while True:
        request = pb.WatchCreateRequest(key=keys.start, range_end=keys.end, start_revision=seen and seen + 1)
        async with client.watch(request) as watch:
            report(seen or watch.created_at, [], gap)
            while not (response := await watch.receive()).compact_revision:
                if events := response.events[-MOST_EVENTS:]:
                    skipped = len(response.events) - len(events)
                    gap = f"{skipped:,} more changes are not listed." if skipped else None
                    report(events[-1].kv.mod_revision, [_event(each.kv) for each in events], gap)
        seen = response.compact_revision - 1
        gap = f"Changes before revision {response.compact_revision} were compacted before they were read."


def _event(kv: mvccpb.KeyValue) -> Json:
    encoded = kv.value.startswith(kubernetes.MAGIC)
    return {**summary(kv), "preview": "Kubernetes object" if encoded else escape(kv.value[:PREVIEW_BYTES])}
