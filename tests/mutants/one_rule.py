#!/usr/bin/env python3
"""Mutants of a few lines each: `one_rule.py NAME FLAGS...` starts a member that breaks one rule of a service.

What depends on chance elsewhere follows from the request here: all members have to do the same.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any
from zlib import crc32

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.apply_auth import Permissions
from gauntlet.reference.lease import Lease, Lessor
from gauntlet.reference.mvcc import keyindex, operations, revision, txn
from gauntlet.reference.mvcc.decoded import Put, Txn
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.mvcc.watch import WatchHub
from gauntlet.reference.raft.raft import Raft
from gauntlet.reference.server.main import main
from gauntlet.reference.services.auth import AuthService
from gauntlet.reference.services.cluster import ClusterService
from gauntlet.reference.services.election import Campaign, ElectionService
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.lease import LeaseService
from gauntlet.reference.services.lock import Locking
from gauntlet.reference.services.maintenance import MaintenanceService
from gauntlet.reference.services.watch import WatchStream
from gauntlet.reference.steps import Steps, finished

NAMES: dict[str, Callable[[], None]] = {}


def mutant(patch: Callable[[], None]) -> Callable[[], None]:
    NAMES[patch.__name__] = patch
    return patch


def one_in(number: int, data: bytes) -> bool:
    return crc32(data) % number == 0


# ---- keys ----


@mutant
def write_lost() -> None:
    """Some puts are answered and not done, those of txns as well."""
    do = operations.put_in

    def put(change: Any, request: Any) -> tuple[int, bytes]:
        return (
            (change.current_revision, b"") if one_in(25, request.key + request.value) else do(change, request)
        )

    def through_operations(self: StateMachine, request: pb.PutRequest, now: float) -> Applied:
        response, changes = operations.put(self.store, request, self._lease_exists)
        finished(self._follow(changes))
        return Applied(response)

    operations.put_in = put
    StateMachine._put = through_operations


@mutant
def compares_ignored() -> None:
    """Some comparisons of a txn hold although they do not."""
    holds = operations.holds
    operations.holds = lambda view, compare: (
        one_in(5, compare.key + b"%d" % view.current_revision) or holds(view, compare)
    )


@mutant
def values_mixed_up() -> None:
    """Some txns put one value under all their keys."""
    do = txn.write

    def write(store: Any, request: Txn, *options: Any) -> Any:
        puts = [each for each in request.success if isinstance(each, Put)]
        if len(puts) > 1 and one_in(3, puts[0].value):
            for put in puts:
                put.value = puts[0].value
        return do(store, request, *options)

    txn.write = write


@mutant
def sort_ignored() -> None:
    """Ranges come in the order of their keys, whatever was asked for."""
    body = operations.range_body

    def in_key_order(view: Any, request: pb.RangeRequest) -> tuple[bytes, int]:
        plain = pb.RangeRequest()
        plain.CopyFrom(request)
        plain.ClearField("sort_target")
        return body(view, plain)

    operations.range_body = in_key_order


@mutant
def reads_of_the_past() -> None:
    """Some ranges are answered from some revisions earlier."""
    body = operations.range_body

    def earlier(view: Any, request: pb.RangeRequest) -> tuple[bytes, int]:
        now = view.current_revision
        if request.revision or now % 5 or now < 20:
            return body(view, request)
        past = pb.RangeRequest()
        past.CopyFrom(request)
        past.revision = now - 10
        return body(view, past)

    operations.range_body = earlier


@mutant
def last_key_missing() -> None:
    """Some ranges leave out the last key."""
    body = operations.range_body

    def shorter(view: Any, request: pb.RangeRequest) -> tuple[bytes, int]:
        found, revision = body(view, request)
        answer = pb.RangeResponse.FromString(found)
        if request.range_end and len(answer.kvs) > 1 and revision % 5 == 0:
            del answer.kvs[-1]
            answer.count -= 1
        return answer.SerializeToString(), revision

    operations.range_body = shorter


# ---- watches: only those of one key, so that the watches of the whole store can tell ----


@mutant
def event_lost() -> None:
    tell = WatchHub._offer

    def offer(self: WatchHub, watcher: Any, revision: int, events: Any) -> None:
        if watcher.end or revision % 5:
            tell(self, watcher, revision, events)

    WatchHub._offer = offer


@mutant
def event_sent_twice() -> None:
    tell = WatchHub._offer

    def offer(self: WatchHub, watcher: Any, revision: int, events: Any) -> None:
        tell(self, watcher, revision, events)
        if not watcher.end and revision % 5 == 0:
            tell(self, watcher, revision, events)

    WatchHub._offer = offer


@mutant
def progress_too_early() -> None:
    """Progress is told of revisions that are still to come."""
    reached = WatchHub.progress_revision

    def early(self: WatchHub, watchers: Any) -> int | None:
        there = list(watchers)
        revision = reached(self, there)
        return revision if revision is None or any(each.end for each in there) else revision + 50

    WatchHub.progress_revision = early


# ---- members and watchers that were away ----


@mutant
def catch_up_misses_one() -> None:
    """A watcher that is behind misses the next revision, now and then."""
    catch_up = WatchHub._catch_up

    def skip(self: WatchHub, limit: int) -> Any:
        for watcher in self._unsynced:
            if not watcher.end and watcher.next_revision < self._store.current_revision:
                watcher.next_revision += 1
        return catch_up(self, limit)

    WatchHub._catch_up = skip


@mutant
def snapshot_without_leases() -> None:
    """A store that is opened, from the disk or from the leader's snapshot, does not know which lease its keys
    have."""
    reopen = StateMachine.open

    def forget(self: StateMachine, store: Any) -> None:
        store.leases_at_start = {}
        reopen(self, store)

    StateMachine.open = forget


# ---- compaction ----


@mutant
def compaction_takes_too_much() -> None:
    """A compaction takes the version of a key that was the newest at its revision, where a later one is."""
    oldest_kept = keyindex._oldest_kept

    def keep_less(history: Any, main: int) -> int:
        place = oldest_kept(history, main)
        return place + (place + 1 < len(history))

    keyindex._oldest_kept = keep_less


@mutant
def compacted_past_is_read() -> None:
    """A read of a compacted revision is answered with what is left of it."""
    bound_for = Store.bound_for

    def any_past(self: Store, view: Any, at: int) -> bytes:
        return revision.bound_after(at) if 0 < at < view.compact_revision else bound_for(self, view, at)

    Store.bound_for = any_past


@mutant
def watch_skips_a_compaction() -> None:
    """A watcher that is behind a compaction goes on after it, and is not told."""

    def go_on(self: WatchHub, watcher: Any) -> None:
        watcher.next_revision = self._store.compact_revision

    WatchHub._end_compacted = go_on


# ---- raft ----


@mutant
def commit_without_majority() -> None:
    """A leader commits what it holds itself."""

    def commit(self: Raft) -> bool:
        own = self.leading.progress[self.id].match
        moved = own > self.log.committed and self.log.term(own) == self.term
        if moved:
            self.log.committed = own
        return moved

    Raft._maybe_commit = commit


@mutant
def reads_without_quorum() -> None:
    """Who believes that it leads confirms reads without asking the others."""
    Raft._start_read = lambda self, message: self._answer_read(message, self.log.committed)


@mutant
def follower_reads_too_early() -> None:
    """A follower is told to wait for no more than it has."""

    def start_read(self: Raft, message: Any) -> None:
        progress = self.leading.progress.get(message.sender)
        if progress is None or message.sender == self.id:
            start(self, message)
        else:
            self._answer_read(message, min(progress.match, self.log.committed))

    start, Raft._start_read = Raft._start_read, start_read


# ---- leases ----


@mutant
def lease_ends_early() -> None:
    Lease.renewed_ttl = property(lambda self: max(1, self.ttl // 3))


@mutant
def lease_never_ends() -> None:
    Lessor.expired = lambda self, now, limit=0: []


@mutant
def lease_leaves_keys() -> None:
    """A lease ends, and its keys stay."""

    def leave(self: StateMachine, request: pb.LeaseRevokeRequest, late: object) -> Steps[Applied]:
        if self.lessor.lookup(request.ID) is None:
            raise errors.LEASE_NOT_FOUND.fresh()
        self.lessor.revoke(request.ID)
        return Applied()
        yield

    StateMachine._lease_revoke = leave


# ---- locks and elections ----


@mutant
def lock_without_waiting() -> None:
    Locking._acquired = lambda self, response: self._answer(response.header)


@mutant
def lock_out_of_turn() -> None:
    """Everybody who waits is woken when the first owner goes."""
    acquired = Locking._acquired

    def wait_for_the_first(self: Locking, response: pb.TxnResponse) -> None:
        owner = response.responses[1].response_range.kvs
        wait = self._steps.wait_deletes
        if owner:
            self._steps.wait_deletes = lambda prefix, _, then: wait(prefix, owner[0].create_revision, then)
        acquired(self, response)

    Locking._acquired = wait_for_the_first


@mutant
def lock_without_key() -> None:
    """A lock is granted, and its key deleted."""
    answer = Locking._answer

    def forget(self: Locking, header: pb.ResponseHeader) -> None:
        self._steps.delete(self._key, lambda response: answer(self, response.header))

    Locking._answer = forget


@mutant
def elected_without_waiting() -> None:
    Campaign._wait = Campaign._elected


@mutant
def newest_candidate_leads() -> None:
    """Who asks for the leader is told the one who came last."""
    ask = ElectionService.leader

    def leader(self: ElectionService, context: Any, request: Any, reply: Any) -> None:
        from gauntlet.reference.services import election

        oldest = election.oldest

        def newest(prefix: bytes) -> pb.RangeRequest:
            wanted = oldest(prefix)
            wanted.sort_order = pb.RangeRequest.DESCEND
            return wanted

        election.oldest = newest
        try:
            ask(self, context, request, reply)
        finally:
            election.oldest = oldest

    ElectionService.leader = leader


@mutant
def resign_does_nothing() -> None:
    ElectionService.resign = lambda self, context, request, reply: reply(
        v3electionpb.ResignResponse(header=self.kv.header())
    )


# ---- rights ----


@mutant
def inner_txn_unchecked() -> None:
    txn = Permissions.check_txn
    depth = 0

    def outer_only(self: Permissions, caller: Any, request: Txn) -> None:
        nonlocal depth
        if depth:
            return
        depth += 1
        try:
            txn(self, caller, request)
        finally:
            depth -= 1

    Permissions.check_txn = outer_only


@mutant
def reads_unchecked() -> None:
    Permissions.check_range = lambda self, caller, request: None


@mutant
def deletes_unchecked() -> None:
    Permissions.check_delete_range = lambda self, caller, request: None


@mutant
def watches_unchecked() -> None:
    WatchStream._create = WatchStream._start


@mutant
def leases_unchecked() -> None:
    Permissions.check_lease_reads = Permissions.check_lease_writes = lambda self, caller, lease_id: None
    LeaseService._tell_keys = lambda self, context, response, reply: reply(response)


@mutant
def password_kept() -> None:
    AuthService.user_change_password = lambda self, context, request, reply: self.propose(
        context, "auth_status", pb.AuthStatusRequest(), lambda _: reply(pb.AuthUserChangePasswordResponse())
    )


# ---- what members say of themselves ----


def says(**wrong: Callable[[MaintenanceService, int], int]) -> None:
    """Each field of Status goes through its function."""
    status = MaintenanceService.status

    def tell(self: MaintenanceService, context: Any, request: Any, reply: Any) -> None:
        def change(answer: Any) -> None:
            for name, function in wrong.items():
                if isinstance(answer, pb.StatusResponse):
                    setattr(answer, name, function(self, getattr(answer, name)))
            reply(answer)

        status(self, context, request, change)

    MaintenanceService.status = tell


@mutant
def newcomers_left_out() -> None:
    """Lists of members have only those that founded the cluster."""
    answer = ClusterService._answer

    def shorter(self: ClusterService, response: Any, members: Any, reply: Any) -> None:
        if isinstance(response, pb.MemberListResponse):
            members = [each for each in members if each.name in ("m1", "m2", "m3")]
        answer(self, response, members, reply)

    ClusterService._answer = shorter


@mutant
def learner_promoted_unready() -> None:
    """A learner becomes a voter whatever it has of the log."""
    refuses = ClusterService._refuses_promoting

    def never_too_early(self: ClusterService, member_id: int) -> Any:
        refusal = refuses(self, member_id)
        return None if refusal == errors.LEARNER_NOT_READY else refusal

    ClusterService._refuses_promoting = never_too_early


@mutant
def term_goes_back() -> None:
    terms = iter(range(10_000, 0, -1))
    says(raftTerm=lambda _service, _term: next(terms))


@mutant
def hash_of_something_else() -> None:
    digest = MaintenanceService.hash_kv

    def hash_kv(self: MaintenanceService, context: Any, request: Any, reply: Any) -> None:
        def change(answer: Any) -> None:
            if isinstance(answer, pb.HashKVResponse):
                answer.hash ^= crc32(b"%d" % self.node.config.member_id)
            reply(answer)

        digest(self, context, request, change)

    MaintenanceService.hash_kv = hash_kv


# ---- errors ----


@mutant
def writes_denied() -> None:
    """Although authentication is off."""
    KvService.put = lambda _self, _context, _request, reply: reply(errors.PERMISSION_DENIED)


@mutant
def watch_dropped() -> None:
    """At every 20th revision a watch is cancelled in place of its events."""
    deliver = WatchStream._deliver

    def or_cancel(self: WatchStream, watch_id: int, watcher: Any, at: int, events: Any) -> bool:
        if at % 20 or watcher.key == b"\0":
            return deliver(self, watch_id, watcher, at, events)
        self._cancel(watch_id)
        return True

    WatchStream._deliver = or_cancel


@mutant
def watch_turned_down() -> None:
    """Only the whole store can be watched."""
    start = WatchStream._start
    WatchStream._start = lambda self, request: (
        start(self, request) if request.key == b"\0" else self._refuse("no")
    )


if __name__ == "__main__":
    NAMES[sys.argv.pop(1)]()
    sys.exit(main())
