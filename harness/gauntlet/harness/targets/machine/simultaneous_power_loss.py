"""Makes the power of several members fail at the same moment."""

# mypy: disable-error-code="type-abstract"

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gauntlet.harness.targets.machine.fault_injection_pauses import Stops
from gauntlet.harness.targets.member import Member, find_part
from gauntlet.harness.targets.member_parts import VolatileDisk


class PowerFailure:
    """One loss of power, shared by the members that it hits.

    Each member is armed to be killed at one of its syncs. As soon as one is killed, the others are killed
    too, whatever they are doing. If the failure is `immediate`, no member waits for a sync. `of_a_quorum`
    says that it hits several members, which form a majority.
    """

    def __init__(self, immediate: bool = False, of_a_quorum: bool = False) -> None:
        self.immediate = immediate
        self.of_a_quorum = of_a_quorum
        self._has_ended: list[Callable[[], bool]] = []
        self._unarmed = 0
        self._all_armed = asyncio.Event()

    @contextmanager
    def arming(self, has_ended: Callable[[], bool]) -> Iterator[None]:
        """Adds a member to a simulated power failure of several members.

        The `with` block prepares the member's kill, and the member counts as ready (armed) when the block
        ends. `has_ended` returns whether the member's process has exited.
        """
        self._has_ended.append(has_ended)
        self._unarmed += 1
        self._all_armed.clear()
        try:
            yield
        finally:
            self._unarmed -= 1
            if not self._unarmed:
                self._all_armed.set()

    async def until_all_armed(self) -> None:
        await self._all_armed.wait()

    async def wait(self, seconds: float) -> None:
        """Waits until the caller's member must be killed: until any member has exited, or for at most
        `seconds`.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + seconds
        while not self.immediate and now() < deadline:
            if any(has_ended() for has_ended in self._has_ended):
                return
            await asyncio.sleep(0.001)


class SharedPowerDisk(VolatileDisk, Stops):
    """A disk that can lose its power together with those of other members."""

    async def lose_power(self, syncs: int) -> str:
        return await self.lose_power_in(PowerFailure(), syncs)

    @abstractmethod
    async def lose_power_in(self, failure: PowerFailure, syncs: int) -> str:
        """Cuts the power like `Member.lose_power`, but earlier if another member of `failure` loses it
        first.
        """


async def lose_power_in(failure: PowerFailure, member: Member, syncs: int) -> str:
    """Cuts the member's power as part of `failure`, and describes what happened to its unsynced writes.

    A user-defined target chooses its own moment instead.
    """
    disk = find_part(member, SharedPowerDisk)
    if disk is None or type(member).lose_power is not Member.lose_power:
        return await member.lose_power(syncs)
    return await disk.lose_power_in(failure, syncs)
