"""The audit of a cluster's replicated state: after each episode, after restarts, and at the end of a run.

Rules:
1. Every member gets the same requests (`member_state_queries`). The checks judge the responses, errors
   included.
2. It reads before it writes, because a write could hide what a member has lost.
3. On a healed, quiet cluster each step is a liveness trial, so one that keeps failing is a finding. Under
   load the next fault may be the reason, and nothing follows from a failure.
4. Beyond that it notices only that members plainly disagree, so that the run can end with the episode that
   did the damage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.engine.audit.member_state_queries import Steps
from gauntlet.harness.engine.liveness.service_probes import Service, Services
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors
from gauntlet.workloads.client import OLD_TOKEN, Avoided

ATTEMPTS: Final = 3  # under load: the connection to a restarted member takes a moment
CALLS_IN_A_TIMEOUT: Final = 10  # under load
_PAUSE: Final = 0.2


class Audit:
    """Reads and uses the replicated state at every member, so that the checks can see any damage.

    The run's journal records the liveness trials that have failed, and all those of the last audit.
    """

    def __init__(self, steps: Steps, trials: Trials) -> None:
        self._run, self._steps, self._trials = trials.run, steps, trials
        self._recorded = trials.journal.members.trials
        self._services: Services | None = None
        self._connections = 0
        self._beside_the_load: asyncio.Task[None] | None = None
        self._is_due = False  # beside the load
        self._restarted: set[str] = set()  # since the last audit beside the load began

    @property
    def found_damage(self) -> bool:
        return self._steps.are_out_of_step or self._has_failed

    @property
    def _has_failed(self) -> bool:
        return any(trial.has_failed for trial in self._recorded)

    async def look(self) -> None:
        """Reads every member's replicated state into the history, so that the checks can see any damage.

        It writes nothing, and expects a cluster without faults or load.
        """
        services = self._connected()
        await self._take(services, self._steps.reads(services))

    async def use(self, member: str, repeats: bool = True) -> None:
        """Exercises every member to expose damaged data: compares their hashes, then writes, watches and
        scans.

        Call it after the read-only pass (`look`), because a write could hide a loss. `member` is the one that
        was under test. Its past events are watched again. With `repeats`, every RPC whose last call has
        failed is tried again.
        """
        services = self._connected()
        await self._take(services, await self._steps.compare(services))
        await self._take(services, self._steps.uses(services, replayed=[member]))
        await self._take(services, self._steps.scans(services))
        if repeats:
            await self._take(services, self._steps.repeats(services))
        await self._take(services, await self._steps.compare(services))

    def after_phase(self, faults: Collection[Mapping[str, Any]]) -> None:
        """Starts probing every member's data for damage if the `faults` that have just ended restarted a
        member or sent it a snapshot. This audit runs in the background while the load continues.
        """
        restarts = [cause for fault in faults for cause in causes_of(fault) if cause.effect is Effect.RESTART]
        restarted = {name for name in self._run.target.members if any(cause.hits(name) for cause in restarts)}
        if not (restarted or any(fault["kind"] == "recovery" for fault in faults)):
            return
        self._restarted |= restarted
        self._is_due = True
        if self._beside_the_load is None or self._beside_the_load.done():
            raise_errors(filter(None, [self._beside_the_load]))
            self._beside_the_load = asyncio.create_task(self._audit_while_due(), name="audit")

    async def stop(self) -> None:
        """Cancels the background audit under load, if there is one, and raises any exception that it had."""
        if self._beside_the_load is not None:
            await ended(self._beside_the_load)
            raise_errors([self._beside_the_load])

    async def glance(self, member: str) -> None:
        """Reads one member's replicated state into the history, without retries, so that checks can see
        damage.

        It is called before a scripted test (scenario), and before the healing of a fault restarts the member.
        """
        await self.stop()  # a client makes one call at a time
        await self._try(self._steps.reads(self._connected()), [member], attempts=1)

    async def finish(self) -> None:
        """Reads and exercises every member's data at the end of a run, on new connections, to expose
        damage.
        """
        self._services = None  # a fault may have broken the connections without a word
        services = self._connected()
        for steps in (self._steps.reads, self._steps.uses, self._steps.scans, self._steps.repeats):
            await self._take(services, steps(services), is_last=True)

    async def end_leases(self) -> None:
        """Revokes leases that the load has left, and reads the remaining keys at every member.

        Only that shows which keys a follower has attached to a lease, because the leader answers all lease
        queries.
        """
        services = self._connected()
        if revocations := list(self._steps.revocations(services)):
            await self._try(revocations, list(services.at)[:1])
            await self._try([self._steps.read_of_keys(services)], services.at)

    async def _audit_while_due(self) -> None:
        while self._is_due:
            restarted, self._restarted, self._is_due = self._restarted, set(), False
            services = self._connected()
            await self._try(
                [*self._steps.reads(services), *self._steps.uses(services, restarted)], services.at
            )

    def _connected(self) -> Services:
        if self._services is None or self._services.at.keys() != self._run.target.tested_endpoints.keys():
            self._connections += 1
            self._services = self._trials.connect(f"audit/{self._connections}")
        return self._services

    async def _take(self, services: Services, steps: Iterable[Service], is_last: bool = False) -> None:
        """Sends the audit's requests (`steps`) as liveness tests, which the members must serve, and records
        the tests that fail. In the run's last audit (`is_last`) it also records those that pass.

        Once any test has failed, steps get only one quick attempt, because they are not worth waiting for.
        """
        if self._has_failed:
            await self._try(steps, services.at, attempts=1)
            return
        trials = await self._trials.make(services, list(steps))
        self._recorded.extend(trial for trial in trials if trial.has_failed or (is_last and trial.served))

    async def _try(self, steps: Iterable[Service], members: Iterable[str], attempts: int = ATTEMPTS) -> None:
        """Sends the requests that probe for damaged data (`steps`) to all these members concurrently.

        A member that does not respond to a step within `attempts` tries gets no more steps.
        """
        all_steps = list(steps)

        async def take_all(member: str) -> None:
            for step in all_steps:
                if step.member in ("", member) and not await self._responds(step, member, attempts):
                    return

        await asyncio.gather(*map(take_all, members))

    async def _responds(self, step: Service, member: str, attempts: int) -> bool:
        for attempt in range(attempts):
            if attempt:
                await asyncio.sleep(_PAUSE)
            try:
                async with asyncio.timeout(self._run.plan.timeout * step.calls / CALLS_IN_A_TIMEOUT):
                    await step.ask(member)
            except TimeoutError:
                return False
            except Avoided:
                return True
            except RpcError as error:
                if error.code is errors.Code.UNAVAILABLE:
                    continue
                if error.message in OLD_TOKEN and attempt < attempts - 1:
                    continue
            return True
        return False
