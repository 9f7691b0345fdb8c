"""Faults that a test begins and ends itself, carried out by the injector.

Rules:
1. Faults whose blocks overlap are one phase. When the last of them has ended, every member
   has to serve again, and the records are written.
2. A fault that could not heal under another that is in force is refused, because its block would never end.
3. A fault that fails to start is healed before its error is raised.
4. A member that the test has stopped (faults/kinds/scenario_stop_member.py) keeps the phase open. When no
   other fault is left, those that run have to serve again, if they are a quorum.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from typing import Any, Self

from gauntlet.harness.faults.declaration import is_built_in
from gauntlet.harness.faults.fault import Fault, FaultContext, Refused, as_meant
from gauntlet.harness.faults.injection.injector import Inject, Injector
from gauntlet.harness.faults.injector_dependencies import Clock
from gauntlet.harness.faults.kinds.scenario_stop_member import StopMember
from gauntlet.harness.faults.planning.plan_generator import HeldFault
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest
from gauntlet.harness.targets.base import TargetError, wait_for_members
from gauntlet.harness.targets.current_members import death_in
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended, shielded
from gauntlet.workloads.client import Client


@dataclass(eq=False)
class _Block:
    kind: type[Fault]
    started: asyncio.Future[Fault]
    release: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] = field(init=False)

    async def hold(self, fault: Fault) -> None:
        self.started.set_result(fault)
        await self.release.wait()


class Blocks:
    """Injects the faults that a test begins and ends itself, in `with` blocks.

    It is an async context manager. On exit, every fault that is still active is cut short and healed.
    """

    def __init__(
        self,
        injector: Injector,
        context: FaultContext,
        clock: Clock,
        broke_off: Callable[[TargetError], None],
    ) -> None:
        """Prepares to inject the faults that a test begins and ends itself, in `with` blocks.

        `broke_off` is called if a fault does not heal, or the cluster does not recover.
        """
        self.senders: dict[str, str] = {}
        """Maps the number of each client that a fault has used to that fault's name."""
        self._injector, self._context, self._clock, self._broke_off = injector, context, clock, broke_off
        self._numbers = count(1)
        self._open: dict[str, _Block] = {}  # by the fault's ID
        self._phase = AsyncExitStack()
        self._inject: Inject | None = None  # while there is a phase
        self._changing_phase = asyncio.Lock()

    @property
    def in_force(self) -> list[Fault]:
        """The faults that have started, and whose blocks have not ended."""
        return [block.started.result() for block in self._open.values() if block.started.done()]

    @property
    def stopped(self) -> dict[str, Fault]:
        """The members that the test has stopped, each with the fault that records it."""
        return {fault.members[0]: fault for fault in self.in_force if isinstance(fault, StopMember)}

    @property
    def has_only_stops(self) -> bool:
        return all(issubclass(block.kind, StopMember) for block in self._open.values())

    @property
    def has_a_running_quorum(self) -> bool:
        members = self._context.target.members
        absent = self._context.down.difference(members, self._context.target.spares)
        return 2 * sum(member.running for member in members.values()) > len(members) + len(absent)

    async def notice_stops(self) -> None:
        """Records a stop fault for each member that the test has taken down directly, instead of with a
        fault.
        """
        target = self._context.target
        held = self._context.down.union(*(fault.members for fault in self.in_force if fault.takes_down))
        if death_in(target) or any(not is_built_in(type(fault)) for fault in self.in_force):
            return
        for name, member in list(target.members.items()):
            if not member.running and name not in held:
                with suppress(Refused):
                    await self.begin(FaultRequest(StopMember, {"members": [name]}))

    @property
    def has_begun_any(self) -> bool:
        return bool(self._open or self._injector.records)

    async def begin(self, request: FaultRequest) -> Fault:
        """Starts the requested fault and returns it. Raises Refused, or the error with which it failed."""
        kind, params = request
        async with self._changing_phase:
            self._check_overlap(kind)
            if self._inject is None:
                self._inject = await self._phase.enter_async_context(self._injector.one_phase(self._clock))
            id = f"f{next(self._numbers)}"
            block = self._open[id] = _Block(kind, asyncio.get_running_loop().create_future())
            context = replace(self._context, connect=partial(self._connect, kind))
            block.task = self._inject(HeldFault(id, kind, 0.0, 0.0, params, block.hold), context)
        try:
            await asyncio.wait((block.started, block.task), return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            await ended(block.task)
            await self._end(id)
            raise
        if block.started.done():
            return block.started.result()
        await self._end(id)
        record = next((record for record in self._injector.records if record["id"] == id), None)
        raise Refused(record["evidence"]["refused"] if record else "an earlier command is not undone")

    def _connect(self, kind: type[Fault], member: str) -> Client:
        client = self._context.connect(member)
        self.senders[str(client.number)] = kind.name()
        return client

    async def end(self, fault: Fault) -> None:
        """Observes the fault's effect and heals it. Raises TargetError if the cluster does not recover."""
        await shielded(self._end(fault.id))

    async def _end(self, id: str) -> None:
        block = self._open[id]
        block.release.set()
        await asyncio.wait([block.task])
        try:
            async with self._changing_phase:
                del self._open[id]
                if not self._open:
                    self._inject = None
                    await self._phase.aclose()
                elif self.has_only_stops and self.has_a_running_quorum:
                    target = self._context.target
                    running = [name for name in target.members if name not in self._context.down]
                    await wait_for_members(target, running, deadlines_of(target).recovery)
            if not block.task.cancelled():
                block.task.result()
        except TargetError as error:
            self._broke_off(error)
            raise

    def _check_overlap(self, kind: type[Fault]) -> None:
        for block in self._open.values():
            other = block.kind
            if as_meant(kind).alone or as_meant(other).alone:
                raise Refused(f"it cannot overlap {other.name()}")
            if kind.changes and kind.changes == other.changes:
                raise Refused(f"{other.name()} is changing the {kind.changes}")
            if issubclass(kind, StopMember) and kind.kind in other.heals_after:
                raise Refused(f"{other.name()} could not heal while a member is down")
            if other.kind in kind.heals_after:
                raise Refused(f"it cannot heal under {other.name()}, so make it the outer block")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *why: Any) -> None:
        await self._phase.__aexit__(*why)
