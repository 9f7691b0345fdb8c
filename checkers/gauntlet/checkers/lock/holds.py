"""Checks the guarantees that lock holders and election leaders have in common.

In etcd (packages concurrency, v3lock and v3election of release 3.7), a contender writes a key ``name/lease``
attached to its lease. The contender whose key has the smallest create revision holds the lock.

What etcd guarantees:

1. granted: the holder's key existed when it was granted: it is the key of its name and lease, created at or
   before the revision of the response; by the history, where there is one, it was there at that revision.
2. order: grants go in the order of the create revisions. A lock is granted at revision r only when no older
   key is left at r.
3. kept: the key stays while its lease lives and nobody deletes it, so that a write guarded by it succeeds.
4. fencing: guarded writes are applied in the order of the holders' create revisions, and none after its
   holder's release.
5. exclusion: two clients do not hold at once while the leases of both live and neither has released.

Users also tend to assume that nobody else holds between their acquiring and their releasing. That is not
guaranteed: when a lease runs out (its client was too slow to renew it, or cut off) the next contender is
granted the lock, and the former holder may still think that it holds. Such an overlap is a remark, "as
documented", and no violation; that is what fencing is for. An update that is lost through such an overlap
without fencing is a remark too.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import text_of
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.checkers.lease.check import bounds_of, timelines
from gauntlet.checkers.lease.evidence import Bounds
from gauntlet.checkers.lease.rules import Timeline
from gauntlet.checkers.lock.records import Campaign, Held, Lock, Proclaim, Resign, Unlock, recipes, words
from gauntlet.checkers.run import Run, once
from gauntlet.checkers.timeline.known import Known, watched_store
from gauntlet.checkers.timeline.store import Store
from porcupine.history import Operation

NEVER = 1 << 62


@dataclass(slots=True)
class Hold:
    """One period in which a client held a lock or led an election, from the return of the acquiring call to
    the start of the releasing call.
    """

    operation: Operation
    name: bytes
    key: bytes
    lease: int
    token: int | None  # the key's create revision
    revision: int | None  # at which it was granted; None where the answer does not tell
    start: int
    end: int = NEVER
    release: Operation | None = None
    deletions: list[Operation] = field(default_factory=list)  # all that may have deleted the key
    present: int = 0  # the greatest revision at which the key is known to have been there
    present_by: Operation | None = None


@dataclass(slots=True)
class Guarded:
    """A fenced write: a txn that writes only if a lock holder's key still has the create revision `token`."""

    operation: Operation
    key: bytes
    token: int
    resources: tuple[bytes, ...]
    revision: int | None  # None: refused


def fail(tally: Tally, guarantee: str, label: str, text: str, *operations: Operation | None) -> None:
    tally.accuse(guarantee, label, text, *filter(None, operations))


def holds(operations: Sequence[Operation], others: Sequence[Operation]) -> list[Hold]:
    """Returns a `Hold` for each successful Lock or Campaign in `operations`. `others` are the history's calls
    on keys, whose deletes may remove a holder's key.
    """
    found: dict[tuple[bytes, bytes], list[Hold]] = {}
    held: list[Hold] = []
    for operation in operations:
        call, answer = operation.call, operation.response
        if isinstance(call, (Lock, Campaign)) and isinstance(answer, Held):
            revision = answer.revision if isinstance(call, Lock) else None
            start = operation.return_time_ns or operation.call_time_ns
            present = max(answer.token or 0, revision or 0)
            hold = Hold(operation, call.name, answer.key, call.lease, answer.token, revision, start)
            hold.present, hold.present_by = present, operation
            held.append(hold)
            found.setdefault((call.name, answer.key), []).append(hold)
    for operation in operations:
        call = operation.call
        # Whatever else is recorded, only these end or prove a hold.
        if isinstance(call, (Unlock, Resign)) and (operation.is_ok or operation.is_unknown):
            for hold in found.get((call.name, call.key), ()):
                _released(hold, operation)
        elif isinstance(call, (Lock, Campaign)) and operation.is_unknown:
            # Who gives up takes the key away, and a later try with the same lease has the same key.
            for hold in found.get((call.name, b"%s/%x" % (call.name, call.lease)), ()):
                hold.deletions.append(operation)
        elif isinstance(call, Proclaim) and operation.is_ok:
            _shown(found.get((call.name, call.key), ()), call.token, operation)
    by_key = {key: group for (_, key), group in found.items()}
    ordered = sorted(by_key)
    for operation in others:
        if operation.is_ok or operation.is_unknown:
            _gone(operation, ordered, by_key)
    return held


