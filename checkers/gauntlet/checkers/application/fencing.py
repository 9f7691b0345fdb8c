"""Finds writes under a lock's key prefix by a process that does not hold the lock.

Revisions decide, not clocks: the writer must hold the lock in the revision before its write, or take it in
the same transaction. Otherwise the write is

- a violation, if the writer lost the lock or another holds it, and no comparison protects the write;
- a note, if a comparison may protect it (a fencing token stored with the data, compare-and-swap), or if the
  lock is free and the writer knows that it does not hold it (setup, cleanup), or if the store misled it.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from gauntlet.checkers.application.claims import Claim, Lock, Locks
from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import within, written_by
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import Finding, Tally, listed, seconds
from gauntlet.checkers.model.specification import holds, succeeds
from gauntlet.checkers.model.state import State
from gauntlet.checkers.run import Process
from porcupine.history import Operation

GUARANTEE: Final = "fenced"
_NEVER_HELD, _NEVER_WROTE = "the application never held", "the application wrote no key that begins with"
FIX: Final = (
    "Usual fix: write in a transaction that compares the lock key's create revision with the one it had when"
    " the lock was taken (Mutex.IsOwner in Go), and stop when that fails. Checking before the write is not"
    " enough: the lease can expire in between."
)


def unfenced_writes(
    traffic: Traffic, locks: Locks, guards: Sequence[Guard], tally: Tally
) -> Iterator[Finding]:
    """Yields a violation for each unprotected write under a lock's prefix by a process without that lock.

    Counts, notes and undecidable cases are recorded in `tally`.
    """
    lock_keys = {key for lock in locks.values() for key in lock.keys}
    for guard in guards:
        changes = list(_guarded_changes(traffic, guard, lock_keys))
        names = dict.fromkeys(name for _, name, _ in changes) if guard.stars else [guard.name]
        if names and not any(claim.owners for name in names for claim in locks[name].holders):
            hint = "; a * needs one on the other side" if b"*" in guard.name and not guard.stars else ""
            tally.doubt(GUARANTEE, f"{_NEVER_HELD} {text(next(iter(names)))}; {_leased_keys(traffic)}{hint}")
            continue
        written = False
        for revision, name, keys in changes:
            lock, authors = locks[name], traffic.authors[revision]
            processes = [process for each in authors if (process := traffic.process(each.client))]
            if not authors or len(processes) < len(authors) or revision > traffic.run.end_revision:
                continue
            written = True
            if not traffic.known.tells(revision):
                tally.doubt(GUARANTEE, f"the holder of {text(name)} at revision {revision} is not known")
                break
            tally.saw(GUARANTEE)
            holders = [each for each in (lock.holder(revision - 1), lock.holder(revision)) if each]
            if any(holder.belongs_to(process) for holder in holders for process in processes):
                continue
            for key in keys:
                writes = [
                    _Write(traffic, lock, revision, key, *each)
                    for each in zip(authors, processes, strict=True)
                ]
                if not (excuse := next(filter(None, (each.excuse() for each in writes)), "")):
                    yield writes[-1].finding(FIX)
                    break
            else:
                tally.remark(writes[-1].finding(excuse))
        if not written:
            tally.doubt(GUARANTEE, f"{_NEVER_WROTE} {text(guard.prefix)}")


def has_unnamed_writers(traffic: Traffic, locks: Locks, guard: Guard) -> bool:
    """Returns whether a test's unnamed clients wrote under the prefix that `guard`'s lock protects.

    They cannot be told apart, so one of them may have written unnoticed while another held the lock.
    """
    if (scenario := traffic.run.scenario) is None:
        return False
    lock_keys = {key for lock in locks.values() for key in lock.keys}
    return any(
        author.client in scenario.own and traffic.is_unnamed(traffic.process(author.client))
        for revision, _, _ in _guarded_changes(traffic, guard, lock_keys)
        for author in traffic.authors[revision]
    )


def _guarded_changes(
    traffic: Traffic, guard: Guard, lock_keys: Container[bytes]
) -> Iterator[tuple[int, bytes, list[bytes]]]:
    """Yields (revision, lock name, keys) for each revision that changed keys which a lock of `guard`
    protects.

    The locks' own keys, `lock_keys`, are left out.
    """
    for revision, changes in traffic.store.changes.items():
        by_lock: dict[bytes, list[bytes]] = {}
        for key, _ in changes:
            if key not in lock_keys and (name := guard.lock_of(key)):
                by_lock.setdefault(name, []).append(key)
        yield from ((revision, *each) for each in by_lock.items())


def is_idle(doubt: str) -> bool:
    """Returns whether the message `doubt` only says that the application did not use a declared lock."""
    return doubt.startswith((_NEVER_HELD, _NEVER_WROTE))


def _leased_keys(traffic: Traffic) -> str:
    """Returns a clause that lists the application's leased keys, as a hint for a misspelled lock name."""
    leases = {
        each.response.id
        for calls in traffic.calls.values()
        for each in calls
        if isinstance(each.response, c.GrantAnswer)
    }
    changes = (change for each in traffic.store.changes.values() for change in each)
    keys = dict.fromkeys(text(key) for key, kv in changes if kv and kv.lease in leases)
    return f"its leased keys are {listed(keys)}" if keys else "it has no leased key"


