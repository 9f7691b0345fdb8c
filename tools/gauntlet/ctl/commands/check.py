"""The commands `check perf` and `check datascale`, with etcdctl's loads and thresholds."""

from __future__ import annotations

import math
import os
import re
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from os import fsencode
from typing import NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.api.go_text import quoted
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.client import Client
from gauntlet.ctl.commands import kv
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, describe, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.inputs import cancelled_by_signals
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

CHECK = ROOT.group("check", "Put a write load on the cluster and measure its performance.")


class Load(NamedTuple):
    clients: int
    writes_per_second: int  # of perf
    keys: int  # of datascale
    seconds: float = 60  # of perf


LOADS = {
    "s": Load(50, 150, 10_000),
    "m": Load(200, 1000, 100_000),
    "l": Load(500, 8000, 1_000_000),
    "xl": Load(1000, 15_000, 3_000_000),
}
_LONG_NAMES = {"small": "s", "medium": "m", "large": "l", "xLarge": "xl"}
_CLEANUP_SECONDS = 30


def _flags(name: str) -> tuple[Flag, ...]:
    return (
        Flag("load", "s", "s, m, l or xl: from 50 to 1,000 clients.", "SIZE", offers=tuple(_LONG_NAMES)),
        Flag("prefix", f"/etcdctl-check-{name}/", "Write here. It must hold no keys.", "PREFIX"),
        Flag("auto-compact", False, "Afterwards, discard the history of the whole store."),
        Flag("auto-defrag", False, "Afterwards, defragment the endpoints."),
    )


@CHECK.command("perf", *_flags("perf"))
async def perf(ctl: Invocation) -> None:
    """Write at a fixed rate for a minute; judge rate and latency.

    The loads are 150, 1,000, 8,000 and 15,000 writes per second. This client uses one core, which can be the
    limit with the larger ones.
    """
    from statistics import pstdev

    load = _load(ctl)
    async with _scratch_space(ctl, "'etcdctl del --prefix {}'"):
        writers = await _Writers.connected(ctl, load.clients)
        begin, count = time.monotonic(), int(load.seconds * load.writes_per_second)
        times = (begin + number / load.writes_per_second for number in range(count))
        await writers.write(times, key_bytes=256, value_bytes=1024, until=begin + load.seconds)
        rate = len(writers.latencies) / (time.monotonic() - begin)
    slowest, deviation = max(writers.latencies, default=0), pstdev(writers.latencies or [0])
    verdicts = (
        (
            rate > 0.9 * load.writes_per_second,
            "Throughput is",
            "FAIL: Throughput too low:",
            f"{int(rate) + 1} writes/s",
        ),
        (slowest <= 0.5, "Slowest request took", "Slowest request took too long:", f"{slowest:f}s"),
        (deviation <= 0.1, "Stddev is", "Stddev too high:", f"{deviation:f}s"),
    )
    passed = not writers.report_errors()
    for holds, good, bad, figure in verdicts:
        ctl.console.print(f"PASS: {good} {figure}" if holds else f"{bad} {figure}")
        passed &= holds
    ctl.console.print("PASS" if passed else "FAIL")
    if not passed:
        raise Failure


@CHECK.command("datascale", *_flags("datascale"))
async def datascale(ctl: Invocation) -> None:
    """Write many keys; print the memory that the first endpoint needs.

    The loads are 10,000, 100,000, 1,000,000 and 3,000,000 keys of 1 KiB each.
    """
    load = _load(ctl)
    async with _scratch_space(ctl, "etcdctl del --prefix {}"):
        writers = await _Writers.connected(ctl, load.clients)
        before = await _resident_bytes(ctl, "before")
        ctl.console.print(
            f"Start data scale check for work load [{load.keys} key-value pairs, 1024 bytes per key-value, "
            f"{load.clients} concurrent clients]."
        )
        await writers.write((0 for _ in range(load.keys)), key_bytes=512, value_bytes=512)
        after = await _resident_bytes(ctl, "after")
    if writers.report_errors():
        raise Failure
    ctl.console.print(f"PASS: Approximate system memory used : {(after - before) / 2**20:.2f} MB.")


def _load(ctl: Invocation) -> Load:
    name = _LONG_NAMES.get(ctl.line["load"], ctl.line["load"])
    require(name in LOADS, f"unknown load option {name}", Exit.BAD_FEATURE)
    return LOADS[name]


