"""What the copies of a service keep doing, learned from their requests; and what they have stopped doing.

A *habit* of a copy is a watch, a key whose lease it renews, or reads or writes that come regularly. Writes
under a declared lock are a habit of all copies together. A *family* is the keys of one directory, whatever
numbers and IDs are in its name.

Rules:
1. A habit that is in force when a fault begins is owed after it.
2. It is also kept up by a successor: a key of its family that is new to the copy, or the same key at another
   copy. Where only some copies ever had such a habit at one time, as a leader has, any as many will do.
3. A lapse is a violation if the store or the connection ended the habit, and the copy has shown no sign that
   it gives such a thing up by choice. Otherwise it is a note. Reads and writes without a lock are only noted,
   and only if they stopped at an error.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import Any, Final, NamedTuple

from gauntlet.api.messages.plain import plain
from gauntlet.checkers.application.claims import ACQUIRE
from gauntlet.checkers.application.guards import Guard
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import data
from gauntlet.checkers.etcd.requests import within
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import seconds
from gauntlet.harness.application.retry_loops import RetryLoops
from gauntlet.harness.errors import counted
from gauntlet.harness.records.schema import Lapse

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


class Gravity(IntEnum):
    SILENT, NOTE, VIOLATION = range(3)


FIXES: Final = {
    Kind.WATCH: "Usual fix: watch in a loop. After a compaction, list the keys again and watch from there.",
    Kind.LEASE: "Usual fix: when keep-alives end or the lease is not found, grant a new one and write again.",
    Kind.LOCK: "Usual fix: after an error, try again or give the lock up. After losing it, use a new lease.",
}


def family(key: bytes) -> bytes:
    shape = _NUMBERED.sub(b"#", _UUID.sub(b"#", key))
    return shape[: shape.rfind(b"/") + 1] if b"/" in shape[1:] else shape


@dataclass(eq=False, slots=True)
class Habit:
    """`open`: from when each of its watches or keys counts. `done_ns`: when the copy last did it, or ended it
    by choice. `broke`: how something else last ended it."""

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
    renewed: bool = False
    lease: Lease | None = None

    def begin(self, now: int, disturbed_ns: int) -> None:
        """What follows a disturbance may be the reaction to it."""
        if self.begun_ns > disturbed_ns:
            self.gaps.append(now - self.begun_ns)
            self.span_ns += now - self.begun_ns
        self.begun_ns, self.first_ns = now, self.first_ns or now

    def stop(self, instance: Hashable, now: int, broke: str) -> None:
        if self.open.pop(instance, None) is None:
            return
        if broke and not self.broke:
            self.broke, self.broke_ns, self.changes_seen = broke, now, self.changes
        elif not broke:
            self.broke, self.done_ns = "", now

    @property
    def gap_ns(self) -> int:
        """Its usual longest pause; 0 if it is not regular."""
        return sorted(self.gaps)[-2] if len(self.gaps) > 1 and self.span_ns >= REGULAR else 0

    def in_force(self, now: int) -> bool:
        return bool(self.open or (self.gap_ns and now - self.begun_ns < 1.5 * self.gap_ns + SECOND / 10))

    def done_since(self, since: int, now: int) -> bool:
        return self.done_ns >= since or any(at <= now for at in self.open.values())

    def __str__(self) -> str:
        return f"the keys from {text(self.key)} on" if self.end else text(self.key)


@dataclass(slots=True)
class Lease:
    copy: str
    ttl: int
    renewed_ns: int
    renewed: bool = False


class Claim(NamedTuple):
    """Of a declared lock."""

    lock: bytes
    created: int
    habit: Habit


class _Debt(NamedTuple):
    """`before`: all that were in force then."""

    life: int
    before: Collection[Habit]


class Owed(NamedTuple):
    """`extra_seconds`: a lease may have to expire first."""

    gravity: Gravity
    lapse: Lapse
    extra_seconds: int = 0


class Habits:
    """`lives`: gives the life of each copy that has not ended by itself. `now` gives ns. `pending`: the lines
    of the calls in flight."""

    def __init__(
        self,
        guards: Sequence[Guard],
        lives: Callable[[], Mapping[str, int]],
        now: Callable[[], int],
        pending: Collection[Line] = (),
    ) -> None:
        self.guards, self._lives, self._now, self._pending = guards, lives, now, pending
        self.loops = RetryLoops()
        self._habits: dict[tuple[str, Kind, bytes, bytes], Habit] = {}
        self._asked: dict[int, deque[Line]] = defaultdict(deque)  # by stream: watches not yet created
        self._watches: dict[int, dict[int, tuple[Habit, Line]]] = defaultdict(dict)  # by stream and ID
        self._ranges: set[Habit] = set()
        self._leases: dict[int, Lease] = {}
        self._keys: dict[bytes, Habit] = {}  # that have a copy's lease now
        self._claims: dict[bytes, Claim] = {}  # by key
        self._revision = self._handed_over_ns = 0
        self._failed_ns: Counter[str] = Counter()
        self._choices: Counter[tuple[str, Kind, bytes]] = Counter()  # habits of a family that were given up
        self._fewest: dict[tuple[Kind, bytes], int] = {}  # copies with a habit of that family at one time
        self._debts: dict[Habit, _Debt] = {}
        self._served_ns = 0

    # What happens.

    def take(self, line: Line) -> None:
        """Any line of the history."""
        if not (copy := line.get("process", "")) or "rpc" not in line or copy not in self._lives():
            return
        now, response = self._now(), line.get("response") or {}
        if "ended" in line or line.get("outcome", "ok") != "ok":
            self._failed_ns[copy] = now
        self.loops.take(line, now)
        if line["rpc"] == "Watch/Watch":
            self._take_watch(copy, line, now)
        elif line["rpc"] in ("Lease/LeaseGrant", "Lease/LeaseKeepAlive") and response.get("TTL", 0) > 0:
            renewed = line["rpc"] == "Lease/LeaseKeepAlive"
            lease = self._leases.setdefault(response["ID"], Lease(copy, 0, 0))
            lease.copy, lease.ttl, lease.renewed_ns, lease.renewed = copy, response["TTL"], now, renewed
        elif line["rpc"].startswith("KV/") and line.get("outcome") == "ok":
            for kind, key in {*accesses(line["rpc"], line["request"], response)}:
                self._take_access(copy, kind, key, now)

    def _take_access(self, copy: str, kind: Kind, key: bytes, now: int) -> None:
        guard = self.guard_of(key) if kind is Kind.WRITE else None
        if guard is None:
            habit, disturbed = self._habit(copy, kind, family(key)), self._failed_ns[copy]
        else:
            habit = self._habit("", Kind.LOCK, guard.prefix, guard.name)
            disturbed = min(self._handed_over_ns, max(self._failed_ns.values(), default=0))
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
            self._ranges.update([habit] * bool(habit.end))
        if response.get("events") and number in watches:
            habit = watches[number][0]
            habit.open[stream, number], habit.broke = now, ""
            habit.responses += 1
        if response.get("canceled") and number in watches:
            self._failed_ns[copy], reason = now, response.get("cancel_reason", "")
            if response.get("compact_revision"):
                habit, create = watches[number]
                self.loops.compacted(copy, create.get("start_revision", 0), now)
                reason, habit.broke = "compacted", habit.broke * ("compacted" in habit.broke)
            self._end_watch(stream, number, now, f"was cancelled ({reason or 'no reason'})")

    def _end_watch(self, stream: int, number: int, now: int, broke: str) -> None:
        if number in self._watches[stream]:
            habit, _ = self._watches[stream].pop(number)
            if habit.open[stream, number] <= now:
                habit.broke = ""
            self._stop(habit, (stream, number), now, broke and f"Its watch {broke}")

    def _stop(self, habit: Habit, instance: Hashable, now: int, broke: str) -> None:
        habit.stop(instance, now, broke)
        if not broke:
            self._choices[habit.copy, habit.kind, habit.family] += 1

    def _start(self, habit: Habit, instance: Hashable, now: int, counts_ns: int) -> None:
        if not (habit.open or habit.broke) and now - AGAIN < habit.done_ns > 0:
            self._choices[habit.copy, habit.kind, habit.family] -= 1
        if instance not in habit.open:
            habit.begin(now, self._failed_ns[habit.copy])
        habit.open[instance] = counts_ns

    def changed(self, events: Sequence[Any]) -> None:
        """Those of any member's watch of the whole store. Fragments may divide a revision."""
        now, newest = self._now(), self._revision
        for kv in (event.kv for event in events if event.kv.mod_revision >= newest):
            if kv.mod_revision > newest:
                for watch in self._ranges:
                    watch.changes += within(kv.key, watch.key, watch.end)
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
            self._failed_ns[habit.copy] = now
        self._stop(habit, 0, now, "Its lease expired" * expired)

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
        now = self._now()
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

    def wrote_within(self, seconds: float) -> bool:
        since = self._now() - seconds * SECOND
        return any(habit.begun_ns > since for habit in self.of_kind(Kind.WRITE, Kind.LOCK, Kind.LEASE))

    def rate(self, watch: Habit) -> float:
        """Of changes in its range, a second."""
        return watch.changes / max(1.0, (self._now() - watch.first_ns) / SECOND)

    def families_written(self, rpc: str, request: Any, response: Any) -> set[bytes]:
        """By these messages."""
        done = accesses(rpc, plain(request), plain(response)) if rpc.startswith("KV/") else ()
        return {family(key) for kind, key in done if kind is Kind.WRITE}

    def needed_claim(self, rpc: str, request: Any) -> Habit | None:
        """The one that holds the lock of a key which this message may write."""
        for kind, key in accesses(rpc, plain(request)):
            guard = self.guard_of(key) if kind is Kind.WRITE else None
            if claim := guard and self.holders().get(guard.lock_of(key) or b""):
                return claim.habit
        return None

    def holders(self) -> dict[bytes, Claim]:
        """By the name of each declared lock that a copy holds."""
        claims = sorted(self._claims.values(), key=lambda claim: -claim.created)
        return {claim.lock: claim for claim in claims}

    # What is owed.

    def before_fault(self) -> None:
        lives, before = self._lives(), frozenset(self.in_force(*Kind))
        self._debts = {habit: self._debts[habit] for habit in self._unpaid()}
        self._debts |= {habit: _Debt(lives.get(habit.copy, 0), before) for habit in before}
        copies = Counter(key for _, key in {(each.copy, (each.kind, each.family)) for each in before})
        for key, count in copies.items():
            self._fewest[key] = min(count, self._fewest.get(key, count))

    def after_fault(self) -> int:
        """The cluster serves again. Gives the number of habits that are owed."""
        self._served_ns = now = self._now()
        self._habits = {
            key: habit
            for key, habit in self._habits.items()
            if habit.open or habit in self._debts or now - habit.begun_ns < FORGOTTEN
        }
        self._ranges &= {*self._habits.values()}
        self._leases = {
            number: lease
            for number, lease in self._leases.items()
            if now - lease.renewed_ns < lease.ttl * SECOND + FORGOTTEN
        }
        return len(self._debts)

    def forgive(self, gravest: Gravity = Gravity.VIOLATION) -> None:
        for habit in list(self._unpaid()):
            if self._judged(habit).gravity <= gravest:
                del self._debts[habit]

    def unrenewed(self) -> int:
        """The longest TTL of an owed key that is still there, but has not been renewed since the fault."""
        leases = (habit.lease for habit in self._debts if habit.open and habit.copy in self._lives())
        stale = (lease.ttl for lease in leases if lease and lease.renewed_ns < self._served_ns)
        return max((ttl for ttl in stale if ttl <= LONGEST_TTL), default=0)

    def owed(self) -> list[Owed]:
        """One for each copy and family."""
        one_each = {(habit.copy, habit.kind, habit.family): habit for habit in self._unpaid()}
        return [self._judged(habit) for habit in one_each.values()]

    def _unpaid(self) -> Iterator[Habit]:
        now, since, lives = self._now(), self._served_ns, self._lives()
        doing: dict[tuple[Kind, bytes], list[Habit]] = defaultdict(list)
        for habit in self._habits.values():
            if habit.done_since(since, now):
                doing[habit.kind, habit.family].append(habit)
        for habit, debt in self._debts.items():
            if habit.done_since(since, now) or not (habit.copy in lives or (lives and not habit.copy)):
                continue
            alike = doing[habit.kind, habit.family]
            if any(
                other not in debt.before and (other.copy == habit.copy or other.key == habit.key)
                for other in alike
            ):
                continue
            fewest = self._fewest.get((habit.kind, habit.family), len(lives))
            if fewest < len(lives) and len({other.copy for other in alike}) >= fewest:
                continue
            if habit.kind is not Kind.WATCH or not self._needs_no_watch(
                habit, doing[Kind.LEASE, habit.family]
            ):
                yield habit

    def _needs_no_watch(self, habit: Habit, leased: Sequence[Habit]) -> bool:
        """A wider one has replaced it; or it only waited for a lock, and now holds it or has queued anew."""
        if not habit.end and any(other.copy == habit.copy for other in leased):
            return True
        return any(
            other.copy == habit.copy
            and other.done_since(self._served_ns, self._now())
            and within(habit.key, other.key, other.end)
            and (other.end == b"\0" or b"\0" != habit.end <= other.end)
            for other in self._ranges
        )

    def _judged(self, habit: Habit) -> Owed:
        name, kind, broke = habit.copy, habit.kind, habit.broke
        if kind is Kind.LOCK:
            return self._of_a_lock(habit)
        loop = self.loops.of(name, self._served_ns)
        if kind in (Kind.WRITE, Kind.READ):
            brief = f"{name} no longer {kind.value} keys like {habit}"
            story = f"{_rhythm(habit)}, and a call failed after that. It may have had no more to do."
            gravity = Gravity.NOTE if self._failed_ns[name] > habit.done_ns else Gravity.SILENT
            return Owed(gravity, Lapse(Code.REQUESTS_STOPPED.id, brief, f"{story} {loop}", habit.done_ns))
        what = f"watches {habit}" if kind is Kind.WATCH else f"keeps a leased key like {habit}"
        at = habit.broke_ns if broke else habit.done_ns
        if not broke and self._lives().get(name, 0) > self._debts[habit].life:
            broke = "It was killed"
        chosen = "It ended the watch itself" if kind is Kind.WATCH else "The key was deleted or revoked"
        story = f"{broke or chosen} at {seconds(at)}"
        missed = habit.changes - habit.changes_seen if habit.broke else 0
        story += f", and it has missed {counted(missed, 'change')}." if missed else "."
        excuse = "" if broke and loop else self._excuse(habit, broke)
        said = " ".join(filter(None, (story, loop, excuse or FIXES[kind])))
        lapse = Lapse(Code(kind.value).id, f"{name} no longer {what}", said, at)
        return Owed(Gravity.NOTE if excuse else Gravity.VIOLATION, lapse, _ttl(habit))

    def _excuse(self, habit: Habit, broke: str) -> str:
        if not broke:
            return "It may not need it any more."
        if habit.kind is Kind.LEASE and self._is_queued(habit):
            return "It still waits for its turn, and may notice the loss when that comes."
        if not habit.gap_ns and self._choices[habit.copy, habit.kind, habit.family] > (not habit.broke):
            return "It has given up such keys before, so it may not need this one any more."
        reads = self._habits.get((habit.copy, Kind.READ, habit.family, b""))
        if habit.kind is Kind.WATCH and reads and reads.done_ns > habit.broke_ns:
            if reads.in_force(self._now()):
                return "It polls these keys."
            if habit.responses < 2:
                return "It has read the keys since, and may have waited for one change only."
        return ""

    def _is_queued(self, claim: Habit) -> bool:
        """etcd's recipes and services wait for the key before their own, and do not look at their lease."""
        return any(
            line.get("process") == claim.copy and line["rpc"] in ACQUIRE for line in self._pending
        ) or any(
            watch.copy == claim.copy
            and watch.open
            and watch.key in self._keys
            and watch.family == claim.family
            for watch in self.of_kind(Kind.WATCH)
            if not watch.end
        )

    def _of_a_lock(self, habit: Habit) -> Owed:
        guard = next(each for each in self.guards if (each.prefix, each.name) == (habit.key, habit.end))
        claims = [claim.habit for claim in self.holders().values() if guard.claimed_by(claim.habit.key)]
        holders = " and ".join(sorted({each.copy for each in claims})) or "Nobody"
        failed = max(self._failed_ns.values(), default=0) > habit.done_ns
        said = (
            f"{_rhythm(habit)}. {holders} holds {text(guard.name)} now.",
            *(self.loops.of(name, self._served_ns) for name in self._lives()),
            FIXES[Kind.LOCK] if failed else "No call failed after that, so it may have had no more to do.",
        )
        brief = f"no copy writes below {text(guard.prefix)} any more"
        lapse = Lapse(Code.LOCK_NOT_USED.id, brief, " ".join(filter(None, said)), habit.done_ns)
        longest = max(map(_ttl, self.of_kind(Kind.LEASE)), default=0)
        return Owed(Gravity.VIOLATION if failed else Gravity.NOTE, lapse, longest)


def _ttl(habit: Habit) -> int:
    return min(habit.lease.ttl, LONGEST_TTL) if habit.lease else 0


def _rhythm(habit: Habit) -> str:
    return f"That had happened at least every {habit.gap_ns / SECOND:.2g} s, last at {seconds(habit.done_ns)}"


def accesses(rpc: str, request: Line, response: Line | None = None) -> Iterator[tuple[Kind, bytes]]:
    """The keys that a call reads or writes. Without its response, those of both branches."""
    if rpc == "KV/Txn":
        taken = ("success", "failure") if response is None else ("failure",)
        for branch in ("success",) if response and response.get("succeeded") else taken:
            for operation in request.get(branch, ()):
                for name, inner in operation.items():
                    yield from accesses(_OPERATIONS.get(name, ""), inner)
    elif rpc in _OPERATIONS.values():
        yield Kind.READ if rpc == "KV/Range" else Kind.WRITE, data(request.get("key", ""))


_OPERATIONS: Final = {
    "request_range": "KV/Range",
    "request_put": "KV/Put",
    "request_delete_range": "KV/DeleteRange",
    "request_txn": "KV/Txn",
}
