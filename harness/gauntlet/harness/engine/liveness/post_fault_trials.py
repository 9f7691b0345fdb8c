"""Tests that a healed, quiet cluster serves each kind of request of the workload and the audit.

`analysis.liveness` judges the results.

Rules:
1. One service is requested from one member at a time, reads first, so that no other request unblocks it.
2. A request that is not served is retried with a longer timeout. Meanwhile a control measures the machine.
3. Only then is the cluster written to, and the service tried once more.
4. If the control was slow or the leader changed, a failure proves nothing, and all these steps are repeated.
5. Network latency is no failure: each call of a trial gets its member's latency as extra time, and the
   control is measured without its round trips.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.codes import Code as Violation
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.service.silence import LOSSES
from gauntlet.checkers.service.stats import FAILURES
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.liveness.clear_induced_errors import Ask, Remedies
from gauntlet.harness.engine.liveness.service_probes import Service, Services
from gauntlet.harness.engine.liveness.slow_machine_detection import PROMPT, Control
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.known_bugs.matching import affecting
from gauntlet.harness.known_bugs.symptoms import NO_RESPONSE
from gauntlet.harness.records.schema import EARLIER_SPEED, Trial
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.workloads.client import Avoided
from msgspec import to_builtins

PATIENCE: Final = (1, 1, 3)  # of the tries, in multiples of the first
LATENCIES: Final = 2  # of its member, for each call: a write takes longer than the read that measured it
ROUNDS: Final = 2
CONFIRMATIONS: Final = 200  # requests after one has failed
_PAUSE: Final = 0.1


class _NotOwed(Exception):
    """Raised to excuse a liveness trial: the store lacks the service, or the run may no longer use it."""


class Liveness:
    """Runs liveness trials, each of which tests that one member serves one kind of request.

    `controls` has an unrecorded connection to each member. `term` returns the leader's term.
    """

    def __init__(
        self,
        run: PreparedRun,
        services: Services,
        remedies: Remedies,
        controls: Mapping[str, EtcdClient],
        term: Callable[[], int],
        clock: RunClock,
    ) -> None:
        self._run, self._services, self._controls, self._term, self._clock = (
            run,
            services,
            controls,
            term,
            clock,
        )
        self._remedies = remedies
        self._control = Control(run, services.usage, controls)
        self._seconds = self._control.patience
        self._examination = examination_of(run.target)
        self._failure = ""  # the last error of this round that says nothing of the request
        self._trials: list[Trial] = []

    async def trials(self, services: Iterable[Service]) -> list[Trial]:
        """Tries each service on its members and returns the records of the trials.

        It stops at the first failure that decides the verdict, because each failure takes a long time.
        """
        for service in services:
            members = [service.member] if service.member else list(self._controls)
            for member in members[: 1 if service.once else None]:
                trial = Trial(service.name, member, self._clock.ns(), logged_in=self._services.logged_in)
                self._trials.append(trial)
                try:
                    await self._repeat(service, trial)
                except _NotOwed as why:
                    trial.not_owed = str(why)
                    break
                if (trial.has_failed or trial.lost >= LOSSES) and not self._may_be_suppressed(trial):
                    return self._trials
        return self._trials

    def _may_be_suppressed(self, trial: Trial) -> bool:
        """Returns whether a known bug or a slow machine may explain this failed trial.

        Whether the history contains the bug's trigger is decided later.
        """
        plan, lost = self._run.plan, trial.lost >= LOSSES
        if trial.service == EARLIER_SPEED:
            return not trial.control_healthy or Violation.MEMBER_STAYS_SLOW.id in plan.known
        code = Violation.RESPONSES_LOST if lost else Violation.SERVICE_UNAVAILABLE
        finding = Finding("", code, "", [to_builtins(trial)])
        bugs = affecting((*self._run.target.etcd_versions, plan.bugs_of))
        known = code.id in plan.known or any(
            bug.shows and not bug.spoils and bug.shows(finding, ()) for bug in bugs
        )
        return known and not plan.strict

    async def _repeat(self, service: Service, trial: Trial) -> None:
        while trial.requests < (CONFIRMATIONS if trial.lost and service.unary else service.times):
            trial.requests += 1
            for _ in range(ROUNDS):
                await self._round(service, trial)
                if trial.served or trial.control_healthy:
                    break
            if not trial.served or trial.lost >= LOSSES:
                return

    async def _round(self, service: Service, trial: Trial) -> None:
        began, term, failures = self._clock.seconds(), self._term(), 0
        self._failure = ""
        seconds = self._seconds + self._on_the_way(trial.member, service.calls)
        async with self._control.measuring():
            for patience in PATIENCE:
                error = await self._try(service.ask, trial.member, patience * seconds, service.takes)
                if not error:
                    break
                trial.error, failures = error, failures + 1
        trial.served, trial.seconds = not error, round(self._clock.seconds() - began, 3)
        if not failures:
            if not self._failure:
                return
            trial.error = self._failure
        features, prompt = self._run.plan.spec.features, self._seconds / PROMPT
        trial.control_seconds = round(self._control.slowest, 3)
        healthy = self._control.was_prompt and term == self._term()
        if trial.served:
            at_once = trial.seconds < seconds + prompt + self._on_the_way(trial.member, 1)
            is_one_member = features.managed or self._examination.has_distinct_members
            trial.lost += healthy and at_once and service.unary and is_one_member
            return
        writes = [
            not await self._try(self._services.write, member, prompt + self._on_the_way(member, 1))
            for member in self._controls
        ]
        trial.helped = any(writes) and not await self._try(service.ask, trial.member, seconds, service.takes)
        # Of a disk that is not ours, only a write shows that it is not the reason.
        disk = self._control.covers_the_disk or (any(writes) and not trial.helped)
        trial.control_healthy = healthy and disk and self._services.usage.fastest_write is not None
        trial.served = trial.helped and not trial.control_healthy

    def _on_the_way(self, member: str, calls: int) -> float:
        """Returns the seconds of network latency to allow for this many consecutive calls to the member.

        That covers the way from Gauntlet to the member, and from the member to its peers.
        """
        return LATENCIES * calls * self._examination.endpoint(member).latency_ms / 1000

    async def _try(self, ask: Ask, member: str, seconds: float, takes: float = 0.0) -> str:
        """Sends the request `ask` to `member`, with retries for up to `seconds`, to see whether the member
        serves it.

        Returns the last error's text, or "" if it was served in time. A request may need `takes` seconds
        more, but a refused request is not retried during that extra time.
        """
        error, last_start = NO_RESPONSE, self._clock.seconds() + seconds
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds + takes):
                while self._clock.seconds() <= last_start:
                    try:
                        await ask(member)
                        return ""
                    except Avoided as avoided:
                        raise _NotOwed(str(avoided) or "the run does not send it") from avoided
                    except RpcError as refusal:
                        error = f"{refusal.code.name}: {refusal.message}"
                        if await self._excuse(refusal, ask, member):
                            raise _NotOwed(error) from refusal
                        if refusal.code.name in FAILURES:
                            self._failure = error
                            last_start = math.inf  # the member may only be busy
                    await asyncio.sleep(2 * _PAUSE)
        return error

    async def _excuse(self, error: RpcError, ask: Ask, member: str) -> bool:
        if not_offered(error):
            return not self._run.target.whole
        return await self._is_from_a_failpoint(error, member) or await self._remedies.excuse(
            error, ask, member
        )

    async def _is_from_a_failpoint(self, error: RpcError, member: str) -> bool:
        """Returns whether the user has armed a failpoint of the member to return this error."""
        target = self._run.target
        if not target.options.failpoints:
            return False
        try:
            terms = " ".join((await target.members[member].failpoints.terms()).values())
        except OSError:
            return False
        return any(text in error.message for text in re.findall(r'return\("([^"]+)"\)', terms))