def _gone(operation: Operation, ordered: Sequence[bytes], by_key: Mapping[bytes, list[Hold]]) -> None:
    for start, end in _deleted(operation.call):
        stop = len(ordered) if end == c.FROM_KEY else bisect_left(ordered, end or start + b"\0")
        for key in ordered[bisect_left(ordered, start) : stop]:
            for hold in by_key[key]:
                hold.deletions.append(operation)


def _released(hold: Hold, operation: Operation) -> None:
    """Notes an Unlock or Resign as a possible deletion of the holder's key, and as the hold's release if it
    is the first after the acquisition. A call that names another create revision deletes nothing, and is
    ignored.
    """
    token = getattr(operation.call, "token", None)
    if None not in (token, hold.token) and token != hold.token:
        return
    hold.deletions.append(operation)
    call = operation.call_time_ns
    if hold.operation.call_time_ns <= call < hold.end and not _over(operation, hold.operation):
        hold.end, hold.release = max(call, hold.start), operation


def _shown(group: Iterable[Hold], token: int | None, operation: Operation) -> None:
    revision = getattr(operation.response, "revision", None) or 0
    for hold in group:
        if hold.token == token and revision > hold.present:
            hold.present, hold.present_by = revision, operation


def _deleted(call: Any) -> list[tuple[bytes, bytes]]:
    if isinstance(call, c.Delete):
        return [(call.key, call.end)]
    if isinstance(call, c.Txn):
        return [span for each in (*call.success, *call.failure) for span in _deleted(each)]
    return []


def guarded_writes(operations: Iterable[Operation], held: Sequence[Hold]) -> list[Guarded]:
    """Returns the fenced writes: the txns that compare the create revision of a holder's key, whether they
    succeeded or that compare failed.
    """
    keys = {hold.key for hold in held}
    found = []
    for operation in operations:
        call, answer = operation.call, operation.response
        if not isinstance(call, c.Txn) or not isinstance(answer, c.TxnAnswer) or not operation.is_ok:
            continue
        resources = tuple(each.key for each in call.success if isinstance(each, c.Put))
        for compare in call.compare:
            guards = compare.target == "create" and compare.result == "=" and not compare.end
            if guards and compare.key in keys and isinstance(compare.value, int) and compare.value:
                alone = len(call.compare) == 1
                if answer.succeeded or alone:
                    revision = answer.revision if answer.succeeded else None
                    found.append(Guarded(operation, compare.key, compare.value, resources, revision))
    return found


@dataclass
class Context:
    """The information against which lock holders and election leaders are checked.

    `operations` is the run's history, which shows leases and guarded writes. `known` gives the store's
    contents, where a watch recorded them. `leader_changes` refers to etcd's own Raft leader.
    """

    operations: Sequence[Operation]
    known: Known | None = None
    faults: Sequence[Mapping[str, Any]] = ()
    leader_changes: Sequence[int] | None = None
    bounds: Bounds = field(default_factory=Bounds)
    run: Run | None = None

    @cached_property
    def lines(self) -> Mapping[int, Timeline]:
        """What is known of each lease, by id."""
        return timelines(self.operations, self.faults, self.leader_changes, self.bounds, self.run)[1]


@once
def recipes_in_context(run: Run) -> tuple[list[Operation], Context]:
    """Returns the run's calls on locks and elections, and the `Context` for checking them. The result is
    computed once and shared by both checks.
    """
    known = watched_store(run)
    found = recipes(run, None if known is None else known.store)
    return found, Context(
        run.history if found else (), known, run.faults, run.leader_changes, bounds_of(run), run
    )


