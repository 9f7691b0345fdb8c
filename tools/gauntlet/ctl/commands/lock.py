"""The commands lock and elect, which use the same queue of keys as every other etcd client.

A contender writes NAME/LEASE, attached to that lease. The oldest key under NAME/ holds the lock or leads.
Each other contender waits for the deletion of the key just before its own.
"""

from __future__ import annotations

import math
import os
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from os import fsencode
from typing import NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb
from gauntlet.ctl.client import Client
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.inputs import cancelled_by_signals
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.printer import Printer
from gauntlet.ctl.root import ROOT
from gauntlet.ctl.streams import Watch, keep_alive

_DEFAULT_TTL = 60


class _Turn(NamedTuple):
    own: pb.RangeResponse  # the contender's key, read once it was the oldest
    session: asyncio.Task[None]  # ends when the lease is lost


@ROOT.command(
    "lock NAME [--] [PROGRAM [ARGUMENTS]]",
    Flag("ttl", 10, "How long the lock outlives a holder that crashes.", "SECONDS"),
)
async def lock(ctl: Invocation) -> None:
    """Hold a lock while a program runs, or until interrupted.

    PROGRAM gets ETCD_LOCK_KEY and ETCD_LOCK_REV, and its exit code becomes that of the command.
    """
    require(ctl.line.words, "lock takes a lock name argument and an optional command to execute")
    name, *program = ctl.line.words
    async with _turn(ctl.client, name, "", max(0, ctl.line["ttl"]) or _DEFAULT_TTL) as turn:
        if not program:
            await _hold(ctl, turn, "session expired")
            return
        key, revision = os.fsdecode(turn.own.kvs[0].key), str(turn.own.header.revision)
        await ctl.console.run(program, {"ETCD_LOCK_KEY": key, "ETCD_LOCK_REV": revision})
        if turn.session.done():
            ctl.console.complain("warning: the lock was lost while the program ran")


@ROOT.command(
    "elect NAME [PROPOSAL]", Flag("listen", False, "Print each leader without taking part.", short="l")
)
async def elect(ctl: Invocation) -> None:
    """Stand in an election, and lead until interrupted."""
    words = ctl.line.words
    require(len(words) in (1, 2), "elect takes one election name argument and an optional proposal argument")
    if ctl.line["listen"]:
        (name,) = ctl.arguments(1, "proposal given but -l is set")
        await _observe(ctl.client, name, ctl.printer)
    else:
        name, proposal = ctl.arguments(2, "no proposal argument but -l not set")
        async with _turn(ctl.client, name, proposal, _DEFAULT_TTL) as turn:
            await _hold(ctl, turn, "elect: session expired")


@asynccontextmanager
async def _turn(client: Client, name: str, value: str, ttl: int) -> AsyncIterator[_Turn]:
    """Acquires the lock or wins the election `name`, by joining its queue of keys and waiting to be first.

    It leaves the queue after the block, even on SIGINT or SIGTERM.
    """
    lease = await client.call("LeaseGrant", pb.LeaseGrantRequest(TTL=ttl))
    prefix = fsencode(f"{name}/")
    key = b"%s%x" % (prefix, lease.ID)

    async def renew() -> None:
        with suppress(TimeoutError, RpcError, Failure):
            await keep_alive(client, lease.ID, lease.TTL, lambda _response: True)

    session = asyncio.create_task(renew())
    with cancelled_by_signals():
        try:
            joined = await client.call("Put", pb.PutRequest(key=key, value=fsencode(value), lease=lease.ID))
            await _wait_for_older(client, prefix, joined.header.revision)
            own = await client.call("Range", pb.RangeRequest(key=key), math.inf)
            require(own.kvs and not session.done(), "mutex: session is expired", Exit.ERROR)
            yield _Turn(own, session)
        finally:
            if session.cancel():
                with suppress(RpcError):  # then the lease expires
                    await client.call("LeaseRevoke", pb.LeaseRevokeRequest(ID=lease.ID))


async def _wait_for_older(client: Client, prefix: bytes, revision: int) -> None:
    previous = pb.RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix),
        max_create_revision=revision - 1,
        sort_target=pb.RangeRequest.CREATE,
        sort_order=pb.RangeRequest.DESCEND,
        limit=1,
    )
    while (found := await client.call("Range", previous, math.inf)).kvs:
        request = pb.WatchCreateRequest(key=found.kvs[0].key, start_revision=found.header.revision + 1)
        async with aclosing(Watch(client, request).responses()) as changes:
            change = await anext(changes)
        require(change.compact_revision or not change.canceled, change.cancel_reason, Exit.ERROR)


async def _hold(ctl: Invocation, turn: _Turn, complaint: str) -> None:
    ctl.printer.show(turn.own, ctl.printer.pairs(turn.own.kvs))
    with suppress(asyncio.CancelledError):
        await asyncio.shield(turn.session)
        raise Failure(complaint)


async def _observe(client: Client, name: str, printer: Printer) -> None:
    request, shown = v3electionpb.LeaderRequest(name=fsencode(name)), None
    with cancelled_by_signals(), suppress(asyncio.CancelledError):
        while True:
            try:
                async with client.stream("Observe", request) as leaders:
                    async for leader in leaders:
                        if leader.kv != shown:  # a new stream begins with the present leader
                            shown = leader.kv
                            printer.show(
                                pb.RangeResponse(header=leader.header, kvs=[shown]), printer.pairs([shown])
                            )
            except RpcError as error:
                if client.is_transient(error):
                    continue
            raise Failure("elect: observer lost")
