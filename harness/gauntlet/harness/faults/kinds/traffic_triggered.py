"""Faults that are triggered by a particular moment in the traffic of the service under test.

Rules:
1. Each fault picks the copy (process) of the service and the keys that its kind has hit least often.
2. If the trigger does not occur, the fault is refused. If no such traffic has been seen at all, it is refused
   at once.
3. The trigger decides how long the fault lasts, so the whole fault runs in `start`. It has a phase of its
   own.
4. The relay only delays, drops or cuts. It never makes up or changes a message.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin_client import Administrator
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import APPLICATION, Causes, Fault, Refused, came_into_force, noting_failure
from gauntlet.harness.faults.key_writes import write
from gauntlet.harness.faults.kinds.admin import KEY
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.targets.base import PEER_NETWORK
from gauntlet.harness.targets.capabilities import Capabilities
from gauntlet.harness.targets.links import peer_links_of

if TYPE_CHECKING:
    from gauntlet.harness.application.connection_faults import Gate
    from gauntlet.harness.application.learned_activities import Habit
    from gauntlet.harness.application.process import Copy
    from gauntlet.harness.application.traffic_trigger_state import Moments

NEVER_AROSE: Final = "its moment never arose"  # begins a refusal
SOON: Final = 1.5  # seconds for a moment that can be done without
PATIENCE: Final = 6.0  # seconds for one that cannot
BATCH: Final = 1000  # revisions that etcd sends to a watcher at a time
_LOOK_AGAIN: Final = 0.01


@declares(triggered=True)
class Triggered(Fault):
    kind = "client"
    needs = APPLICATION
    causes: ClassVar[Causes] = (Effect.CLIENTS,)
    seconds = (0.1, 0.1)
    overhead = 2.0
    alone = True
    in_groups = False
    turns: ClassVar[int] = 1  # in a round
    did: ClassVar[str]
    _hit = ""
    _felt = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"away_seconds": round(random.uniform(0.4, 1.0), 2)}

    @property
    def moments(self) -> Moments:
        assert self.context.moments is not None
        return self.context.moments

    @property
    def gate(self) -> Gate:
        return self.moments.gates[self._hit]

    @property
    def copies(self) -> dict[str, Copy]:
        return {copy.name: copy for copy in self.context.copies if copy.running}

    def least_tried(self, habits: Iterable[Habit], otherwise: str) -> list[Habit]:
        """Picks the habit (recurring request of the service) that this kind of fault has hit least often.

        Returns all given habits of the same running copy of the service, and counts them as tried. If there
        are none, raises Refused with the reason `otherwise`.
        """
        habits, tried = [habit for habit in habits if habit.copy in self.copies], self.moments.tried
        if not habits:
            raise Refused(f"{NEVER_AROSE}: {otherwise}")
        self.moments.random.shuffle(habits)
        habits.sort(key=lambda habit: (tried[self.name(), habit.family], tried[self.name(), habit.copy]))
        own = [habit for habit in habits if habit.copy == habits[0].copy]
        tried.update((self.name(), what) for what in {own[0].copy, *(habit.family for habit in own)})
        return own

    def begin(self, copy: str) -> None:
        """Marks the fault as active on this copy of the service, once its trigger has occurred."""
        came_into_force(self)
        self.moments.debts.before_fault()
        self._hit, self.links = copy, [f"{copy}>{member}" for member in self.target.members]
        self.spans = dict.fromkeys(self.target.members, (asyncio.get_running_loop().time(), None))

    async def until(self, condition: Callable[[], object], seconds: float) -> bool:
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        while not condition() and now() < deadline and not self.moments.over.is_set():  # noqa: ASYNC110
            await asyncio.sleep(_LOOK_AGAIN)
        return bool(condition())

    async def stay_away(self) -> None:
        await self.until(lambda: False, self.params["away_seconds"] * self.moments.scale)

    async def advance(self, member: str = "") -> int:
        """Writes a key to create a new revision, and returns that revision. Raises RpcError on failure."""
        return await write(self.context, Administrator(self.context).client(member), KEY, self.id)

    async def took_effect(self) -> bool:
        return self._felt

    async def heal(self) -> None:
        for gate in self.moments.gates.values():
            gate.restore()

    def words(self) -> str:
        return f"{self._hit or 'a copy'} {self.did}"


class DropResponse(Triggered):
    """A write of the service is applied, and the writer's connections break before the response."""

    turns = 3
    did = "lost the response to a write"

    async def start(self) -> None:
        habits, tried, now = self.moments.habits, self.moments.tried, asyncio.get_running_loop().time
        began, seen = now(), set[Hashable]()

        def applied(copy: str, rpc: str, request: Any, response: Any) -> bool:
            """Returns whether to withhold this response from `copy`, a process of the service under test.

            If so, it begins the fault. Only a write's response qualifies, and for the first `SOON` seconds
            only a kind of write whose response this fault has not dropped before.
            """
            keys = habits.families_written(rpc, request, response)
            if self._hit or not (keys or rpc in _OTHER_WRITES):
                return False
            seen.add(moment := (self.name(), rpc, *sorted(keys)))
            if tried[moment] > (min(tried[each] for each in seen) if now() - began > SOON else 0):
                return False
            tried[moment] += 1
            self.begin(copy)
            self._felt, self.proof = True, [f"the response to {rpc} was withheld"]
            return True

        for name in self.copies:
            self.moments.gates[name].withholds = partial(applied, name)
        patience = PATIENCE if habits.wrote_within(PATIENCE) else 0.0
        if not await self.until(lambda: self._hit, patience):
            raise Refused(f"{NEVER_AROSE}: no copy wrote")


