#!/usr/bin/env python3
"""Mutants of a member as a process: `one_member.py NAME FLAGS...` starts one that ends, hangs or complains.

They are for the checks that look at members and not at answers, and cannot be simulated. It starts those of
`one_rule.py` too.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
from collections.abc import Callable
from typing import Any

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.node import Node
from gauntlet.reference.raft.raft import Raft
from gauntlet.reference.server.main import main
from gauntlet.reference.server.member import Member
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.maintenance import MaintenanceService
from one_rule import NAMES, mutant

ODD_ONE = "--name=m2" in sys.argv
OF_CLIENTS = b"/gauntlet/register/"  # faults and the harness use other keys


def at_call(number: int, owner: type, method: str, accident: Callable[[Any], object]) -> None:
    """The accident happens to `self` before that call of the method."""
    do, calls = getattr(owner, method), itertools.count(1)

    def counted(self: Any, *arguments: Any) -> Any:
        if next(calls) == number:
            accident(self)
        return do(self, *arguments)

    setattr(owner, method, counted)


# ---- logs ----


@mutant
def handler_raises() -> None:
    """One Status fails with an exception, and the member goes on."""
    at_call(5, MaintenanceService, "status", lambda _: 1 / 0)


@mutant
def callback_raises() -> None:
    """Something that no client waits for fails."""
    at_call(50, KvService, "range", lambda _: asyncio.get_running_loop().call_soon([].pop))


@mutant
def leads_without_election() -> None:
    """Who is told to take over, or misses the leader, leads in the term of that leader."""
    ask = Raft._request_votes

    def request_votes(self: Raft, pre_vote: bool, context: bytes = b"") -> None:
        if self.lead:
            self.become_leader()
        else:
            ask(self, pre_vote, context)

    Raft._request_votes = request_votes


# ---- members ----


@mutant
def ends_without_a_word() -> None:
    """With the exit status of success."""
    at_call(100, KvService, "range", lambda _: ODD_ONE and os._exit(0))


@mutant
def killed_by_a_signal() -> None:
    """As for want of memory."""
    at_call(100, StateMachine, "_put", lambda _: ODD_ONE and os.kill(os.getpid(), 9))


@mutant
def cannot_start_again() -> None:
    at_call(1, Member, "start", lambda member: member.restarted and os._exit(1))


# ---- hashes ----


def odd_puts(change: Callable[[pb.PutRequest], None]) -> None:
    """One member applies other puts than those of the log."""
    do = StateMachine._put

    def put(self: StateMachine, request: pb.PutRequest, now: float) -> Applied:
        if ODD_ONE and request.key.startswith(OF_CLIENTS):
            change(request)
        return do(self, request, now)

    StateMachine._put = put


@mutant
def values_differ() -> None:
    odd_puts(lambda request: setattr(request, "value", request.value + b"0"))


@mutant
def keys_differ() -> None:
    odd_puts(lambda request: setattr(request, "key", request.key + b"0"))


@mutant
def deletes_differ() -> None:
    """One member deletes the keys behind the one that is meant as well."""
    do = StateMachine._delete_range

    def delete_range(self: StateMachine, request: pb.DeleteRangeRequest, late: Any) -> Any:
        if ODD_ONE and request.key.startswith(OF_CLIENTS):
            request.range_end = b"/gauntlet0"
        return do(self, request, late)

    StateMachine._delete_range = delete_range


# ---- stats: who does next to nothing never contradicts itself ----


def most_calls(instead: Callable[[Any], object]) -> None:
    """Of five calls on clients' keys, one is carried out; for the others this gets the reply."""
    calls = itertools.count()

    def unwilling(do: Any) -> Any:
        def handle(self: KvService, context: Any, request: Any, reply: Any) -> None:
            if OF_CLIENTS in request.SerializeToString() and next(calls) % 5:
                instead(reply)
            else:
                do(self, context, request, reply)

        return handle

    for method in ("range", "put", "delete_range", "txn"):
        setattr(KvService, method, unwilling(getattr(KvService, method)))


@mutant
def too_busy() -> None:
    most_calls(lambda reply: reply(errors.REQUEST_TOO_MANY_REQUESTS.fresh()))


@mutant
def times_out() -> None:
    most_calls(lambda reply: reply(errors.TIMEOUT.fresh()))


@mutant
def says_nothing() -> None:
    most_calls(lambda _reply: None)


# ---- faults: who does not recover from one is spared the others ----


@mutant
def hangs_at_restart() -> None:
    start = Member.start

    async def start_or_hang(self: Member) -> None:
        await (asyncio.Event().wait() if self.restarted else start(self))

    Member.start = start_or_hang


@mutant
def unread_after_a_snapshot() -> None:
    """Reads wait for ever at a member that has installed a snapshot."""
    at_call(1, Raft, "_restore", lambda _: setattr(Node, "read", lambda self, done: None))


@mutant
def read_index_of_one_term() -> None:
    """No leader but the first confirms reads."""
    start = Raft._start_read
    Raft._start_read = lambda self, message: start(self, message) if self.term <= 2 else None


if __name__ == "__main__":
    NAMES[sys.argv.pop(1)]()
    sys.exit(main())