@dataclass
class _Write:
    """A write of `key` at `revision` by a process that did not hold the protecting lock at that time."""

    traffic: Traffic
    lock: Lock
    revision: int
    key: bytes
    operation: Operation
    process: Process

    def __post_init__(self) -> None:
        self.before = self.traffic.store.at(self.revision - 1)
        self.holder = self.lock.holder(self.revision - 1)
        self.own = self.lock.last_held(self.process, self.revision)

    def excuse(self) -> str:
        """Returns why this write without the lock may be correct anyway, or "" if it is a violation."""
        if self._granted_out_of_turn():
            return "The store had granted it the lock."
        if self.own is not None and self.own.cut_short and self.operation.call_time_ns < self.own.due_ns:
            return f"The store had taken the lock away before its lease was due. {FIX}"
        if self.holder is None and (self.own is None or self._released(self.own)):
            return "That is harmless for setup and cleanup. Otherwise take the lock first."
        if (
            self.holder is not None
            and self.traffic.run.continued
            and not (self.holder.owners or self.holder.requests)
        ):
            return "The lock was taken in an earlier epoch, so it may be the holder."
        if (
            self.holder is not None
            and self.traffic.run.scenario
            and self.holder.created <= self.traffic.store.first
        ):
            return "The lock was taken before a restore or in an earlier test, so it may be the holder."
        written = self.traffic.store.get(self.key, self.revision)
        if self.holder is not None and written is not None and written.lease == self.holder.lease:
            return "It wrote with the holder's lease, so it may act for the holder."
        if any(map(self._may_protect, _conditions(self.before, self.operation.call, self.key))):
            return "The write was conditional. Check that its comparison alone makes it safe."
        return ""

    def _granted_out_of_turn(self) -> bool:
        """Returns whether the Lock or Election service wrongly told the writing process that it held the
        lock.

        That is so if the process's last granted lock key had not reached the head of the queue, and the
        process has neither released it nor let it expire since.
        """
        grants = [
            (claim, request.return_time_ns or 0)
            for claim in self.lock.claims
            if self.process in claim.owners
            for request in claim.requests
            if isinstance(request.call, c.Other) and self._follows(request)
        ]
        if not grants:
            return False
        claim, granted_ns = grants[-1]
        if claim.ended < self.revision:
            # etcd may grant a claim that has expired while it waited, and the process cannot know that.
            outlived_the_grant = self.traffic.known.shown.last_without(claim.ended) > granted_ns
            if self._released(claim) or (outlived_the_grant and not claim.cut_short):
                return False
        return claim.held > self.revision

    def _released(self, claim: Claim) -> bool:
        return any(
            self.traffic.process(each.client) == self.process
            and each.call_time_ns < self.operation.call_time_ns
            for each in claim.releases
        )

    def _follows(self, other: Operation) -> bool:
        return other.is_ok and (other.return_time_ns or 0) <= self.operation.call_time_ns

    def _may_protect(self, compare: c.Compare) -> bool:
        """Returns whether the txn comparison `compare` may make this write safe, although the writer lacked
        the lock.

        A comparison protects (fences) a write if it fails once another process has taken the lock over. It is
        proven useless only if such a takeover has not changed its result.
        """
        if self.own is None or (compare.result == "=" and within(self.key, compare.key, compare.end)):
            return True
        if self.own.ended <= self.traffic.store.first:  # in an earlier epoch
            return True
        if holds(self.before, compare) != holds(self.traffic.store.at(self.own.ended - 1), compare):
            return True
        if self.holder is not None and within(self.holder.key, compare.key, compare.end):
            return False
        # A token that is stored with the data takes effect with the successor's first write.
        if not self._overwritten():
            return True
        # An equality with a key that has changed since may come from a new read.
        keys = self.traffic.store.keys(compare.key, compare.end)
        changed = max((self.traffic.store.changed(key, self.revision - 1) or 0 for key in keys), default=0)
        return compare.result == "=" and changed > self.own.ended

    def _overwritten(self) -> list[Operation]:
        """Finds the write that was lost to this one, whose writer no longer held the lock.

        Returns a list with the key's previous write if a later holder of the lock made it, and otherwise [].
        """
        last = self.traffic.store.changed(self.key, self.revision - 1) or 0
        holder = self.lock.holder(last)
        if holder is None or self.own is None or last < self.own.ended:
            return []
        authors = self.traffic.authors.get(last, [])
        return [each for each in authors if self.traffic.process(each.client) in holder.owners][-1:]

    def finding(self, advice: str) -> Finding:
        """Returns the `Finding` for this write without the lock, with `advice` at the end of its text.

        It includes the operations by which the lock changed hands.
        """
        own, holder, name = self.own, self.holder, text(self.lock.name)
        others = sorted({each.name for each in holder.owners}) if holder else ["nobody"]
        how = "after losing" if own else "without holding"
        brief = (
            f"{self.process.name} wrote {text(self.key)} {how} {name},"
            f" while {listed(others) or 'another client'} held it"
        )
        sentences = [f"{brief}."]
        if own is not None:
            earlier = own.ended <= self.traffic.store.first
            when = "in an earlier epoch" if earlier else seconds(self.traffic.seen_ns(own.ended))
            sentences.append(
                f"It held the lock with the key {text(own.key)} until revision {own.ended} ({when})."
            )
        overwritten = self._overwritten()
        sentences.append(
            f"The write{'' if self.operation.is_ok else ' got no response, but'} took effect at revision"
            f" {self.revision}{' and replaced what a later holder had written' if overwritten else ''}."
        )
        acquired = [claim.requests[0] for claim in (own, holder) if claim and claim.requests]
        return Finding.of(
            GUARANTEE,
            Code.WRITE_UNDER_LOST_LOCK if own else Code.WRITE_WITHOUT_LOCK,
            " ".join((*sentences, advice)),
            *{each.id: each for each in (*acquired, *overwritten, self.operation)}.values(),
            part=name,
            revision=self.revision,
            brief=brief,
            late_ns=self.traffic.seen_ns(self.revision) - self.traffic.seen_ns(own.ended) if own else 0,
        )


def _conditions(state: State, call: object, key: bytes) -> Iterator[c.Compare]:
    """Yields the comparisons of a txn, and of its executed nested txns, that guard its write of `key`."""
    if isinstance(call, c.Txn) and key in written_by(call, (key,)):
        yield from call.compare
        for each in call.success if succeeds(state, call) else call.failure:
            yield from _conditions(state, each, key)
