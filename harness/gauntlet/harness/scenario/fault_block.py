"""A fault as a `with` block, and the checks of what a test asks for."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Self

from gauntlet.checkers.registry import find as find_check
from gauntlet.harness.engine.needs import needs_of_fault
from gauntlet.harness.errors import ScenarioError
from gauntlet.harness.faults.declaration import declaration_of, is_built_in
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.request import FaultRequest, allowed_kind, request
from gauntlet.harness.faults.toxic import ClientToxic, PeerToxic
from gauntlet.harness.provision.cluster import lacks
from gauntlet.harness.scenario.session import Session
from gauntlet.harness.toxiproxy.toxics import InvalidToxic, check_attributes, check_stream, check_toxicity


class FaultBlock:
    """A fault that lasts for a `with` or `async with` block, and is healed also when the block raises.

    At the end of the outermost block, the test waits until every member serves again.
    """

    def __init__(self, session: Session, choose: Callable[[], Awaitable[FaultRequest]]) -> None:
        self._session, self._choose = session, choose
        self._fault: Fault | None = None
        self._is_open = self._was_entered = False

    @property
    def members(self) -> list[str]:
        """The members that the fault hits, in the order in which they were named."""
        return list(self._started().members)

    @property
    def params(self) -> dict[str, Any]:
        """Its parameters, with those that the seed has drawn."""
        return dict(self._started().params)

    @property
    def proof(self) -> list[str]:
        """What was observed of its effect. The list is complete after the block."""
        return list(self._started().proof)

    def _started(self) -> Fault:
        if self._fault is None:
            raise ScenarioError("the fault has not started: use it in a `with` statement")
        return self._fault

    async def _begin(self) -> None:
        if self._is_open:
            raise ScenarioError("this fault is in force already")
        await self._session.see_through(self._start(await self._choose()))

    async def _start(self, asked: FaultRequest) -> None:
        self._fault = await begin(self._session, asked)
        self._is_open = True

    async def _end(self) -> None:
        if not self._is_open:  # it was cancelled before it started
            return
        self._is_open = False
        await self._session.see_through(self._heal())

    async def _heal(self) -> None:
        await self._session.blocks.end(self._started())
        await self._session.reconnect()

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self._was_entered = True
        if self._session.is_async:
            raise ScenarioError("in an async scenario, a fault takes `async with`")
        self._session.perform("fault", self._begin)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        if not self._session.is_interruption(error):  # else the end of the scenario heals it, in a hurry
            self._session.perform("fault", self._end)

    async def __aenter__(self) -> Self:
        __tracebackhide__ = True
        self._was_entered = True
        if not self._session.is_async:
            raise ScenarioError("`async with` is for the faults of a scenario that was entered by it too")
        try:
            await self._session.perform("fault", self._begin)
        except asyncio.CancelledError as error:
            await self.__aexit__(type(error), error, None)
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        __tracebackhide__ = True
        if not self._session.is_interruption(error):
            await self._session.perform("fault", self._end)


async def begin(session: Session, asked: FaultRequest) -> Fault:
    """Starts a fault. Raises ScenarioError if the moment does not allow it."""
    try:
        return await session.blocks.begin(asked)
    except Refused as refusal:
        raise ScenarioError(f"{asked.kind.name()} was refused: {refusal}") from refusal


async def choose_fault(
    session: Session,
    fault: str | type[Fault],
    members: Sequence[str],
    given: Mapping[str, Any],
    random: Random,
) -> FaultRequest:
    """Returns the fault that a test has named, and draws the parameters that it has left out."""
    if given.keys() & {"seconds", "start"}:
        raise ScenarioError("a fault lasts as long as its block: call `sleep` in it")
    target, kind = session.target, _ready_for(session, fault, given)
    if members:
        given = {**given, "members": await session.resolve(*members)}
    when_idle = declaration_of(kind).when_idle if is_built_in(kind) else {}
    asked = request(kind, given, list(target.members), target.capabilities, random)
    if when_idle.keys() - given.keys() and not await session.may_get_writes():
        asked.params.update({**when_idle, **given})
    return asked


async def choose_toxic(
    session: Session,
    members: Sequence[str],
    type: str,
    attributes: Mapping[str, int],
    stream: str,
    toxicity: float,
) -> FaultRequest:
    """Returns the fault that puts this toxic on the link to one member, or between two."""
    if len(members) not in (1, 2):
        raise ScenarioError(
            "a toxic takes one member, for the link of its clients, or two for one between them"
        )
    kind = _ready_for(session, ClientToxic if len(members) == 1 else PeerToxic, {})
    names = await session.resolve(*members)
    if len(set(names)) < len(names):
        raise ScenarioError(f"there is no link from {names[0]} to itself")
    try:
        params = {
            "members": names,
            "type": type,
            "attributes": check_attributes(type, attributes),
            "stream": check_stream(stream),
            "toxicity": check_toxicity(toxicity),
        }
    except InvalidToxic as error:
        raise ScenarioError(str(error)) from error
    return FaultRequest(kind, params)


def _ready_for(session: Session, fault: str | type[Fault], given: Mapping[str, Any]) -> type[Fault]:
    """Returns the fault's class, if this cluster allows it and was started with what it needs."""
    target = session.target
    kind = allowed_kind(fault, given, list(target.members), target.capabilities)
    if lacking := lacks(target, needs_of_fault(kind)):
        raise ScenarioError(f"{kind.name()} {lacking}; name it among the `faults` of the test's mark")
    for name in kind.checks:
        find_check(name)
    return kind
