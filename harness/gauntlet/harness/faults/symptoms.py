"""What a user's command does to members, as far as it shows from outside.

| seen at a member that served before         | shows                    | counts                           |
|---------------------------------------------|--------------------------|----------------------------------|
| another start time of its process           | a restart                | always                           |
| no response to any call, or no connection   | a pause, or a stop       | always                           |
| no leader, or no linearizable read          | a partition              | unless another fault explains it |
| it led, and now the term is a later one     | that it was deposed      | unless another fault explains it |

Another fault of members explains the last two, except that it cannot be why one member lacks a leader while
others serve.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from gauntlet.harness.examination.sighting import Lookout, Sighting, start_time
from gauntlet.harness.targets.base import Target
from gauntlet.harness.tools.tasks import ended

_LOOK_AGAIN: Final = 0.25  # seconds


class Symptoms:
    """Looks from `begin` to `end`. `is_alone` says whether no other fault holds members now."""

    def __init__(self, target: Target, members: Sequence[str], is_alone: Callable[[], bool]) -> None:
        self.seen: dict[str, str] = {}
        """The strongest symptom of each member that has one, in words."""
        self._target, self._members, self._is_alone = target, members, is_alone
        self._lookout = Lookout(target)
        self._before: dict[str, Sighting] = {}
        self._start_times: dict[str, int] = {}
        self._silent: set[str] = set()
        self._restarted: set[str] = set()
        self._was_alone = True
        self._looking: asyncio.Task[None] | None = None

    @property
    def paused(self) -> list[str]:
        """The members that may have stood still. One that is starting accepts connections in silence too."""
        return [name for name in self._members if name in self._silent - self._restarted]

    async def begin(self) -> None:
        self._before = await self._lookout.look_at_all()
        for name in self._members:
            if self._before[name].serves:
                self._start_times[name] = await start_time(self._target, name)
        self._looking = asyncio.create_task(self._keep_looking(), name="symptoms")

    async def end(self) -> None:
        """Takes a last look, which begins after this call."""
        assert self._looking is not None
        await ended(self._looking)
        sightings = await self._lookout.look_at_all()
        self._note(sightings)
        for name, before in self._start_times.items():
            if (
                before
                and sightings[name].responds
                and await start_time(self._target, name) not in (0, before)
            ):
                self._restarted.add(name)
                self.seen[name] = "its process has another start time"

    async def close(self) -> None:
        if self._looking is not None:
            await ended(self._looking)
        await self._lookout.aclose()

    async def _keep_looking(self) -> None:
        while True:
            await asyncio.sleep(_LOOK_AGAIN)
            self._note(await self._lookout.look_at_all())

    def _note(self, sightings: dict[str, Sighting]) -> None:
        self._was_alone &= self._is_alone()
        term = max(sighting.known_status.raftTerm for sighting in sightings.values())
        others_serve = any(sightings[name].serves for name in sightings.keys() - self._members)
        for name in self._members:
            before, now = self._before[name], sightings[name]
            if now.is_silent:
                self._silent.add(name)
            if not before.serves:
                continue
            if now.is_disconnected:
                self._restarted.add(name)
                self.seen[name] = "served before, and then took no connection"
            elif now.is_silent:
                self.seen.setdefault(name, "served before, and then did not respond")
            elif not now.serves and self._was_alone:
                self.seen.setdefault(name, "served before, and not then")
            elif now.has_no_leader and not before.has_no_leader and (self._was_alone or others_serve):
                self.seen.setdefault(name, "had a leader before, and not then")
            elif before.leads and term > before.known_status.raftTerm and self._was_alone:
                self.seen.setdefault(
                    name, f"led in term {before.known_status.raftTerm}, then came term {term}"
                )
