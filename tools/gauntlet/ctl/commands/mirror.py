"""make-mirror: copies keys to another cluster as of one revision, and then every later change."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import aclosing
from itertools import groupby
from os import fsencode

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.ctl.client import Access, Client
from gauntlet.ctl.commands import kv
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, require
from gauntlet.ctl.grammar import Flag, Line
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT
from gauntlet.ctl.streams import Watch, cancel_reason

PAGE_KEYS = 1000
_REPORT_SECONDS = 30


@ROOT.command(
    "make-mirror DESTINATION",
    Flag("prefix", "", "Copy only the keys that begin with this.", "PREFIX"),
    Flag("rev", 0, "Skip the first copy, and replay the changes from this revision on."),
    Flag("max-txn-ops", 128, "Split a revision with more changes into several transactions."),
    Flag("dest-prefix", "", "Replace --prefix by this in the copies.", "PREFIX"),
    Flag("no-dest-prefix", False, "Strip --prefix from the copies."),
    Flag("dest-cacert", "", "Like --cacert, for the destination.", "FILE"),
    Flag("dest-cert", "", "Like --cert, for the destination.", "FILE"),
    Flag("dest-key", "", "Like --key, for the destination.", "FILE"),
    Flag("dest-insecure-transport", True, "Like --insecure-transport, for the destination."),
    Flag("dest-user", "", "Like --user, for the destination.", "NAME[:PASSWORD]"),
    Flag("dest-password", "", "Like --password, for the destination.", "PASSWORD"),
)
async def make_mirror(ctl: Invocation) -> None:
    """Copy keys to another cluster and keep them up to date.

    DESTINATION is an endpoint. Every 30 seconds, the number of changes so far is printed.
    """
    endpoints = ctl.arguments(1, "make-mirror takes one destination argument")
    kv.exclusive(ctl.line, "dest-prefix", "no-dest-prefix")
    require(ctl.line["max-txn-ops"] >= 0, "--max-txn-ops must not be negative", Exit.ERROR)
    user, password = ctl.login("dest-", "Destination Password: ")
    mirror = _Mirror(ctl.client, ctl.connect(endpoints, Access(ctl.tls("dest-"), user, password)), ctl.line)

    async def report() -> None:
        while True:
            await asyncio.sleep(_REPORT_SECONDS)
            ctl.console.print(str(mirror.changes))

    reporting = asyncio.create_task(report())
    try:
        await mirror.follow(ctl.line["rev"] if ctl.line["rev"] > 1 else await mirror.copy() + 1)
    finally:
        reporting.cancel()


class _Mirror:
    def __init__(self, source: Client, destination: Client, line: Line) -> None:
        self.changes = 0
        self._source = source
        self._destination = destination
        self._key, self._end = kv.key_range([line["prefix"]], prefix=True)
        self._prefix = fsencode(line["prefix"])
        self._new_prefix = b"" if line["no-dest-prefix"] else fsencode(line["dest-prefix"]) or self._prefix
        self._most_operations: int = line["max-txn-ops"]

    async def copy(self) -> int:
        """Copies the keys under the prefix to the destination as of one revision, and returns that
        revision.
        """
        request = pb.RangeRequest(key=self._key, range_end=self._end, limit=PAGE_KEYS)
        while True:
            page = await self._source.call("Range", request, math.inf)
            request.revision = request.revision or page.header.revision
            for pair in page.kvs:
                await self._apply([mvccpb.Event(kv=pair)])
            if not page.more:
                return request.revision
            request.key = page.kvs[-1].key + b"\0"

    async def follow(self, revision: int) -> None:
        """Watches the source from `revision` on and applies each change to the destination, until an error
        occurs.
        """
        request = pb.WatchCreateRequest(
            key=self._key, range_end=self._end, start_revision=revision, progress_notify=True
        )
        async with aclosing(Watch(self._source, request).responses()) as responses:
            async for response in responses:
                require(not response.canceled, cancel_reason(response), Exit.ERROR)
                for _, together in groupby(response.events, lambda event: event.kv.mod_revision):
                    events = list(together)
                    step = self._most_operations or len(events)
                    for at in range(0, len(events), step):
                        await self._apply(events[at : at + step])

    async def _apply(self, events: Sequence[mvccpb.Event]) -> None:
        request = pb.TxnRequest()
        for event in events:
            key = self._new_prefix + event.kv.key.removeprefix(self._prefix)
            if event.type == mvccpb.Event.DELETE:
                request.success.add(request_delete_range=pb.DeleteRangeRequest(key=key))
            else:
                request.success.add(request_put=pb.PutRequest(key=key, value=event.kv.value))
        await self._destination.call("Txn", request, math.inf)
        self.changes += len(events)
