"""Makes a failing sequence short, by leaving out whatever it fails without."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from gauntlet.harness.conformance.sequences.steps import Entry

Fails = Callable[[Sequence[Entry]], Awaitable[int | None]]
"""Tries a sequence. Returns the number of steps up to its failure, or None if it has none."""


class OutOfTime(Exception):
    """Raised by a `Fails` to end the shrinking with what it has reached."""


async def shrink(entries: Sequence[Entry], taken: int, fails: Fails) -> list[Entry]:
    """Returns the shortest failing sequence that was found. `taken`: as `fails` gave it for `entries`."""
    shrinker = _Shrinker(entries, taken, fails)
    with suppress(OutOfTime):
        await shrinker.run()
    return shrinker.best


class _Shrinker:
    def __init__(self, entries: Sequence[Entry], taken: int, fails: Fails) -> None:
        self.best, self._taken, self._fails = list(entries), taken, fails

    async def run(self) -> None:
        """Each try starts a cluster, so the likeliest guesses come first, and single steps last."""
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
        """Tries to do without half of the groups, then without each quarter, and so on."""
        size = len(set(map(group_of, self.best)))
        while size > 1:
            size = (size + 1) // 2
            groups = list(dict.fromkeys(map(group_of, self.best)))
            for start in range(0, len(groups), size):
                omitted = set(groups[start : start + size])
                await self._try([entry for entry in self.best if group_of(entry) not in omitted])