class Holders:
    """Checks the guarantees on all periods in which a client held any lock or led any election."""

    def __init__(
        self, held: Sequence[Hold], lines: Mapping[int, Timeline], tally: Tally, known: Known | None
    ) -> None:
        self.held = held
        self.lines = lines
        self.tally = tally
        self.known = known
        self.run: Run | None = None
        for hold in held:
            line = lines.get(hold.lease)
            if hold.release is None:
                # It never let go: it may think that it holds for as long as its lease can live.
                ends = line is not None and line.ttl is not None
                hold.end = line.latest_end(NEVER) if line is not None and ends else hold.start

    @classmethod
    def judged(
        cls, ours: Sequence[Operation], tally: Tally, context: Context
    ) -> tuple[Holders, list[Guarded]]:
        """Checks what locks and elections have in common: grants, exclusion, fencing, and that holders keep
        their keys. Returns the `Holders` and the guarded writes.

        `ours` holds only the lock calls, or only the election calls.
        """
        held = holds(ours, context.operations)
        writes = guarded_writes(context.operations, held)
        holders = cls(held, context.lines, tally, context.known)
        holders.run = context.run
        holders.shown(writes)
        holders.granted()
        holders.exclusion()
        holders.fencing(writes)
        holders.kept(writes)
        return holders, writes

    def certainly_there(self, hold: Hold, at: int) -> bool:
        """Returns whether the holder's key certainly exists at time `at`: its lease is alive, and no call can
        have deleted it.
        """
        line = self.lines.get(hold.lease)
        if line is None or line.certainly_alive(at, at) is None:
            return False
        return not any(each.call_time_ns < at and not _over(each, hold.operation) for each in hold.deletions)

    # ---- granted ----

    def granted(self) -> None:
        for hold in self.held:
            self.tally.saw("granted")
            why = self._wrong_key(hold) or self._not_there(hold)
            if why is not None:
                text = f"{words(hold.operation)}: {why}."
                fail(self.tally, "granted", Code.GRANTED_WITHOUT_KEY, text, hold.operation)
            elif self.known is not None:
                self._in_its_turn(hold, self.known)

    def _wrong_key(self, hold: Hold) -> str | None:
        key = hold.name + b"/" + (b"%x" % hold.lease if hold.lease else b"")
        if not (hold.key == key if hold.lease else hold.key.startswith(key)):
            return f"its key should be {text_of(key)!r}"
        if hold.token is not None and hold.revision is not None and hold.token > hold.revision:
            return f"its key was created after the revision of the response, {hold.revision}"
        return None

    def _not_there(self, hold: Hold) -> str | None:
        revision = hold.revision if hold.revision is not None else hold.token
        if self.known is None or revision is None or not self.known.tells(revision, hold.name):
            return None
        there = self.known.store.get(hold.key, revision)
        if there is None:
            return f"its key did not exist at revision {revision}"
        if hold.token is not None and there.create_revision != hold.token:
            return f"its key was created at revision {there.create_revision}"
        return None

    def _in_its_turn(self, hold: Hold, known: Known) -> None:
        """Checks that no older contender's key was left in the store when the lock or leadership was granted.

        A Campaign's response does not show at which revision it was won, so the last revision that can have
        existed at the response is used. No older key can appear later.
        """
        revision = hold.revision if hold.revision is not None else known.shown.after(hold.start)
        if hold.token is None or not known.tells(revision, hold.name):
            return
        self.tally.saw("order")
        first = holder_at(known.store, hold.name, revision)
        if first is not None and (first.create_revision or 0) < hold.token:
            text = (
                f"{words(hold.operation)} had its turn by revision {revision}, although the older key "
                f"{text_of(first.key)!r}, created at {first.create_revision}, was still there."
            )
            fail(self.tally, "order", Code.GRANTED_OUT_OF_ORDER, text, hold.operation)

    # ---- order ----

    def order(self) -> None:
        """Checks that no lock is granted at a revision at which an older contender's key is known to have
        existed.
        """
        groups: dict[bytes, list[Hold]] = {}
        for hold in self.held:
            if hold.token is not None:
                groups.setdefault(hold.name, []).append(hold)
            elif self._not_there(hold):
                continue  # it has no key, and so no place in the queue: `granted` reports that
            elif not self._is_of_another_epoch(hold):
                self.tally.doubt("order", "the keys' create revisions were not recorded")
        for group in groups.values():
            group.sort(key=lambda each: each.token or 0)
            latest: list[Hold] = []
            for hold in group:
                best = latest[-1] if latest else hold
                latest.append(hold if hold.present > best.present else best)
            for hold in group:
                if hold.revision is None:
                    continue
                self.tally.saw("order")
                older = bisect_left(group, hold.token or 0, key=lambda each: each.token or 0)
                if not older or latest[older - 1].present < hold.revision:
                    continue
                other = latest[older - 1]
                text = (
                    f"{words(hold.operation)} was granted at revision {hold.revision}, although the "
                    f"older key of {words(other.operation)} was still there at revision {other.present}."
                )
                evidence = dict.fromkeys((other.operation, other.present_by, hold.operation))
                fail(self.tally, "order", Code.GRANTED_OUT_OF_ORDER, text, *evidence)

    def _is_of_another_epoch(self, hold: Hold) -> bool:
        """Returns whether the lock's grant belongs to the previous or next epoch (part) of a long run, and is
        judged there.

        The read that begins an epoch can be slow, so a later call may still get an earlier revision.
        """
        if self.run is None:
            return False
        if self.run.is_at_a_border(hold.operation):
            return True
        if not self.run.continued or self.known is None or hold.revision is None:
            return False
        return hold.revision < self.known.store.first

    # ---- exclusion ----

    def exclusion(self) -> None:
        groups: dict[bytes, list[Hold]] = {}
        for hold in self.held:
            groups.setdefault(hold.name, []).append(hold)
        for group in groups.values():
            group.sort(key=lambda each: each.start)
            active: list[tuple[int, int, Hold]] = []
            for number, hold in enumerate(group):
                while active and active[0][0] <= hold.start:
                    heapq.heappop(active)
                self.tally.saw("exclusion")
                for _, _, other in active:
                    if other.key != hold.key:
                        self._overlap(other, hold)
                heapq.heappush(active, (hold.end, number, hold))

    def _overlap(self, first: Hold, second: Hold) -> None:
        both = (
            f"{words(first.operation)} and {words(second.operation)} both held at {second.start / 1e9:.3f} s"
        )
        operations = (first.operation, second.operation, first.release)
        if first.lease not in self.lines or second.lease not in self.lines:
            why = "holders overlap, and it is not recorded how long their leases lived"
            self.tally.doubt("exclusion", why)
        elif self.certainly_there(first, second.start) and self.certainly_there(second, second.start):
            text = f"{both}, although the leases of both were alive and neither had let go."
            found = Finding.of("exclusion", Code.TWO_HOLDERS_AT_ONCE, text, *filter(None, operations))
            found.brief = (
                f"client {second.operation.client} was granted {second.name.decode(errors='replace')!r} "
                f"while client {first.operation.client} held it"
            )
            found.due = "the second waits until the first lets go or its lease ends", "both were granted it"
            self.tally.fail(found)
        else:
            text = (
                f"{both}: a lease may have run out. As documented: etcd guarantees no exclusion to a holder "
                "whose lease has ended; only writes guarded by its key's create revision are safe."
            )
            self.tally.remark(
                Finding.of("exclusion", Code.OVERLAP_AS_DOCUMENTED, text, *filter(None, operations))
            )

    def lost_updates(self, operations: Iterable[Operation]) -> int:
        """Counts how often a lock holder read a key and then, without fencing, overwrote a different value
        than it had read. Each case is recorded as a remark.
        """
        by_client: dict[Hashable, list[Hold]] = {}
        for each in self.held:
            by_client.setdefault(each.operation.client, []).append(each)
        read: dict[Hashable, Operation] = {}
        lost = 0
        for write in operations:
            before, read[write.client] = read.get(write.client), write
            if before is None or not _overwrote_unread(before, write):
                continue
            holding = (each for each in by_client.get(write.client, ()) if each.start <= before.call_time_ns)
            hold = max(holding, key=lambda each: each.start, default=None)
            if hold is not None and (hold.release is None or write.call_time_ns <= hold.end):
                lost += 1
                text = (
                    f"An update was lost: after {words(hold.operation)}, {operation_words(write)} overwrote"
                    " what its holder had not read. As documented: without fencing a lock protects nothing."
                )
                self.tally.remark(
                    Finding.of("fencing", Code.LOST_UPDATE, text, hold.operation, before, write)
                )
        return lost

    # ---- fencing and kept ----

    def shown(self, writes: Sequence[Guarded]) -> None:
        """Updates the last revision at which each holder's key is known to have existed. A guarded write that
        succeeded proves that the key existed at its revision.
        """
        holders = {(each.key, each.token): each for each in self.held}
        for write in writes:
            hold = holders.get((write.key, write.token))
            if hold is not None and write.revision is not None and write.revision > hold.present:
                hold.present, hold.present_by = write.revision, write.operation

    def fencing(self, writes: Sequence[Guarded]) -> None:
        holders = {(each.key, each.token): each for each in self.held}
        landed: dict[tuple[bytes, bytes], list[Guarded]] = {}
        for write in writes:
            hold = holders.get((write.key, write.token))
            if write.revision is None:
                if hold is not None:
                    self._refused(write, hold)
                continue
            name = hold.name if hold is not None else write.key.rpartition(b"/")[0]
            for resource in write.resources:
                landed.setdefault((name, resource), []).append(write)
            if hold is not None:
                self._landed(write, hold)
        for (_, resource), group in landed.items():
            self._in_order(resource, group)

    def _in_order(self, resource: bytes, group: list[Guarded]) -> None:
        group.sort(key=lambda each: each.revision or 0)
        newest = group[0]
        for write in group:
            self.tally.saw("fencing")
            if write.token < newest.token:
                text = (
                    f"{words(write.operation)} wrote {text_of(resource)!r} at revision {write.revision} "
                    f"under the key created at {write.token}, after {words(newest.operation)} of the newer "
                    f"holder (key created at {newest.token}) had landed at revision {newest.revision}."
                )
                fail(
                    self.tally,
                    "fencing",
                    Code.WRITE_OF_FORMER_HOLDER,
                    text,
                    newest.operation,
                    write.operation,
                )
            elif write.token > newest.token:
                newest = write

    def _landed(self, write: Guarded, hold: Hold) -> None:
        release = hold.release
        if release is None or not release.is_ok:
            return
        if write.operation.call_time_ns > (release.return_time_ns or NEVER):
            text = f"{words(write.operation)} landed under a key that {words(release)} had removed."
            fail(self.tally, "fencing", Code.WRITE_AFTER_RELEASE, text, release, write.operation)

    def _refused(self, write: Guarded, hold: Hold) -> None:
        operation = write.operation
        back = operation.return_time_ns or operation.call_time_ns
        if operation.call_time_ns < hold.start or not self.certainly_there(hold, back):
            return
        self.tally.saw("kept")
        text = (
            f"{words(operation)} was refused, although {words(hold.operation)} held, its lease was alive "
            "and no client had removed its key."
        )
        fail(self.tally, "kept", Code.HOLDER_LOST_KEY, text, hold.operation, operation)

    def kept(self, writes: Sequence[Guarded]) -> None:
        """Counts how often the guarantee that a lock holder keeps its key was tested.

        Each successful write in `writes` counts once, because it was conditional on the holder's key.
        """
        self.tally.saw("kept", sum(1 for write in writes if write.revision is not None))


def holder_at(store: Store, name: bytes, revision: int) -> c.KV | None:
    """Returns the key of the lock's holder or the election's leader at that revision, which is the oldest key
    under `name/`. Returns None if there is no such key.
    """
    queue = store.range(name + b"/", name + b"0", revision)
    return min(queue, key=lambda kv: kv.create_revision or 0, default=None)


def _overwrote_unread(read: Operation, write: Operation) -> bool:
    put, done, shown = write.call, write.response, read.response
    if not (isinstance(put, c.Put) and isinstance(done, c.PutAnswer) and isinstance(shown, c.RangeAnswer)):
        return False
    return (
        read.call == c.Range(put.key) and done.prev_kv is not None and done.prev_kv not in (shown.kvs or ())
    )


def _over(one: Operation, other: Operation) -> bool:
    """Returns whether `one` had certainly taken effect before `other` was called. A client's next call may
    begin at the very moment at which its last one returned.
    """
    if not one.is_ok or one.return_time_ns is None:
        return False
    return one.return_time_ns < other.call_time_ns + (one.client == other.client)
