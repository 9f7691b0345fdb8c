"""Shrinks a failing sequence by removing the steps that it does not need in order to fail."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from gauntlet.harness.conformance.sequences.steps import Entry

Fails = Callable[[Sequence[Entry]], Awaitable[int | None]]
"""A callback that runs a sequence. It returns the number of steps up to the failure, or None on a pass."""


class OutOfTime(Exception):
    """Raised by a `Fails` callback to stop the shrinking and keep the shortest sequence found so far."""


async def shrink(entries: Sequence[Entry], taken: int, fails: Fails) -> list[Entry]:
    """Returns the shortest sequence found, by removing steps from `entries`, that still fails.

    `taken` is the number of steps up to the failure in `entries`.
    """
    shrinker = _Shrinker(entries, taken, fails)
    with suppress(OutOfTime):
        await shrinker.run()
    return shrinker.best


class _Shrinker:
    def __init__(self, entries: Sequence[Entry], taken: int, fails: Fails) -> None:
        self.best, self._taken, self._fails = list(entries), taken, fails

    async def run(self) -> None:
        """Shrinks `best` by removing whole rounds, then groups of steps, then single steps.

        Each try starts a cluster, so the likeliest guesses come first.
        """
        culprit = self.best[max(0, self._taken - 1)]
        if not await self._try([entry for entry in self.best if entry.round == culprit.round]):
            await self._leave_out(lambda entry: entry.round)
        await self._try(self.best[: self._taken])
        await self._leave_out(lambda entry: entry.part)
        await self._leave_out(id)

    async def _try(self, entries: list[Entry]) -> bool:
        if len(entries) == len(self.best):
            return True
        taken = await self._fails(entries) if entries else None
        if taken is not None:
            self.best, self._taken = entries, taken
        return taken is not None

    async def _leave_out(self, group_of: Callable[[Entry], int]) -> None:
        """Tries to remove each half of the groups of steps, then each quarter, and so on, while the sequence
        fails.
        """
        size = len(set(map(group_of, self.best)))
        while size > 1:
            size = (size + 1) // 2
            groups = list(dict.fromkeys(map(group_of, self.best)))
            for start in range(0, len(groups), size):
                omitted = set(groups[start : start + size])
                await self._try([entry for entry in self.best if group_of(entry) not in omitted])