@asynccontextmanager
async def _scratch_space(ctl: Invocation, remedy: str) -> AsyncIterator[None]:
    """Checks that --prefix has no keys, and deletes its keys after the block, even on SIGINT or SIGTERM.

    It then compacts and defragments if the flags ask for that. If there are keys at the start, the error
    suggests `remedy`, a command to delete them.
    """
    prefix, client = ctl.line["prefix"], ctl.client
    key, end = kv.key_range([prefix], prefix=True)
    found = await client.call("Range", pb.RangeRequest(key=key, range_end=end, limit=1))
    complaint = f"prefix {quoted(prefix)} has keys. Delete with {remedy.format(prefix)} first"
    require(not found.kvs, complaint, Exit.INVALID_INPUT)
    with cancelled_by_signals():
        try:
            yield
        finally:
            request = pb.DeleteRangeRequest(key=key, range_end=end)
            revision = (await client.call("DeleteRange", request, _CLEANUP_SECONDS)).header.revision
        if ctl.line["auto-compact"]:
            ctl.console.print(f"Compacting with revision {revision}")
            await client.call(
                "Compact", pb.CompactionRequest(revision=revision, physical=True), _CLEANUP_SECONDS
            )
            ctl.console.print(f"Compacted with revision {revision}")
        for endpoint in ctl.endpoints if ctl.line["auto-defrag"] else ():
            ctl.console.print(f"Defragmenting {quoted(endpoint)}")
            await ctl.connect([endpoint]).call("Defragment", pb.DefragmentRequest(), _CLEANUP_SECONDS)
            ctl.console.print(f"Defragmented {quoted(endpoint)}")


class _Writers:
    """The clients that generate a `check` command's write load, each with its own connection to an endpoint.

    They are spread over the endpoints.
    """

    def __init__(self, ctl: Invocation, clients: Sequence[Client]) -> None:
        self.latencies: list[float] = []  # seconds, of the writes that succeeded
        self._errors: Counter[str] = Counter()
        self._ctl = ctl
        self._clients = clients

    @classmethod
    async def connected(cls, ctl: Invocation, count: int) -> _Writers:
        """Returns `count` writers that are already connected and logged in, so that neither step is
        measured.
        """
        clients, endpoints = [], list(ctl.endpoints)
        for _ in range(count):
            clients.append(ctl.connect(endpoints))
            await clients[-1].call("Range", pb.RangeRequest(key=fsencode(ctl.line["prefix"]) or b"\0"))
            endpoints = endpoints[1:] + endpoints[:1]
        return cls(ctl, clients)

    async def write(
        self, times: Iterator[float], *, key_bytes: int, value_bytes: int, until: float = math.inf
    ) -> None:
        """Puts one new key at each of the monotonic `times`, or as soon afterwards as a client is free."""
        prefix, value = fsencode(self._ctl.line["prefix"]), bytes(value_bytes)

        async def work(client: Client) -> None:
            for due in times:
                await asyncio.sleep(due - time.monotonic())
                if (begin := time.monotonic()) > until:
                    return
                key = prefix + os.urandom(8).ljust(key_bytes, b"\0")
                try:
                    await client.call("Put", pb.PutRequest(key=key, value=value))
                    self.latencies.append(time.monotonic() - begin)
                except RpcError as error:
                    self._errors[describe(error)] += 1

        working = asyncio.gather(*map(work, self._clients))
        try:
            await asyncio.shield(working)
        finally:
            until = 0  # a write that is under way must not arrive after the cleanup
            await working

    def report_errors(self) -> bool:
        """Prints how often each write error occurred, and returns whether there were any errors."""
        if self._errors:
            counts = (f"FAIL: ERROR({error}) -> {count}" for error, count in self._errors.items())
            self._ctl.console.print("FAIL: too many errors", *counts)
        return bool(self._errors)


async def _resident_bytes(ctl: Invocation, when: str) -> float:
    from gauntlet.api.wire.http1_client import HttpClientError, fetch  # --help does not wait for asyncio

    # A context of its own: the clients' one offers HTTP/2 only.
    tls = ctl.tls(verify=not ctl.line["insecure-skip-tls-verify"])
    try:
        page = await fetch(
            ctl.access.url(ctl.endpoints[0]), "/metrics", tls=tls, timeout=ctl.line["command-timeout"]
        )
        if found := re.search(rb"^process_resident_memory_bytes (\S+)", page.body, re.MULTILINE):
            return float(found[1])
    except HttpClientError as error:
        ctl.console.print(f"fetch error: {error}")
    ctl.console.print(f"FAIL: Could not read process_resident_memory_bytes {when} the put operations.")
    raise Failure
