"""Faults of the application under test. They hit its processes (copies) in turn, so as to reach its
leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.application.connection_faults import Gate
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import APPLICATION, Fault, Refused, RunContext, came_into_force
from gauntlet.harness.tools.process_info import process_state

if TYPE_CHECKING:
    from gauntlet.harness.application.process import Copy

NEXT: Final = "next"  # as the parameter `copy`


@declares(names_a_copy=True)
class OfApplication(Fault):
    kind = "client"  # to the store's checks, a copy is one
    needs = APPLICATION
    causes = (Effect.CLIENTS,)
    seconds = (3.0, 6.0)
    in_groups = False
    done_to: str
    _copy: Copy | None = None

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"copy": NEXT}

    def take_copy(self) -> Copy:
        queue, reserved = self.context.copies, self.context.reserved
        for copy in queue:
            if self.params["copy"] in (NEXT, copy.name) and copy.running and copy.name not in reserved:
                queue.append(queue.pop(queue.index(copy)))
                self._copy, self.links, reserved[copy.name] = copy, [copy.name], self.id
                return copy
        raise Refused("no copy is running and free of other faults")

    async def heal(self) -> None:
        if self._copy is not None:
            await self.restore(self._copy)
            self.context.reserved.pop(self._copy.name, None)

    async def restore(self, copy: Copy) -> None:
        raise NotImplementedError

    def words(self) -> str:
        return f"{self._copy.name if self._copy else 'a copy'} {self.done_to}"


class AppPause(OfApplication):
    """A copy of the command is frozen (SIGSTOP), with all of its processes.

    The command is the user's application under test, and a copy is one running instance of it.
    """

    done_to = "paused"

    async def start(self) -> None:
        self.take_copy().pause()

    async def took_effect(self) -> bool:
        states = [process_state(pid) for pid in (self._copy.pids() if self._copy else ())]
        stopped = sum(state in ("T", "t") for state in states)
        self.proof = [f"{stopped} of its {len(states)} processes were stopped"]
        return stopped > 0

    async def restore(self, copy: Copy) -> None:
        copy.resume()


class AppKill(OfApplication):
    """A copy of the command is killed (SIGKILL), with all of its processes, and started again.

    The command is the user's application under test, and a copy is one running instance of it.
    """

    done_to = "killed"

    async def start(self) -> None:
        await self.take_copy().kill()

    async def took_effect(self) -> bool:
        assert self._copy is not None
        self.proof = [str(self._copy.exits[-1])]
        return not self._copy.exited

    async def restore(self, copy: Copy) -> None:
        if not (copy.running or copy.exited):
            await copy.start()


@declares(copy_links=True)
class AppCut(OfApplication):
    """A copy of the command reaches no member, while the other copies do.

    The command is the user's application under test, and a copy is one running instance of it.
    """

    done_to = "cut off"

    async def start(self) -> None:
        if (network := self.context.copy_links) is None:
            raise Refused("the copies have no links of their own")
        name = self.take_copy().name
        self._network, self._cut = network, [link for link in network.all() if link.dialer == name]
        self.links = [f"{name}>{link.target}" for link in self._cut]
        await network.block(self.id, self._cut)

    async def took_effect(self) -> bool:
        probes = await asyncio.gather(*map(self._network.probe, self._cut))
        refused = sum(probe["result"] == "refused" for probe in probes)
        self.proof = [f"{refused} of its {len(probes)} links refused a connection"]
        return refused == len(probes)

    async def restore(self, copy: Copy) -> None:
        await self._network.release(self.id)


class NamedClientCut(Fault):
    """Cuts one client, which a scripted test has named, off from all members. Other clients still reach
    them.
    """

    kind = "client"
    needs = APPLICATION
    causes = (Effect.CLIENTS,)
    _gate: Gate | None = None

    @classmethod
    def name(cls) -> str:
        return AppCut.name()

    async def start(self) -> None:
        assert isinstance(self.context, RunContext)
        name = self.params["copy"]
        gate = self.context.named_clients[name]
        if gate.refuses:
            raise Refused(f"{name} is cut off already")
        self.links = [f"{name}>{member}" for member in self.target.members]
        came_into_force(self)
        self._gate, self._broken = gate, len(gate.connections)
        gate.refuses = True
        gate.cut()

    async def took_effect(self) -> bool:
        """Returns whether the client has ever connected through its own addresses, which the fault blocks."""
        assert self._gate is not None
        self.proof = [
            f"{self._broken} of its connections or calls were cut, and {self._gate.refused} refused"
        ]
        return self._gate.was_used

    async def heal(self) -> None:
        if self._gate is not None:
            self._gate.restore()

    def words(self) -> str:
        return f"{self.params['copy']} cut off"
