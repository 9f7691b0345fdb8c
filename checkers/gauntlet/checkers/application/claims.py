"""Reconstructs which process held a lock or led an election at each revision.

A *claim* is a key of the lock, for as long as it exists with the same lease. There are two layouts:

- one leased key, the name itself: its claim holds the lock;
- a leased key `NAME/ID` for each contender, as the client-side recipes and the Lock and Election services
  write them: the oldest claim holds the lock, and the others wait.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, Final

from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import order, text_of
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Fields, Process
from gauntlet.checkers.timeline.known import NEVER
from porcupine.history import Operation

ACQUIRE: Final = ("Lock/Lock", "Election/Campaign")
RELEASE: Final = ("Lock/Unlock", "Election/Resign")


@dataclass(eq=False, slots=True)
class Claim:
    """One contender's key for a lock, for as long as the key exists with the same lease.

    The claim held the lock from revision `held` up to but excluding `ended`.
    """

    key: bytes
    lease: int
    created: int
    held: int = NEVER
    ended: int = NEVER
    requests: list[Operation] = field(default_factory=list)  # that wrote the key, or had a service write it
    releases: list[Operation] = field(default_factory=list)  # that asked for its end
    owners: set[Process] = field(default_factory=set)
    cut_short: bool = False  # the store ended it, unasked, within a time to live that it had acknowledged
    due_ns: int = NEVER  # until when that time to live was to last

    def belongs_to(self, process: Process) -> bool:
        """Returns whether `process` owns this claim on a lock.

        Only names are compared, since a restarted process may carry on with the lock that it had.
        """
        return any(owner.name == process.name for owner in self.owners)


class Lock:
    """The history of one lock or election, reconstructed from the store's revisions.

    `claims` are the contenders' keys, oldest first. `holders` are the claims that got the lock, in that
    order.
    """

    def __init__(self, name: bytes, locks: Locks) -> None:
        self.name = name
        self.claims: list[Claim] = []
        self.holders: list[Claim] = []
        traffic, revisions = locks.traffic, locks.revisions.get(name, ())
        store = traffic.store
        held = (kv for revision in revisions for key, kv in store.changes[revision] if key == name)
        self._single = any(kv and kv.lease for kv in (store.get(name, store.first), *held))
        self._replay(traffic, revisions, locks.initial)
        self._attribute(locks)
        self._inherit(traffic.run.holders)
        self.keys = {claim.key for claim in self.claims}

    def _inherit(self, earlier: Sequence[Fields]) -> None:
        lost = []
        for each in (each for each in earlier if order(each["lock"]) == self.name):
            key, owner, ended = order(each["key"]), Process(each["process"], each["life"]), each["ended"]
            if ended:
                cut_short, due_ns = each["cut_short"], each.get("due_ns", NEVER)
                lost.append(Claim(key, 0, 0, 0, ended, owners={owner}, cut_short=cut_short, due_ns=due_ns))
            elif self.holders and self.holders[0].key == key:
                self.holders[0].owners.add(owner)
        self.holders[:0] = lost

    def handed_on(self, revision: int) -> Iterator[Fields]:
        """Yields the lock's state at `revision` as records for the next epoch of a long run.

        There is a record for each process that holds the lock, or that lost it without releasing it.
        """
        for process in sorted({owner for claim in self.holders for owner in claim.owners}):
            claim = self.last_held(process, revision)
            if claim is not None and not (claim.ended <= revision and claim.releases):
                yield {
                    "lock": text_of(self.name),
                    "key": text_of(claim.key),
                    "cut_short": claim.cut_short,
                    "due_ns": claim.due_ns,
                    "process": process.name,
                    "life": process.life,
                    "ended": claim.ended if claim.ended <= revision else 0,
                }

    def holder(self, revision: int) -> Claim | None:
        """Returns the claim that holds the lock at `revision`, or None if the lock is free."""
        place = bisect_right(self.holders, revision, key=attrgetter("held"))
        return self.holders[place - 1] if place and revision < self.holders[place - 1].ended else None

    def last_held(self, process: Process, revision: int) -> Claim | None:
        """The last claim with which the process held the lock, up to that revision."""
        place = bisect_right(self.holders, revision, key=attrgetter("held"))
        return next((each for each in reversed(self.holders[:place]) if process in each.owners), None)

    def _has(self, key: bytes) -> bool:
        if self._single:
            return key == self.name
        return b"/" in key and key.rpartition(b"/")[0].rstrip(b"/") == self.name.rstrip(b"/")

    def _replay(self, traffic: Traffic, revisions: Iterable[int], initial: Sequence[Change]) -> None:
        store = traffic.store
        queue: dict[bytes, Claim] = {}
        for revision in (store.first, *revisions):
            authors = traffic.authors.get(revision, [])
            for key, kv in store.changes.get(revision) or initial:
                if not self._has(key):
                    continue
                lease, claim = kv.lease if kv else 0, queue.get(key)
                if claim is not None and claim.lease != lease:
                    claim.ended, claim.releases = revision, list(authors)
                    claim = None
                if not lease:
                    queue.pop(key, None)
                    continue
                if claim is None:  # with a new lease, a key keeps its place in the queue
                    claim = queue[key] = Claim(key, lease, revision)
                    self.claims.append(claim)
                claim.requests += authors
            first = next(iter(queue.values()), None)
            if first is not None and first.held == NEVER:
                first.held = revision
                self.holders.append(first)

    def _attribute(self, locks: Locks) -> None:
        """Works out who owns each contender's key (claim) of this lock, and which calls requested and
        released it.

        It also sets the deadline of the key's lease. The owners are the processes that requested the key, or
        obtained or renewed its lease. `locks` holds the application's indexed calls.
        """
        traffic, requests, releases = locks.traffic, locks.requests, locks.releases
        for claim in self.claims:
            # A session uses the same key each time that it takes the lock.
            since = traffic.known.shown.last_without(claim.created)
            until = traffic.seen_ns(claim.ended) or NEVER
            claim.requests += _overlapping(requests[claim.key], since, until)
            claim.releases += _overlapping(releases[claim.key] + releases[claim.lease], since, until)
            terms = locks.terms[claim.lease]
            claim.due_ns = max((at + ttl * 10**9 for at, ttl in terms if at <= until), default=0)
            claim.cut_short = not claim.releases and until < claim.due_ns
            requesters = filter(None, (traffic.process(each.client) for each in claim.requests))
            claim.owners = locks.lessees[claim.lease].union(requesters)


class Locks(dict[bytes, Lock]):
    """The history of each lock that the application declared, by the lock's name.

    Locks that had a key in this or an earlier epoch of the run are built at once, and others on first access.
    """

    def __init__(self, traffic: Traffic, guards: Sequence[Guard]) -> None:
        self.traffic, store = traffic, traffic.store
        if not guards:
            return
        pairs = sorted(store.range(*store.scope, store.first), key=lambda kv: kv.create_revision or 0)
        self.initial = [Change(kv.key, kv) for kv in pairs if kv.lease]
        self.revisions: dict[bytes, dict[int, None]] = {
            order(held["lock"]): {} for held in traffic.run.holders
        }
        for revision, changes in ((0, self.initial), *store.changes.items()):
            for name in filter(None, (guard.claimed_by(key) for guard in guards for key, _ in changes)):
                self.revisions.setdefault(name, {}).update({revision: None} if revision else {})
        self.lessees: dict[int, set[Process]] = defaultdict(set)
        self.terms: dict[int, list[tuple[int, int]]] = defaultdict(list)  # (ns of a renewal, TTL)
        self.requests: dict[bytes, list[Operation]] = defaultdict(list)
        self.releases: dict[bytes | int, list[Operation]] = defaultdict(list)  # by key or by lease
        for process, operations in traffic.calls.items():
            for operation in operations:
                call = operation.call
                if isinstance(operation.response, (c.GrantAnswer, c.KeepAliveAnswer)):
                    self.lessees[operation.response.id].add(process)
                    self.terms[operation.response.id].append(
                        (operation.call_time_ns, operation.response.ttl or 0)
                    )
                elif isinstance(call, c.Revoke):
                    self.releases[call.id].append(operation)
                elif isinstance(call, c.Other) and call.rpc in RELEASE:
                    self.releases[_key(call.request)].append(operation)
                elif isinstance(call, c.Other) and call.rpc in ACQUIRE:
                    asked = b"%s/%x" % (c.data(call.request.get("name", "")), call.request.get("lease", 0))
                    self.requests[_key(operation.response or {}) or asked].append(operation)
        self.update((name, Lock(name, self)) for name in self.revisions)

    def __missing__(self, name: bytes) -> Lock:
        return self.setdefault(name, Lock(name, self))


def _key(message: Any) -> bytes:
    """Returns the lock key or leader key in a message of the Lock or Election service."""
    return c.data(message.get("leader", message).get("key", ""))


def _overlapping(operations: list[Operation], since: int, until: int) -> list[Operation]:
    return [
        each
        for each in operations
        if each.call_time_ns <= until and (each.is_unknown or (each.return_time_ns or NEVER) >= since)
    ]
