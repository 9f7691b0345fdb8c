"""A schedule that is cancelled heals what it broke, at whatever moment the cancellations come.

Nothing here takes time: what is asked of Toxiproxy is answered some turns of the event loop later, so that
"whatever moment" is every turn from the first to the last of the schedule's life.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.faults import FaultContext, FaultPlan, Phase, PlannedFault, Schedule
from gauntlet.harness.faults.kinds.network import ClientCut, ClientMute, ClientReset
from gauntlet.harness.targets import NETWORK, Target, TargetOptions
from gauntlet.harness.targets.links import CLIENT, Links
from gauntlet.harness.toxiproxy.client import ProxyState, ToxicState, ToxiproxyRefused

Run = Callable[[Coroutine[Any, Any, None]], None]

TURNS_OF_A_JOB = 3  # between a request and its answer

FAULTS = (
    PlannedFault("f1", ClientCut, 0.0, 0.0, {"members": ["m1"]}),
    PlannedFault("f2", ClientReset, 0.0, 0.0, {"members": ["m2"], "every_seconds": 0.0}),
    PlannedFault("f3", ClientMute, 0.0, 0.0, {"members": ["m2"], "lost": "answers"}),
    PlannedFault("f4", ClientCut, 3600.0, 3600.0, {"members": ["m2"]}),
)
PLAN = FaultPlan((Phase(0.0, FAULTS),))


class Proxies:
    """What the adapter offers, of a server that keeps its proxies in a dictionary."""

    def __init__(self) -> None:
        self._proxies: dict[str, ProxyState] = {}

    def create(self, name: str, upstream: str, listen: str) -> ProxyState:
        return self._set(ProxyState(name, listen, upstream, True))

    def proxy(self, name: str) -> ProxyState:
        return self._proxies[name]

    def proxies(self) -> dict[str, ProxyState]:
        return dict(self._proxies)

    def enable(self, name: str) -> ProxyState:
        return self._set(self._changed(name, enabled=True))

    def disable(self, name: str) -> ProxyState:
        return self._set(self._changed(name, enabled=False))

    def add_toxic(self, proxy: str, type: str, **fields: Any) -> ToxicState:
        toxic = ToxicState(type=type, **fields)
        self._set(self._changed(proxy, toxics=(*self._proxies[proxy].toxics, toxic)))
        return toxic

    def remove_toxic(self, proxy: str, name: str) -> None:
        before = self._proxies[proxy].toxics
        if all(toxic.name != name for toxic in before):
            raise ToxiproxyRefused(404, "toxic not found")
        self._set(self._changed(proxy, toxics=tuple(toxic for toxic in before if toxic.name != name)))

    def _changed(self, name: str, **changes: Any) -> ProxyState:
        return dataclasses.replace(self._proxies[name], **changes)

    def _set(self, state: ProxyState) -> ProxyState:
        self._proxies[state.name] = state
        return state


class Late(Executor):
    """One thread as the event loop sees it: one job after the other, each done some turns later."""

    def __init__(self) -> None:
        self._jobs: deque[tuple[Future[Any], Callable[[], Any]]] = deque()

    def submit(self, job: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self._jobs.append((future, lambda: job(*args, **kwargs)))
        if len(self._jobs) == 1:
            self._begin()
        return future

    def _begin(self) -> None:
        while self._jobs and not self._jobs[0][0].set_running_or_notify_cancel():
            self._jobs.popleft()
        if self._jobs:
            asyncio.get_running_loop().call_soon(self._turn, TURNS_OF_A_JOB)

    def _turn(self, left: int) -> None:
        if left:
            asyncio.get_running_loop().call_soon(self._turn, left - 1)
            return
        future, job = self._jobs[0]
        try:
            future.set_result(job())
        except Exception as error:
            future.set_exception(error)
        self._jobs.popleft()
        self._begin()


class Wires(Links):
    """Links whose probes need no network."""

    async def probe(self, link: Any, timeout: float = 0.5) -> dict[str, Any]:
        await asyncio.sleep(0)
        return {"result": "refused", "ms": 0.0}

    async def survives(self, link: Any, work: Callable[[], Awaitable[None]], timeout: float = 0.5) -> bool:
        await work()
        return False


class Wired(Target):
    """Nothing but links to two members."""

    capabilities = frozenset((NETWORK,))

    async def start(self) -> None:
        self._links = Wires(Proxies(), None)  # type: ignore[arg-type]  # the part of the adapter that links use
        self._links._thread = Late()  # type: ignore[assignment]
        for name in ("m1", "m2"):
            await self._links.create(CLIENT, "client", name, "127.0.0.1:1", "127.0.0.1:2")

    async def stop(self) -> None: ...


class Lines:
    """Nobody reads them."""

    def write(self, value: dict[str, Any]) -> None: ...

    def flush(self) -> None: ...


class Still:
    """It is always the beginning."""

    def ns(self) -> int:
        return 0


async def cancelled_at(turn: int, times: int, pause: int, folder: Path) -> bool:
    """Cancels the schedule so many times, first at that turn; False when it had nothing left to do."""
    target = Wired("wired", TargetOptions(directory=folder))
    await target.start()
    schedule = Schedule(PLAN, FaultContext(target), Lines())
    task = asyncio.create_task(schedule.run(Still()))
    for _ in range(turn):
        await asyncio.sleep(0)
    going_on = len(schedule.records) < len(FAULTS) - 1
    for _ in range(times):
        task.cancel()
        for _ in range(pause):
            await asyncio.sleep(0)
    with pytest.raises(asyncio.CancelledError):
        await task
    when = f"cancelled {times} times, first at turn {turn}, {pause} turns between"
    assert await target.links.unclean() == [], when
    assert schedule.active == [], when
    return going_on


@pytest.mark.parametrize("times", [1, 2, 3])
def test_whenever_it_is_cancelled_it_heals(run: Run, tmp_path: Path, times: int) -> None:
    async def main() -> None:
        for pause in range(TURNS_OF_A_JOB + 1) if times > 1 else (0,):
            turn = 0
            while await cancelled_at(turn, times, pause, tmp_path):
                turn += 1
            assert turn > 20, "the schedule ended before it could be disturbed"

    run(main())
