"""Conformance cases with the sizes of a real Kubernetes cluster, which exceed a store's likely built-in
limits.
"""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.harness.conformance.case import case
from gauntlet.harness.conformance.case_client import Talk
from gauntlet.harness.conformance.cases.kubernetes import create, watch_all
from gauntlet.harness.conformance.expect import expect, expect_keys
from gauntlet.harness.conformance.range_stream_comparison import listed

MANY, AT_ONCE = 1_100, 20  # objects
PAGE: Final = 500  # objects; the default of kubectl and of informers
LARGE: Final = 1_400_000  # bytes; objects may have 1.5 MiB as requests
LONGEST_NAME, LONGEST_NAMESPACE = 253, 63


@case("kubernetes", timeout=120.0, compared=False)
async def long_lists_and_replays_are_whole(t: Talk) -> None:
    """A list without a limit, and a watch that catches up, are complete with more than a thousand objects."""
    start, names = await t.revision(), [f"{number:04}" for number in range(MANY)]
    for first in range(0, MANY, AT_ONCE):
        await asyncio.gather(*(create(t, name, b"1") for name in names[first : first + AT_ONCE]))
    for limit in (0, 10 * MANY):
        found = await listed(t, t.all(limit=limit))
        expect("objects, count and more", (len(found.kvs), found.count, found.more), (MANY, MANY, False))
    expect("objects in a page", len((await listed(t, t.all(limit=PAGE))).kvs), PAGE)
    watcher = await watch_all(t, start + 1)
    written = sorted(kv.mod_revision for kv in found.kvs)
    for revision in written:
        expect("revision of the next event", (await watcher.event()).kv.mod_revision, revision)


@case("kubernetes", timeout=60.0, compared=False)
async def a_list_may_exceed_four_megabytes(t: Talk) -> None:
    """A list may exceed 4 MB, which is gRPC's default limit for a message. An API server raises that
    limit.
    """
    for name in "abcd":
        await create(t, name, bytes(LARGE))
    expect("sizes of the values", [len(kv.value) for kv in (await listed(t, t.all())).kvs], [LARGE] * 4)


@case("kubernetes", compared=False)
async def the_longest_names_are_told_apart(t: Talk) -> None:
    keys = [f"pods/{'n' * LONGEST_NAMESPACE}/{'a' * (LONGEST_NAME - 1)}{last}" for last in "12"]
    for key in keys:
        expect("succeeded", (await create(t, key, b"1")).succeeded, True)
    expect_keys(await listed(t, t.range("pods/", "pods0")), *map(t.k, keys))
