"""Runs the episodes of a run (faults/planning/breakpoint_episode.py), one after the other.

An episode is a short experiment: a stimulus makes a member do something, an action interrupts it, and an
audit looks for damage.

Rules:
1. Clients are idle, unless an episode has `load`. Each episode begins with some of their steps.
2. All random choices of an episode and its clients come from its own seed. So it does much the same without
   the episodes before it, and on another release.
3. Every member counts its visits to sites (places in its code), from the stimulus until the first action or
   until the members serve again.
4. A trap (a breakpoint at a site) that is not reached is a refused fault, and the actions are left out.
5. The first audit that finds damage ends the run.
6. Clients' timeouts grow by the time that a trap may hold their request, or its response would never be
   checked.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Coroutine
from dataclasses import replace
from random import Random
from typing import Any, Final

from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.base import Nemesis
from gauntlet.harness.engine.planning import episode_validation
from gauntlet.harness.faults import FaultContext
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import observed_leader
from gauntlet.harness.faults.injection.injector import Inject
from gauntlet.harness.faults.kinds.process import until_it_serves
from gauntlet.harness.faults.planning import shorten_and_target_fault
from gauntlet.harness.faults.planning.breakpoint_episode import (
    FAIL,
    FOLLOWER,
    LEADER,
    OTHER,
    Episode,
    Fail,
    Trap,
)
from gauntlet.harness.faults.planning.plan_generator import PlannedFault
from gauntlet.harness.records.schema import Played
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors, wait_until
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.workload import has_begun, steps_of, take_step

WARM_UP_SECONDS: Final = 8.0  # at most; etcd adds no member in its first five
MOST_STEPS: Final = 20  # before a stimulus
STEP_SECONDS: Final = 0.25  # for which a step is waited for; then it goes on beside the rest
STIMULUS_SECONDS: Final = 1.5  # the same for a stimulus, and for an action that is a fault
LINGER_SECONDS: Final = 0.12  # after a stimulus: etcd's background work runs ten times a second
HOLDS: Final = (0.0, 0.0, 0.01, 0.01, 0.15, 0.15, 0.15, 0.6, 0.6, 2.5)  # seconds before the first action
ELSEWHERE: Final = 0.3  # the share of actions by steps that go to any member
TRIES: Final = 4  # of a step that finds nothing to do
LINES_A_SECOND: Final = 12  # of the history, that cost as much CPU as a second of an idle cluster
BRIEF_ENDS: Final = 0.8  # the share of runs; a full end costs as much as several episodes


class Episodes(Nemesis):
    """The nemesis that runs episodes: short experiments that interrupt a member and then look for damage.

    The journal gets a record for each episode that begins.
    """

    def __init__(self, live: LiveRun) -> None:
        super().__init__(live)
        self._plan, self._load, self._members = live.run.plan, live.load, live.run.target.members
        self.ends_briefly = Random(f"{self._plan.seed}:brief end").random() < BRIEF_ENDS
        self._faults = episode_validation.faults(self._plan)
        self._election = 0.5 if self._plan.spec.features.virtual_time else 1.0  # seconds
        if (timeout := state_of(live.run.target).election_timeout or 0.0) > 1.0:
            self._election = timeout
        self._ids = (f"f{number}" for number in itertools.count(1))
        self._tasks: list[asyncio.Task[Any]] = []
        self._random = Random(0)

    async def run(self) -> None:
        try:
            await wait_until(self._is_warm, WARM_UP_SECONDS)
            for position, episode in enumerate(self._live.run.nemesis.stimuli, 1):
                await self._play(replace(episode, seed=episode.seed or position))
                if self._live.audit.found_damage:
                    break
            await asyncio.wait(self._tasks, timeout=self._plan.timeout)
        finally:
            await ended(*self._tasks)
            self._load.goes_on = False
            self._load.rest(False)
        raise_errors(self._tasks)
        self.members_have_caught_up = self._live.audit.found_damage and self._live.facts.virtual_time

    @property
    def audits_under_load(self) -> bool:
        """Whether the members' state is examined for damage during the load, after each restart.

        Always False, because each episode (a short experiment that interrupts a member) does that itself.
        """
        return False

    def _is_warm(self) -> bool:
        """Returns whether every client has started, and every RPC that the workloads need has succeeded."""
        return not self._load.evidence.missing and all(map(has_begun, self._load.workloads))

    async def _play(self, episode: Episode) -> None:
        live, self._random = self._live, Random(f"{self._plan.seed}:episode {episode.seed}")
        for number, workload in enumerate(self._load.workloads):
            workload.random.seed(f"{self._plan.seed}:episode {episode.seed}:{number}")
        live.journal.members.episodes.append(played := Played(str(episode), live.clock.ns()))
        await self._take_some_steps()
        roles = await self._roles()
        member, began, lines = roles[episode.target], live.clock.seconds(), live.recorder.counts.total
        played.member = member
        hold = self._random.choice(HOLDS) if episode.trap else 0.0
        async with live.schedule.one_phase(live.clock) as inject:
            try:
                self._load.rest(not episode.load)
                with live.clients.waiting_longer(self._longest_delay(episode, hold)):
                    await self._stimulate_and_act(episode, roles, hold, inject, played)
            finally:
                self._load.rest(True)
                self._release()
        calls = live.recorder.counts.total - lines
        played.cost = round(live.clock.seconds() - began + calls / LINES_A_SECOND, 3)
        await live.audit.look()
        if episode.then and not live.audit.found_damage:
            async with live.schedule.one_phase(live.clock) as inject:
                await self._begin(episode.then, member, inject, live.context)
            await live.audit.look()
        await live.audit.use(member)
        live.run.target.check()
        raise_errors(self._tasks)

    async def _take_some_steps(self) -> None:
        self._load.rest(True, but_beside=True)
        clients = [load for load in self._load.workloads if not isinstance(load, Maintenance)]
        left = int((MOST_STEPS + 1) ** self._random.random())
        while left:
            together = self._random.sample(clients, min(left, len(clients), self._random.choice((1, 1, 4))))
            await asyncio.wait([self._beside(take_step(load)) for load in together], timeout=STEP_SECONDS)
            left -= len(together)

    async def _roles(self) -> dict[str, str]:
        """Returns the member for each role: leader, follower and other.

        In a cluster of fewer than three, one member has several roles.
        """
        names = self._random.sample(list(self._members), len(self._members))
        leader = await observed_leader(self._live.context, None if self._live.run.target.whole else 0.0)
        names.sort(key=lambda name: name != leader)
        return {LEADER: names[0], FOLLOWER: names[:2][-1], OTHER: names[:3][-1]}

    async def _stimulate_and_act(
        self, episode: Episode, roles: dict[str, str], hold: float, inject: Inject, played: Played
    ) -> None:
        member, context = played.member, self._live.context
        traps = {name: there.trap for name, there in self._members.items() if there.trap}
        for name, trap in traps.items():
            trap.arm(episode.trap if name == member else "", episode.visit)
        started = [self._begin(episode.stimulus, roles[episode.at], inject, context)]
        settled = self._beside(self._until_settled(episode.stimulus, started[0], member))
        if episode.trap and member in traps:
            await _until_set(traps[member].sprung, settled)
        else:
            await asyncio.wait([settled], timeout=0.6 * self._random.random() ** 3 if episode.do else None)
        played.sprung = member in traps and traps[member].sprung.is_set()
        played.complete = settled.done() and not played.sprung
        for role in (LEADER, FOLLOWER, OTHER)[: min(len(traps), 3 if episode.at != LEADER else 2)]:
            played.visits[role] = dict(traps[roles[role]].visits) if roles[role] in traps else {}
        if episode.trap:
            params = {"members": [member], "site": episode.trap, "visit": episode.visit}
            started.append(inject(PlannedFault(next(self._ids), Trap, 0.0, 0.0, params), context))
        if played.sprung:
            await _until_set(traps[member].released, seconds=hold)
        if played.sprung or not episode.trap:
            for name in episode.do:
                started.append(self._act(name, episode, played, inject))
                await asyncio.wait(started[-1:], timeout=self._patience(name))
            played.acted = bool(episode.do)
        self._release()
        await asyncio.wait(started, timeout=STIMULUS_SECONDS)
        for fault in (task for task in started if task not in self._tasks):
            await fault
        await ended(settled)
        played.taken = not started[0].done() or started[0].result() is not False

    def _longest_delay(self, episode: Episode, hold: float) -> float:
        """Returns the most seconds by which a fault experiment (episode) can delay a response.

        The delay is the `hold` seconds for which its breakpoint stops a goroutine, plus the time of the
        actions that run meanwhile. Without a breakpoint it is 0.
        """
        if not episode.trap:
            return 0.0
        seconds = hold
        for name in episode.do:
            kind = self._faults.get(name)
            if kind and declaration_of(kind).kills:
                break
            seconds += self._patience(name)
            if kind and kind.only_holds:  # as a pause, which outlasts the trap
                seconds += self._election * max(shorten_and_target_fault.ELECTIONS)
        return seconds

    def _patience(self, action: str) -> float:
        """Returns the seconds to wait for an episode's action before starting the next one.

        The wait is short for a workload step, and for a fault that only suspends the member and so may
        overlap.
        """
        kind = self._faults.get(action)
        return STIMULUS_SECONDS if kind and not kind.only_holds else STEP_SECONDS

    def _act(self, name: str, episode: Episode, played: Played, inject: Inject) -> asyncio.Task[Any]:
        member, context, kind = played.member, self._live.context, self._faults.get(name)
        if name == FAIL:
            params = Fail.params_at(episode.trap, member, self._random)
            return inject(PlannedFault(next(self._ids), Fail, 0.0, 0.0, params), context)
        if kind is None and self._random.random() < ELSEWHERE:
            member = self._random.choice(list(self._members))
        if played.sprung and kind and declaration_of(kind).takes_held_members:  # the stimulus may hold it
            context = replace(context, down=context.down - {member})
        return self._begin(name, member, inject, context, at_once=episode.stimulus in self._faults)

    def _begin(
        self, name: str, member: str, inject: Inject, context: FaultContext, at_once: bool = False
    ) -> asyncio.Task[Any]:
        """Starts the named workload step or fault on the member, and returns its task.

        With `at_once`, a member that the fault crashes restarts immediately, before another fault needs it.
        """
        if (kind := self._faults.get(name)) is None:
            return self._beside(self._take(name, member))
        others = [other for other in self._members if other != member]
        members = [member, *self._random.sample(others, len(others))]
        planned = shorten_and_target_fault.aimed(kind, next(self._ids), members, self._random, self._election)
        crashes = kind.takes_down and not kind.only_holds
        return inject(replace(planned, end=0.0) if at_once and crashes else planned, context)

    async def _take(self, name: str, member: str) -> bool:
        """Runs the named workload step, preferably on a client of this member.

        Returns False if no client found anything to do in that step.
        """
        clients = [load for load in self._load.workloads if name in steps_of(type(load))]
        clients.sort(key=lambda load: load.etcd.member != member)
        for load in (load for load in clients for _ in range(TRIES)):
            if await take_step(load, steps_of(type(load))[name]):
                return True
        return False

    async def _until_settled(self, name: str, stimulus: asyncio.Task[Any], member: str) -> None:
        kind = self._faults.get(name)
        await asyncio.wait([stimulus], timeout=None if kind else STIMULUS_SECONDS)
        if kind and kind.takes_down:
            await until_it_serves(self._members[member], deadlines_of(self._live.run.target).restart)
        await asyncio.sleep(LINGER_SECONDS)

    def _beside(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        self._tasks.append(task := asyncio.create_task(work, name="episode"))
        return task

    def _release(self) -> None:
        for member in self._members.values():
            if member.trap:
                member.trap.release()


async def _until_set(event: asyncio.Event, *tasks: asyncio.Task[Any], seconds: float | None = None) -> None:
    """Waits until the event is set, one of the tasks is done, or `seconds` have passed."""
    waiting = asyncio.create_task(event.wait())
    try:
        await asyncio.wait([waiting, *tasks], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await ended(waiting)
