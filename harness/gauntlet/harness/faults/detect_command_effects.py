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

from collections.abc import Callable, Sequence

from gauntlet.harness.faults.fault import FaultContext, observer_of
from gauntlet.harness.faults.observers.status_poller import view_of
from gauntlet.harness.targets.external.examination.query_member import Sighting, StartTimes


class Symptoms:
    """Detects what a user's command did to members, by comparing them with their state at `begin`."""

    def __init__(self, context: FaultContext) -> None:
        self.seen: dict[str, str] = {}
        """The strongest symptom of each member that has one, in words."""
        self._context = context
        self._members: Sequence[str] = ()
        self._before: dict[str, Sighting] = {}
        self._start_times = StartTimes(context.target)
        self._silent: set[str] = set()
        self._restarted: set[str] = set()

    @property
    def paused(self) -> list[str]:
        """The members that may have been paused: they were silent and did not restart.

        A member that is starting also accepts connections without responding.
        """
        return [name for name in self._members if name in self._silent - self._restarted]

    async def begin(self, members: Sequence[str]) -> None:
        self._members = members
        self._before = await self._look_at_all()
        for name in self._members:
            if self._before[name].serves:
                await self._start_times.has_changed(name)

    async def look(self, is_alone: Callable[[], bool]) -> None:
        """Probes the members for effects of a user's fault command, such as a restart, and records them in
        `seen`.

        `is_alone` returns whether no other fault has affected members since the observation began.
        """
        sightings = await self._look_at_all()
        self._note(sightings, is_alone())
        for name in self._members:
            if (
                self._before[name].serves
                and sightings[name].responds
                and await self._start_times.has_changed(name)
            ):
                self._restarted.add(name)
                self.seen[name] = "its process has another start time"

    async def _look_at_all(self) -> dict[str, Sighting]:
        async with view_of(self._context.target, observer_of(self._context)) as view:
            return await view.look()

    def _note(self, sightings: dict[str, Sighting], is_alone: bool) -> None:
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
            elif not now.serves and is_alone:
                self.seen.setdefault(name, "served before, and not then")
            elif now.has_no_leader and not before.has_no_leader and (is_alone or others_serve):
                self.seen.setdefault(name, "had a leader before, and not then")
            elif before.leads and term > before.known_status.raftTerm and is_alone:
                self.seen.setdefault(
                    name, f"led in term {before.known_status.raftTerm}, then came term {term}"
                )
