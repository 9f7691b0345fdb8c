"""Context managers that inject a fault for the duration of a `with` block in a scenario test."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Self, cast

from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.kinds.failpoint_arming import Failpoint
from gauntlet.harness.faults.kinds.process import until_it_serves
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest
from gauntlet.harness.scenario.sync_and_async import Verbs, verb
from gauntlet.harness.scenario.underlying_run import Session
from gauntlet.harness.targets.deadlines import deadlines_of


class FaultBlock:
    """A fault that lasts for a `with` or `async with` block, and is healed also when the block raises.

    At the end of the outermost block, the test waits until every member serves again.
    """

    def __init__(self, session: Session, choose: Callable[[], Awaitable[FaultRequest]]) -> None:
        self.__session, self._choose = session, choose
        self._fault: Fault | None = None
        self._is_open = self._was_entered = False

    @property
    def members(self) -> list[str]:
        """The members that the fault hits, in the order in which they were named."""
        return list(self._started().members)

    @property
    def params(self) -> dict[str, Any]:
        """The fault's parameters, including those that were chosen at random from the seed."""
        return dict(self._started().params)

    @property
    def proof(self) -> list[str]:
        """The observed evidence that the fault took effect. The list is complete after the block."""
        return list(self._started().proof)

    def _started(self) -> Fault:
        if self._fault is None:
            raise ScenarioError("the fault has not started: use it in a `with` statement")
        return self._fault

    async def _begin(self) -> None:
        if self._is_open:
            raise ScenarioError("this fault is in force already")
        await self.__session.see_through(self._start(await self._choose()))

    async def _start(self, asked: FaultRequest) -> None:
        self._fault = await begin(self.__session, asked)
        self._is_open = True

    async def _end(self) -> None:
        if not self._is_open:  # it was cancelled before it started
            return
        self._is_open = False
        await self.__session.see_through(self._heal())

    async def _heal(self) -> None:
        await end(self.__session, self._started())

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self._was_entered = True
        if self.__session.is_async:
            raise ScenarioError("in an async scenario, a fault takes `async with`")
        self.__session.perform("fault", self._begin)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        if self.__session.is_interruption(error):  # the end of the scenario heals it, in a hurry
            return
        try:
            self.__session.note_error(error)
        finally:
            self.__session.perform("fault", self._end)

    async def __aenter__(self) -> Self:
        __tracebackhide__ = True
        self._was_entered = True
        if not self.__session.is_async:
            raise ScenarioError("`async with` is for the faults of a scenario that was entered by it too")
        try:
            await self.__session.perform("fault", self._begin)
        except asyncio.CancelledError as error:
            await self.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        if self.__session.is_interruption(error):
            return
        try:
            self.__session.note_error(error)
        finally:
            await self.__session.perform("fault", self._end)


class FailpointBlock[Mode](FaultBlock, Verbs[Mode]):
    """A `FaultBlock` in which a failpoint is armed."""

    def __init__(self, session: Session, choose: Callable[[], Awaitable[FaultRequest]]) -> None:
        FaultBlock.__init__(self, session, choose)
        Verbs.__init__(self, session)

    @verb
    async def hits(self) -> int:
        """Returns how often the failpoint has triggered so far. A sleep counts from when it begins."""
        return await cast(Failpoint, self._started()).hits()


async def begin(session: Session, asked: FaultRequest) -> Fault:
    """Starts a fault and returns it. Raises ScenarioError if it is refused in the cluster's current state."""
    for fault in session.blocks.in_force:
        if isinstance(fault, Failpoint):  # a member that is killed or paused no longer tells
            await fault.hits()
    # etcd ends gracefully only after its streams, or after seven seconds. The run's own must not hold it up.
    is_a_stop = declaration_of(asked.kind).stops_gracefully and not asked.params.get("rolling")
    try:
        async with session.live.connections.store.suspended(
            asked.params.get("members", ()) if is_a_stop else ()
        ):
            return await session.blocks.begin(asked)
    except Refused as refusal:
        raise ScenarioError(f"{asked.kind.name()} was refused: {refusal}") from refusal


async def end(session: Session, fault: Fault) -> None:
    """Heals a fault. If it was the last active fault, the running members must serve requests again."""
    blocks, target = session.blocks, session.target
    if all(other is fault or other in blocks.stopped.values() for other in blocks.in_force):
        await blocks.notice_stops()
    await blocks.end(fault)
    if blocks.has_only_stops and blocks.has_a_running_quorum:
        for name in fault.members:
            if name in target.spares and target.spares[name].running:
                await until_it_serves(target.spares[name], deadlines_of(target).restart)
    await session.callers.reconnect()