_OTHER_WRITES: Final = {"Lease/LeaseGrant", "Lease/LeaseRevoke", "Lock/Lock", "Lock/Unlock"} | {
    f"Election/{name}" for name in ("Campaign", "Proclaim", "Resign")
}


class OfAWatcher(Triggered):
    async def send_away(self, watches: Sequence[Habit]) -> None:
        """Cuts off the copy of the service that owns these watches.

        If an event arrives in time, the cut comes just before it, so that the copy is certain to have a
        backlog.
        """
        gate = self.moments.gates[watches[0].copy]

        def leave() -> bool:
            self.begin(watches[0].copy)
            gate.withholds = None
            gate.open.clear()
            return True

        gate.withholds = lambda rpc, _request, response: _has_events(rpc, response) and leave()
        if not await self.until(lambda: self._hit, PATIENCE if any(w.responses for w in watches) else SOON):
            leave()
            gate.cut()

    def watches(self) -> list[Habit]:
        return self.least_tried(self.moments.habits.watches(), "no copy had a watch")


def _has_events(rpc: str, response: Any) -> bool:
    return rpc == "Watch/Watch" and len(response.events) > 0


class CutAfterCreated(OfAWatcher):
    """A watcher is cut off, resumes, and is cut off again between `created` and the events that it missed."""

    turns = 2
    did = "cut off after its watch was created"

    async def start(self) -> None:
        await self.send_away(self.watches())
        await self.stay_away()
        created: list[int] = []

        def before_events(rpc: str, _request: Any, response: Any) -> bool:
            if rpc == "Watch/Watch" and response.created:
                created.append(response.header.revision)
            self._felt = _has_events(rpc, response)
            return self._felt

        self.gate.withholds = lambda *call: not self._felt and before_events(*call)
        self.gate.open.set()
        if await self.until(lambda: created, PATIENCE) and not await self.until(lambda: self._felt, SOON):
            self.gate.cut()
        self._felt = bool(created)
        self.proof = [f"cut after `created` at revision {created[-1]}" if created else "it did not resume"]


class CutInBacklog(OfAWatcher):
    """A watcher stays away until its backlog needs several responses, and is cut off after the first."""

    did = "cut off within its backlog"

    async def start(self) -> None:
        habits, longest = self.moments.habits, 2 * PATIENCE * self.moments.scale
        busy = [watch for watch in habits.watches() if habits.rate(watch) * longest > 1.2 * BATCH]
        watches = self.least_tried(busy, f"no watched keys change {BATCH:,} times in {longest:g} s")
        await self.send_away(watches)
        enough = {watch: watch.changes + 1.1 * BATCH for watch in watches}
        await self.until(lambda: any(watch.changes > enough[watch] for watch in watches), longest)
        unfinished: set[int] = set()

        def second(rpc: str, _request: Any, response: Any) -> bool:
            if self._felt or not _has_events(rpc, response):
                return False
            self._felt = response.watch_id in unfinished
            if response.fragment or len({event.kv.mod_revision for event in response.events}) >= BATCH:
                unfinished.add(response.watch_id)
            return self._felt

        self.gate.withholds = second
        self.gate.open.set()
        await self.until(lambda: self._felt, PATIENCE)
        self.proof = ["the second response was withheld" if self._felt else "no backlog needed two responses"]


