"""Decides which habits (watches, leased keys and regular requests) a service must resume after a fault, and
how serious it is if one is not resumed.

Rules:
1. A habit that is active when a fault begins must be resumed after the fault.
2. A successor also counts: a key of the same family that is new to that copy of the service, or the same key
   at another copy. If only some copies ever had such a habit at one time, as with a leader, the same number
   of any copies is enough.
3. A habit that is not resumed is a violation if the store or the connection ended it, and the copy has shown
   no sign of stopping such habits on purpose. Otherwise it is a note. Reads and writes without a lock only
   get a note, and only if they stopped at an error.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import seconds
from gauntlet.harness.application.learned_activities import LONGEST_TTL, SECOND, Habit, Habits, Kind, family
from gauntlet.harness.errors import counted
from gauntlet.harness.records.schema import Lapse


class Gravity(IntEnum):
    SILENT, NOTE, VIOLATION = range(3)


FIXES: Final = {
    Kind.WATCH: "Usual fix: watch in a loop. After a compaction, list the keys again and watch from there.",
    Kind.LEASE: "Usual fix: when keep-alives end or the lease is not found, grant a new one and write again.",
    Kind.LOCK: "Usual fix: after an error, try again or give the lock up. After losing it, use a new lease.",
}


class _Debt(NamedTuple):
    """The state before a fault, kept for an activity that the service under test must resume afterwards.

    `life` is how often its process had been restarted, and `before` has all activities that were ongoing.
    """

    life: int
    before: Collection[Habit]


class Owed(NamedTuple):
    """An activity, such as a watch, that the service under test has not resumed after a fault, and how
    serious that is. `extra_seconds` extends the deadline, because a lease may have to expire first.
    """

    gravity: Gravity
    lapse: Lapse
    extra_seconds: int = 0


class Debts:
    def __init__(self, habits: Habits) -> None:
        self._habits, self.loops = habits, habits.loops
        self._fewest: dict[tuple[Kind, bytes], int] = {}  # copies with a habit of that family at one time
        self._debts: dict[Habit, _Debt] = {}
        self._served_ns = 0

    def before_fault(self) -> None:
        lives, before = self._habits.lives(), frozenset(self._habits.in_force(*Kind))
        self._debts = {habit: self._debts[habit] for habit in self._unpaid()}
        self._debts |= {habit: _Debt(lives.get(habit.copy, 0), before) for habit in before}
        copies = Counter(key for _, key in {(each.copy, (each.kind, each.family)) for each in before})
        for key, count in copies.items():
            self._fewest[key] = min(count, self._fewest.get(key, count))

    def after_fault(self) -> int:
        """Records that the cluster serves again after a fault. Returns how many activities, such as watches,
        the service under test must resume.
        """
        self._served_ns = self._habits.now()
        self._habits.forget(self._debts)
        return len(self._debts)

    def forgive(self, gravest: Gravity = Gravity.VIOLATION) -> None:
        for habit in list(self._unpaid()):
            if self._judged(habit).gravity <= gravest:
                del self._debts[habit]

    def last_break(self, copy: str) -> Habit | None:
        """Returns the most recently interrupted watch or leased key among those that this process of the
        service must resume, or None if none was interrupted.
        """
        broken = (habit for habit in self._debts if habit.copy == copy and habit.broke)
        return max(broken, key=lambda habit: habit.broke_ns, default=None)

    def unrenewed(self) -> int:
        """Returns the longest TTL, in seconds, among the service's leased keys that survived the fault but
        have not been renewed since, or 0 if there are none.
        """
        leases = (habit.lease for habit in self._debts if habit.open and habit.copy in self._habits.lives())
        stale = (lease.ttl for lease in leases if lease and lease.renewed_ns < self._served_ns)
        return max((ttl for ttl in stale if ttl <= LONGEST_TTL), default=0)

    def owed(self) -> list[Owed]:
        """Returns the activities that the service has not resumed since the fault, at most one for each
        process, kind of activity and family of keys.
        """
        one_each = {(habit.copy, habit.kind, habit.family): habit for habit in self._unpaid()}
        return [self._judged(habit) for habit in one_each.values()]

    def _unpaid(self) -> Iterator[Habit]:
        now, since, lives = self._habits.now(), self._served_ns, self._habits.lives()
        doing: dict[tuple[Kind, bytes], list[Habit]] = defaultdict(list)
        for habit in self._habits.of_kind(*Kind):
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
            if habit.copy and fewest < len(lives) and len({other.copy for other in alike}) >= fewest:
                continue
            leased = doing[Kind.LEASE, habit.family]
            if habit.kind is not Kind.WATCH or not self._needs_no_watch(habit, leased):
                yield habit

    def _needs_no_watch(self, habit: Habit, leased: Sequence[Habit]) -> bool:
        """Returns whether the service need not resume this watch: either a wider watch has replaced it, or it
        only served to wait for a lock, which the process now holds or has queued for again.
        """
        if not habit.end and any(other.copy == habit.copy for other in leased):
            return True
        return any(
            other.copy == habit.copy
            and other.done_since(self._served_ns, self._habits.now())
            and habit.is_within(other.key, other.end)
            for other in self._habits.of_kind(Kind.WATCH)
        )

    def _judged(self, habit: Habit) -> Owed:
        name, kind, broke = habit.copy, habit.kind, habit.broke
        if kind is Kind.LOCK:
            return self._of_a_lock(habit)
        loop = self._habits.loops.of(name, self._served_ns)
        if kind in (Kind.WRITE, Kind.READ):
            brief = f"{name} no longer {kind.value} keys like {habit}"
            story = f"{_rhythm(habit)}, and a call failed after that. It may have had no more to do."
            gravity = Gravity.NOTE if self._habits.failed_ns[name] > habit.done_ns else Gravity.SILENT
            return Owed(gravity, Lapse(Code.REQUESTS_STOPPED.id, brief, f"{story} {loop}", habit.done_ns))
        what = f"watches {habit}" if kind is Kind.WATCH else f"keeps a leased key like {habit}"
        at = habit.broke_ns if broke else habit.done_ns
        if not broke and self._habits.lives().get(name, 0) > self._debts[habit].life:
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
        if habit.kind is Kind.LEASE and self._habits.is_queued(habit):
            return "It still waits for its turn, and may notice the loss when that comes."
        killed = not habit.broke  # which closed this one, and was taken for a choice
        if not habit.gap_ns and self._habits.choices[habit.copy, habit.kind, habit.family] > killed:
            return "It has given up such keys before, so it may not need this one any more."
        if habit.reads > 2:
            return "It polls these keys."
        if habit.reads and habit.responses < 2:
            return "It has read the keys since, and may have waited for one change only."
        for other in self._habits.of_kind(habit.kind):
            newer = other.begun_ns > habit.begun_ns and other not in self._debts[habit].before
            if newer and other.copy == habit.copy and _place(other) == _place(habit):
                return f"It has gone on to {other}."
        return ""

    def _of_a_lock(self, habit: Habit) -> Owed:
        holder = self._habits.holders()[habit.end].habit if habit.end in self._habits.holders() else None
        reads = (read for read in self._habits.of_kind(Kind.READ) if holder and read.copy == holder.copy)
        excuse = ""
        if max(self._habits.failed_ns.values(), default=0) <= habit.done_ns:
            excuse = "No call failed after that"
        elif holder and holder.begun_ns > habit.done_ns:
            excuse = "It has taken the lock since"
        elif any(read.key.startswith(family(habit.key)) and read.done_ns > self._served_ns for read in reads):
            excuse = "It still reads these keys"
        said = (
            f"{_rhythm(habit)}. {holder.copy if holder else 'Nobody'} holds {text(habit.end)} now.",
            *(self._habits.loops.of(name, self._served_ns) for name in self._habits.lives()),
            f"{excuse}, so it may have no more to do." if excuse else FIXES[Kind.LOCK],
        )
        brief = f"no copy writes below {text(habit.key)} any more"
        lapse = Lapse(Code.LOCK_NOT_USED.id, brief, " ".join(filter(None, said)), habit.done_ns)
        longest = max(map(_ttl, self._habits.of_kind(Kind.LEASE)), default=0)
        return Owed(Gravity.NOTE if excuse else Gravity.VIOLATION, lapse, longest)


def _place(habit: Habit) -> tuple[list[bytes], int]:
    """Returns the top-level directory and the depth of the key that a habit (such as a service's watch) uses.

    A newer habit with the same result may mean that the service under test has moved on to another key.
    """
    return habit.key.lstrip(b"/").split(b"/")[:1], habit.key.count(b"/")


def _ttl(habit: Habit) -> int:
    return min(habit.lease.ttl, LONGEST_TTL) if habit.lease else 0


def _rhythm(habit: Habit) -> str:
    return f"That had happened at least every {habit.gap_ns / SECOND:.2g} s, last at {seconds(habit.done_ns)}"
