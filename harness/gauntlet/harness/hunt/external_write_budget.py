"""Limits how much data a multi-seed bug search (hunt) writes to an external cluster.

All its runs share one budget, including the reruns that shrink a failure.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final

from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.external_limits import MIB

LEAST_PARTS: Final = 8  # a run gets at most one of so many parts
FOR_SHRINKING: Final = 0.25  # of the budget, which the search leaves once it has a finding to shrink


class Spent(Exception):
    """Raised when too little of the write budget is left for another run."""


class Budget:
    """The amount of data that a hunt's runs may write, handed out in equal parts. `total` and `used` are
    MiB.
    """

    def __init__(self, total: float, at_once: int) -> None:
        self.total = total
        self.used = 0.0
        self._part = total / max(LEAST_PARTS, 2 * at_once)
        self._held = 0  # parts, by the runs under way
        self._returned = asyncio.Condition()

    def allows_search(self, has_findings: bool) -> bool:
        reserved = FOR_SHRINKING if has_findings else 0.0
        return self.used + self._part <= self.total * (1 - reserved)

    async def spend(self, plan: Plan, run: Callable[[Plan], Awaitable[Outcome]]) -> Outcome:
        """Runs the plan with one part of the write budget, and refunds what the run is known not to have
        written.
        """
        async with self._returned:
            while self.used + (self._held + 1) * self._part > self.total:
                if not self._held:
                    raise Spent
                await self._returned.wait()
            self._held += 1
        written = None
        try:
            outcome = await run(replace(plan, write_budget=self._part))
            written = outcome.written
            return outcome
        finally:
            async with self._returned:
                self._held -= 1
                self.used += self._part if written is None else written / MIB
                self._returned.notify_all()