class CompactWhileAway(OfAWatcher):
    """A watcher is cut off, and the revisions that it misses are compacted."""

    causes = (Effect.CLIENTS, Effect.LAG)
    turns = 2
    did = "cut off during a compaction"

    async def start(self) -> None:
        if not self.target.whole:
            raise Refused("this store offers only a part of etcd's API")
        await self.send_away(self.watches())
        await self.stay_away()
        try:
            await self.advance()
            revision = await self.advance()
            await Administrator(self.context).client().compact(revision, physical=True)
            self._felt, self.proof = True, [f"compacted at revision {revision}"]
        except RpcError as error:
            self.proof = [str(error)]


async def watches_with_events(fault: Triggered) -> list[Habit]:
    """Returns the open watches of one copy of the service that have received events.

    The first triggered fault of a run waits for such an event.
    """

    def found() -> list[Habit]:
        return [watch for watch in fault.moments.habits.watches() if watch.open and watch.responses]

    if not fault.moments.tried and fault.moments.habits.watches():
        await fault.until(found, PATIENCE)
    return fault.least_tried(found(), "no copy had a watch with events")


class HoldWatch(CompactWhileAway):
    """A compaction or a restart makes a copy of the service list and watch again. If the new watch has no
    start revision, it is delayed until its keys have changed.
    """

    did = "made to start over, with its new watches held back"
    _watches: list[Habit]
    _killed: Copy | None = None

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"away_seconds": 0.1, "restart": False}

    def watches(self) -> list[Habit]:
        return self._watches

    async def start(self) -> None:
        self._watches = await watches_with_events(self)
        if self.params["restart"]:
            self.begin(self._watches[0].copy)
            self._killed = self.copies[self._hit]
            await self._killed.kill()
            self.gate.open.clear()
            await self._start_again()
            self._felt, self.proof = True, ["it was killed and started again"]
        else:
            await super().start()
        await self._hold_new_watches()

    async def _hold_new_watches(self) -> None:
        habits, gate = self.moments.habits, self.gate
        ranges = {(watch.key, watch.end) for watch in self._watches}
        began_ns, was_held = habits.now(), False
        # The gate holds the copy's writes too, so the change may never come if the copy is the writer.
        longest = SOON if any(map(habits.writes_what_it_watches, self._watches)) else PATIENCE

        def hold(rpc: str, request: Any) -> None:
            if rpc != "Watch/Watch" or not request.HasField("create_request"):
                return
            create = request.create_request
            if (keys := (create.key, create.range_end)) in ranges and create.start_revision <= 0:
                ranges.remove(keys)
                habits.awaited.add(keys)
                gate.open.clear()

        def watches_again() -> bool:
            return all(
                any(began_ns < since <= habits.now() for since in watch.open.values())
                for watch in self._watches
            )

        gate.notices = hold
        while (left := 2 * PATIENCE - (habits.now() - began_ns) / 1e9) > 0:
            gate.open.set()
            await self.until(lambda: not gate.open.is_set() or watches_again(), min(left, PATIENCE))
            if gate.open.is_set():
                break
            changed = await self.until(lambda: not habits.awaited, longest)
            self.proof.append(
                f"a watch was held back, and its keys {'changed' if changed else 'did not change'}"
            )
            habits.awaited.clear()
            await asyncio.sleep(0.2)  # for the member that gets the watch to apply the change too
            was_held = True
        gate.restore()
        if was_held:  # the run may end now, and a copy that watches first needs time for its list
            await self.until(lambda: False, SOON)

    async def _start_again(self) -> None:
        if self._killed and not (self._killed.running or self._killed.exited):
            await self._killed.start()

    async def heal(self) -> None:
        await super().heal()
        await self._start_again()


class LaggingMember(Triggered):
    """A copy of the service loses its connections, and its new ones go to a member that is cut off and
    behind.
    """

    causes: ClassVar[Causes] = (Effect.CLIENTS, Effect.PARTITION)
    least_members = 3
    did = "sent to a member that lags"

    @classmethod
    def refusal(cls, capabilities: Iterable[str], members: Sequence[str]) -> str | None:
        able = Capabilities.of(capabilities)
        missing = able.missing_for(PEER_NETWORK)
        unable = f"{cls.name()} needs {missing}" if missing else None
        return super().refusal(able, members) or unable

    async def start(self) -> None:
        habits, leader = self.moments.habits, await self._leader()
        used = [*habits.watches(), *habits.reads()]
        self.begin(self.least_tried(used, "no copy read or watched")[0].copy)
        behind = self.moments.random.choice([name for name in self.target.members if name != leader])
        links = peer_links_of(self.target.links, [behind])
        self.links = sorted(f"{link.dialer}>{link.target}" for link in links)
        use = await LinkUse.before_a_fault(self.target, self.id, links)
        await self.target.links.block(self.id, links)
        with noting_failure(self, "a write at the leader"):
            await self.advance(leader)
        for member in (leader, behind):
            self.gate.member = member
            self.gate.cut()
            self._felt = await self.until(lambda: self.gate.connections, 2 * SOON)
            await self.stay_away()
        self.proof = [f"it {'connected' if self._felt else 'did not connect'} to {behind}"]
        if use.is_counted and not await use.is_shown():
            self._felt, self.proof = False, [use.proof]

    async def heal(self) -> None:
        await self.target.links.release(self.id)
        if self._hit and self.gate.member:
            self.gate.cut()
        await super().heal()


