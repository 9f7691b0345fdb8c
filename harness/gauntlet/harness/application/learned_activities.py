"""Learns the ongoing activities of the service under test from the requests of its copies (processes).

A *habit* of a copy is a watch, a key whose lease it renews, or regular reads or writes. Writes under a
declared lock are a habit of all copies together. A *family* is the keys of one directory, ignoring the
numbers and IDs in its name.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Container, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, NamedTuple

from gauntlet.api.messages.plain import plain
from gauntlet.checkers.application.claims import ACQUIRE
from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import FROM_KEY, data
from gauntlet.checkers.etcd.requests import within
from gauntlet.checkers.etcd.words import text
from gauntlet.harness.application.futile_retry_detection import RetryLoops

Line = Mapping[str, Any]
SECOND: Final = 10**9
CONFIRMED: Final = SECOND // 2  # by then a watch from a compacted revision has been cancelled
REGULAR: Final = 3 * SECOND // 10  # what repeats for less is a burst
AGAIN: Final = 2 * SECOND  # what is taken up again so soon was not given up
FORGOTTEN: Final = 120 * SECOND
LONGEST_TTL: Final = 65  # seconds; no lease is waited for that has more
_NUMBERED: Final = re.compile(rb"[0-9A-Za-z]*[0-9][0-9A-Za-z]*")
_UUID: Final = re.compile(rb"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")


class Kind(Enum):
    WATCH = Code.WATCH_NOT_RESUMED
    LEASE = Code.LEASED_KEY_NOT_RESTORED
    LOCK = Code.LOCK_NOT_USED
    WRITE = "writes"
    READ = "reads"


def family(key: bytes) -> bytes:
    shape = _NUMBERED.sub(b"#", _UUID.sub(b"#", key))
    return shape[: shape.rfind(b"/") + 1] if b"/" in shape[1:] else shape


@dataclass(eq=False, slots=True)
class Habit:
    """An ongoing activity of the service under test: a watch, a leased key, or regular reads or writes.

    - `open`: for each of its current watches or keys, the time from which it counts as established.
    - `done_ns`: when the service last performed the activity, or ended it on purpose.
    - `broke`: how something other than the service last ended it, or "".
    """

    copy: str
    kind: Kind
    key: bytes
    end: bytes
    family: bytes
    open: dict[Hashable, int] = field(default_factory=dict)
    done_ns: int = -1
    broke: str = ""
    broke_ns: int = 0
    begun_ns: int = 0  # last
    gaps: deque[int] = field(default_factory=lambda: deque(maxlen=16))
    span_ns: int = 0  # the sum of all gaps
    first_ns: int = 0
    changes: int = 0  # of a watched range, since `first_ns`
    changes_seen: int = 0  # those before `broke_ns`
    responses: int = 0  # with events
    reads: int = 0  # of all its keys, since `broke_ns`
    renewed: bool = False
    lease: Lease | None = None
    member: str = ""  # that created its last watch

    def begin(self, now: int, disturbed_ns: int) -> None:
        """Records that the service under test repeated this activity, such as a regular read, at `now`.

        The interval since the previous time shows how often it usually happens. It is ignored if the service
        was disturbed in it (last at `disturbed_ns`), because the repetition may be a reaction to that.
        """
        if self.begun_ns > disturbed_ns:
            self.gaps.append(now - self.begun_ns)
            self.span_ns += now - self.begun_ns
        self.begun_ns, self.first_ns = now, self.first_ns or now

    def stop(self, instance: Hashable, now: int, broke: str) -> None:
        if self.open.pop(instance, None) is None:
            return
        if broke and not self.broke:
            self.broke, self.broke_ns, self.changes_seen, self.reads = broke, now, self.changes, 0
        elif not broke:
            self.broke, self.done_ns = "", now

    @property
    def gap_ns(self) -> int:
        """The usual longest interval between two occurrences of this activity, or 0 if it is not regular."""
        return sorted(self.gaps)[-2] if len(self.gaps) > 1 and self.span_ns >= REGULAR else 0

    def in_force(self, now: int) -> bool:
        return bool(self.open or (self.gap_ns and now - self.begun_ns < 1.5 * self.gap_ns + SECOND / 10))

    def done_since(self, since: int, now: int) -> bool:
        return self.done_ns >= since or any(at <= now for at in self.open.values())

    def __str__(self) -> str:
        if self.kind is not Kind.WATCH or not self.end:
            return text(self.key)
        if self.end[:-1] == self.key[:-1] and self.end[-1] - 1 in self.key[-1:]:
            return f"the prefix {text(self.key)}"
        return f"the keys from {text(self.key)} {'on' if self.end == FROM_KEY else f'to {text(self.end)}'}"

    def is_within(self, key: bytes, end: bytes) -> bool:
        return within(self.key, key, end) and (end == FROM_KEY or FROM_KEY != self.end <= end)


@dataclass(slots=True)
class Lease:
    copy: str
    ttl: int
    renewed_ns: int
    renewed: bool = False
    revoked: bool = False


class Claim(NamedTuple):
    """A leased key with which the service under test holds, or waits for, a lock that the user has
    declared.
    """

    lock: bytes
    created: int
    habit: Habit


class Habits:
    """Tracks the ongoing activities of the service under test: its watches, leased keys, locks, and regular
    reads and writes.

    `lives` returns the restart count of each process that has not exited by itself. `now` returns the time in
    ns. `pending` has the history lines of the calls in flight.
    """

    def __init__(
        self,
        guards: Sequence[Guard],
        lives: Callable[[], Mapping[str, int]],
        now: Callable[[], int],
        pending: Collection[Line] = (),
    ) -> None:
        self.guards, self.lives, self.now, self._pending = guards, lives, now, pending
        self.loops = RetryLoops()
        self._habits: dict[tuple[str, Kind, bytes, bytes], Habit] = {}
        self._asked: dict[int, deque[Line]] = defaultdict(deque)  # by stream: watches not yet created
        self._watches: dict[int, dict[int, tuple[Habit, Line]]] = defaultdict(dict)  # by stream and ID
        self._ranges: set[Habit] = set()
        self._broken: set[Habit] = set()  # watches
        self._leases: dict[int, Lease] = {}
        self._keys: dict[bytes, Habit] = {}  # that have a copy's lease now
        self._claims: dict[bytes, Claim] = {}  # by key
        self._revision = self._handed_over_ns = 0
        self.failed_ns: Counter[str] = Counter()
        self.choices: Counter[tuple[str, Kind, bytes]] = Counter()  # habits of a family that were given up
        self.awaited: set[tuple[bytes, bytes]] = set()  # ranges, each until its next change

    # What happens.

    def take(self, line: Line) -> None:
        """Updates the tracked activities of the service from one history line. Lines of other clients are
        ignored.
        """
        if not (copy := line.get("process", "")) or "rpc" not in line or copy not in self.lives():
            return
        now, response = self.now(), line.get("response") or {}
        if "ended" in line or line.get("outcome", "ok") != "ok":
            self.failed_ns[copy] = now
        self.loops.take(line, now)
        if line["rpc"] == "Watch/Watch":
            self._take_watch(copy, line, now)
        elif line["rpc"] in ("Lease/LeaseGrant", "Lease/LeaseKeepAlive") and response.get("TTL", 0) > 0:
            renewed = line["rpc"] == "Lease/LeaseKeepAlive"
            lease = self._leases.setdefault(response["ID"], Lease(copy, 0, 0))
            lease.copy, lease.ttl, lease.renewed_ns, lease.renewed = copy, response["TTL"], now, renewed
            lease.revoked = False
        elif line["rpc"] == "Lease/LeaseRevoke" and line.get("outcome") == "ok":
            if revoked := self._leases.get(line["request"].get("ID", 0)):
                revoked.revoked = True
        elif line["rpc"].startswith("KV/") and line.get("outcome") == "ok":
            for kind, key, end in {*accesses(line["rpc"], line["request"], response)}:
                self._take_access(copy, kind, key, now)
                for watch in self._broken if kind is Kind.READ else ():
                    watch.reads += watch.copy == copy and watch.is_within(key, end)

    def _take_access(self, copy: str, kind: Kind, key: bytes, now: int) -> None:
        guard = self.guard_of(key) if kind is Kind.WRITE else None
        if guard is None:
            habit, disturbed = self._habit(copy, kind, family(key)), self.failed_ns[copy]
        else:
            habit = self._habit("", Kind.LOCK, guard.prefix_of(key), guard.lock_of(key) or b"")
            habit.family = guard.prefix
            disturbed = min(self._handed_over_ns, max(self.failed_ns.values(), default=0))
        habit.begin(now, disturbed)
        habit.done_ns = now

    def _take_watch(self, copy: str, line: Line, now: int) -> None:
        stream, request, response = line["stream"], line.get("request", {}), line.get("response", {})
        asked, watches, number = self._asked[stream], self._watches[stream], response.get("watch_id", 0)
        if "create_request" in request:
            asked.append(request["create_request"])
        elif "cancel_request" in request:
            self._end_watch(stream, request["cancel_request"].get("watch_id", 0), now, "")
        elif "ended" in line or "closed" in line:
            why = "ended" in line and f"ended ({line['ended']['message'] or line['ended']['code']})"
            for number in list(watches):
                self._end_watch(stream, number, now, why or "")
            del self._asked[stream], self._watches[stream]
        elif response.get("created") and asked:
            create = asked.popleft()
            habit = self._habit(
                copy, Kind.WATCH, data(create.get("key", "")), data(create.get("range_end", ""))
            )
            self._start(habit, (stream, number), now, now + CONFIRMED)
            watches[number] = habit, create
            habit.member = line.get("member", "")
            if habit.end:
                self._ranges.add(habit)
        if response.get("events") and number in watches:
            habit = watches[number][0]
            habit.open[stream, number], habit.broke = now, ""
            habit.responses += 1
        if response.get("canceled") and number in watches:
            self.failed_ns[copy], reason = now, response.get("cancel_reason", "")
            if response.get("compact_revision"):
                habit, create = watches[number]
                self.loops.compacted(copy, create.get("start_revision", 0), now)
                reason = "compacted"
                if "compacted" not in habit.broke:
                    habit.broke = ""
            self._end_watch(stream, number, now, f"was cancelled ({reason or 'no reason'})")

    def _end_watch(self, stream: int, number: int, now: int, broke: str) -> None:
        if number in self._watches[stream]:
            habit, _ = self._watches[stream].pop(number)
            if habit.open[stream, number] <= now:
                habit.broke = ""
            self._stop(habit, (stream, number), now, broke and f"Its watch {broke}")
            (self._broken.add if broke else self._broken.discard)(habit)

    def _stop(self, habit: Habit, instance: Hashable, now: int, broke: str) -> None:
        habit.stop(instance, now, broke)
        if not broke:
            self.choices[habit.copy, habit.kind, habit.family] += 1

    def _start(self, habit: Habit, instance: Hashable, now: int, counts_ns: int) -> None:
        if not (habit.open or habit.broke) and now - AGAIN < habit.done_ns > 0:
            self.choices[habit.copy, habit.kind, habit.family] -= 1
        if instance not in habit.open:
            habit.begin(now, self.failed_ns[habit.copy])
        habit.open[instance] = counts_ns

    def changed(self, events: Sequence[Any]) -> None:
        """Updates the tracked leased keys, locks and watched ranges from the events of a watch on the whole
        store.

        The events may come from any member, and fragmented responses may split a revision across calls.
        """
        now, newest = self.now(), self._revision
        for kv in (event.kv for event in events if event.kv.mod_revision >= newest):
            if kv.mod_revision > newest:
                for watch in self._ranges:
                    watch.changes += within(kv.key, watch.key, watch.end)
                self.awaited -= {keys for keys in self.awaited if within(kv.key, *keys)}
            self._revision = kv.mod_revision
            lease, habit = self._leases.get(kv.lease), self._keys.get(kv.key)
            if habit and habit.lease and not (lease and lease.copy == habit.copy):
                self._lose_key(habit, habit.lease, now)
            if lease:
                habit = self._keys[kv.key] = self._habit(lease.copy, Kind.LEASE, kv.key)
                habit.renewed |= bool(habit.open) and habit.lease is not lease
                self._start(habit, 0, now, now)
                habit.lease, habit.broke = lease, ""
                for lock in filter(None, (guard.claimed_by(kv.key) for guard in self.guards)):
                    self._claims[kv.key], habit.renewed = Claim(lock, kv.create_revision, habit), True

    def _lose_key(self, habit: Habit, lease: Lease, now: int) -> None:
        del self._keys[habit.key]
        if self._claims.pop(habit.key, None):
            self._handed_over_ns = now
        if expired := now >= lease.renewed_ns + (lease.ttl - 0.25) * SECOND:
            self.failed_ns[habit.copy] = now
        self._stop(habit, 0, now, "Its lease expired" if expired else "")

    def _habit(self, copy: str, kind: Kind, key: bytes, end: bytes = b"") -> Habit:
        if (copy, kind, key, end) not in self._habits:
            self._habits[copy, kind, key, end] = Habit(copy, kind, key, end, family(key))
        return self._habits[copy, kind, key, end]

    # What is the case.

    def guard_of(self, key: bytes) -> Guard | None:
        if any(guard.claimed_by(key) for guard in self.guards):
            return None
        return next((guard for guard in self.guards if guard.lock_of(key)), None)

    def of_kind(self, *kinds: Kind) -> list[Habit]:
        return [habit for habit in self._habits.values() if habit.kind in kinds]

    def in_force(self, *kinds: Kind) -> list[Habit]:
        now = self.now()
        return [
            habit
            for habit in self.of_kind(*kinds)
            if habit.in_force(now) and (habit.lease is None or habit.renewed or habit.lease.renewed)
        ]

    def watches(self) -> list[Habit]:
        return self.in_force(Kind.WATCH)

    def leased_keys(self) -> list[Habit]:
        return self.in_force(Kind.LEASE)

    def reads(self) -> list[Habit]:
        return self.in_force(Kind.READ)

    def acts_as_service(self) -> bool:
        """Returns whether a running process of the application holds a watch, a lease or a lock."""
        now, running = self.now(), self.lives()
        watches = any(habit.open and habit.copy in running for habit in self.of_kind(Kind.WATCH))
        leases = any(
            lease.copy in running and not lease.revoked and now < lease.renewed_ns + lease.ttl * SECOND
            for lease in self._leases.values()
        )
        return watches or leases or bool(self.in_force(Kind.LOCK))

    def wrote_within(self, seconds: float) -> bool:
        since = self.now() - seconds * SECOND
        return any(habit.begun_ns > since for habit in self.of_kind(Kind.WRITE, Kind.LOCK, Kind.LEASE))

    def writes_what_it_watches(self, watch: Habit) -> bool:
        return any(
            habit.copy in (watch.copy, "") and habit.family.startswith(watch.family)
            for habit in self.of_kind(Kind.WRITE, Kind.LOCK)
        )

    def rate(self, watch: Habit) -> float:
        """Returns the average number of changes per second in the watch's key range."""
        return watch.changes / max(1.0, (self.now() - watch.first_ns) / SECOND)

    def families_written(self, rpc: str, request: Any, response: Any) -> set[bytes]:
        """Returns the key families (directories, ignoring numbers and IDs) to which this call wrote."""
        done = accesses(rpc, plain(request), plain(response)) if rpc.startswith("KV/") else ()
        return {family(key) for kind, key, _ in done if kind is Kind.WRITE}

    def needed_claim(self, rpc: str, request: Any) -> Habit | None:
        """Returns the lock key, tracked as a `Habit`, that the service under test relies on for this write
        request.

        The user declares which lock protects which keys. Returns None if the request writes no protected key
        whose lock the service holds.
        """
        for kind, key, _ in accesses(rpc, plain(request)):
            guard = self.guard_of(key) if kind is Kind.WRITE else None
            if claim := guard and self.holders().get(guard.lock_of(key) or b""):
                return claim.habit
        return None

    def holders(self) -> dict[bytes, Claim]:
        """Returns the leased key that holds each lock, by lock name, for the locks that the user has declared
        and that the service under test holds now.
        """
        claims = sorted(self._claims.values(), key=lambda claim: -claim.created)
        return {claim.lock: claim for claim in claims}

    def is_queued(self, claim: Habit) -> bool:
        """Returns whether the process that owns the leased key `claim` is still waiting for a lock or an
        election.

        etcd's recipes and services wait for the deletion of the key before their own, and do not check their
        lease meanwhile.
        """
        waiting = (
            line for line in self._pending if line.get("process") == claim.copy and line["rpc"] in ACQUIRE
        )
        leases = (self._leases.get(line["request"].get("lease", 0)) for line in waiting)
        # A lease that is not known may be the claim's, because old ones are forgotten.
        return any(lease is None or lease is claim.lease for lease in leases) or any(
            watch.copy == claim.copy
            and watch.open
            and watch.key in self._keys
            and watch.family == claim.family
            for watch in self.of_kind(Kind.WATCH)
            if not watch.end
        )

    def forget(self, kept: Container[Habit]) -> None:
        """Drops the tracked activities and leases that have long been inactive, except for the activities in
        `kept`.
        """
        now = self.now()
        self._habits = {
            key: habit
            for key, habit in self._habits.items()
            if habit.open or habit in kept or now - habit.begun_ns < FORGOTTEN
        }
        self._ranges &= {*self._habits.values()}
        self._broken = {watch for watch in self._broken if watch in kept}
        self._leases = {
            number: lease
            for number, lease in self._leases.items()
            if now - lease.renewed_ns < lease.ttl * SECOND + FORGOTTEN
        }


def accesses(rpc: str, request: Line, response: Line | None = None) -> Iterator[tuple[Kind, bytes, bytes]]:
    """Yields (kind, key, range end) for each read and write of a KV call. For a transaction without a
    response, both branches are included.
    """
    if rpc == "KV/Txn":
        taken = ("success", "failure") if response is None else ("failure",)
        for branch in ("success",) if response and response.get("succeeded") else taken:
            for operation in request.get(branch, ()):
                for name, inner in operation.items():
                    yield from accesses(_OPERATIONS.get(name, ""), inner)
    elif rpc in _OPERATIONS.values():
        kind = Kind.READ if rpc == "KV/Range" else Kind.WRITE
        yield kind, data(request.get("key", "")), data(request.get("range_end", ""))


_OPERATIONS: Final = {
    "request_range": "KV/Range",
    "request_put": "KV/Put",
    "request_delete_range": "KV/DeleteRange",
    "request_txn": "KV/Txn",
}