class OfALease(Triggered):
    _paused: Copy | None = None

    def short(self, habits: Iterable[Habit]) -> list[Habit]:
        """Returns the habits (here, leased keys) whose lease is short enough to wait for its expiry.

        Raises Refused if all the leases are too long.
        """
        ttls = {habit: habit.lease.ttl for habit in habits if habit.lease and habit.open}
        if ttls and min(ttls.values()) > self.moments.longest_ttl:
            raise Refused(f"a lease of {min(ttls.values())} s is too long to wait for: raise --duration")
        return [habit for habit, ttl in ttls.items() if ttl <= self.moments.longest_ttl]

    async def until_held(self) -> None:
        """Waits briefly for a copy of the service to hold a lock that was declared with `--lock`.

        Raises Refused if no copy does, or if the lock's lease is too long to wait for its expiry.
        """
        habits = self.moments.habits
        if not habits.guards:
            raise Refused(f"{NEVER_AROSE}: no --lock is declared")
        await self.until(habits.holders, SOON)
        if not self.short(claim.habit for claim in habits.holders().values()):
            raise Refused(f"{NEVER_AROSE}: no copy held the lock")

    def freeze(self, copy: str) -> None:
        self.begin(copy)
        self._paused = self.copies[copy]
        self._paused.pause()

    async def expire(self, keys: Sequence[Habit]) -> None:
        """Waits until the keys have expired, then gives another copy of the service a moment to take over."""
        ttl = max((habit.lease.ttl for habit in keys if habit.lease), default=0)
        self._felt = await self.until(lambda: not any(habit.open for habit in keys), ttl + PATIENCE)
        self.proof = [f"{keys[0]} {'expired' if self._felt else 'was still there'}"]
        await self.stay_away()

    async def heal(self) -> None:
        await super().heal()
        if self._paused:
            self._paused.resume()


class PauseHolder(OfALease):
    """A copy of the service that has just got a declared lock is frozen until its lease has expired."""

    did = "paused with the lock until its lease expired"

    async def start(self) -> None:
        holders = self.moments.habits.holders
        await self.until_held()
        before = {*holders().values()}
        await self.until(lambda: {*holders().values()} - before, SOON)
        await asyncio.sleep(0.05)  # for it to learn of that
        claims = {*holders().values()} - before or holders().values()
        keys = self.least_tried(self.short(claim.habit for claim in claims), "no copy held the lock for long")
        self.freeze(keys[0].copy)
        await self.expire(keys)


@declares(exists_for=("application", "fenced"))
class LateWrite(OfALease):
    """The holder of a declared lock is frozen as it writes, and the write arrives after its lease expired."""

    did = "paused in a write until its lease expired"

    async def start(self) -> None:
        habits, keys = self.moments.habits, list["Habit"]()
        await self.until_held()

        def notice(copy: str, rpc: str, request: Any) -> None:
            claim = None if keys else habits.needed_claim(rpc, request)
            if claim and claim.copy == copy and copy in self.copies:
                keys.append(claim)
                self.freeze(copy)
                self.gate.open.clear()

        for name in self.copies:
            self.moments.gates[name].notices = partial(notice, name)
        if not await self.until(lambda: keys, PATIENCE):
            raise Refused(f"{NEVER_AROSE}: the holder of the lock did not write")
        await self.expire(keys)
        self.gate.open.set()
        await asyncio.sleep(0.2)  # or the copy could cancel it first


class ExpireLease(OfALease):
    """A copy of the service is cut off until the keys whose leases it renews have expired."""

    did = "cut off until its lease expired"

    async def start(self) -> None:
        keys = self.least_tried(
            self.short(self.moments.habits.leased_keys()), "no copy renewed a key's lease"
        )
        self.begin(keys[0].copy)
        self.gate.open.clear()
        self.gate.cut()
        await self.expire(keys)


TRIGGERED: Final = (
    *(DropResponse, CutAfterCreated, CutInBacklog, LaggingMember),
    *(LateWrite, PauseHolder, ExpireLease, CompactWhileAway, HoldWatch),
)
