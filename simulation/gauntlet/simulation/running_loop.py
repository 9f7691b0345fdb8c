"""Virtual time for an asyncio loop that is already running, such as the harness's or that of a user's test.

While it is active, the loop's clock is the simulation's. Where the loop would wait for its next timer, the
simulation advances until something wakes the loop or the timer is due, so nothing really sleeps. Connections
to simulated machines use the simulated network, and all others are made as before.

asyncio offers no way to do this to a running loop. So this file, and no other, touches three private
attributes that its event loops on selectors have had since Python 3.4: `_selector`, `_ready` and
`_scheduled`.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any

from gauntlet.simulation.net import Machine
from gauntlet.simulation.world import SECOND, World

_LOOK = 64  # looks at the world between two at real files, which signals and threads come through
_SPINNING = 1000  # turns at one moment, which then pass for a microsecond each


def _never() -> bool:
    return False


class VirtualTime:
    """Switches the running asyncio loop to simulated time, from `begin` to `end`. Call both inside that loop.

    `machine` is the simulated machine from which the loop's connections originate.
    """

    def __init__(self, world: World, machine: Machine) -> None:
        self._world = world
        self._machine = machine
        self._loop: Any = None
        self._selector: Any = None
        self._looks = 0
        self._turns = 0  # at this moment
        self._moment = -1

    def begin(self) -> None:
        """Switches the running event loop to simulated time.

        Raises RuntimeError if it is not asyncio's own selector loop, or if it uses simulated time already.
        """
        running = asyncio.get_running_loop()
        if not isinstance(running, asyncio.SelectorEventLoop):
            raise RuntimeError(f"simulated time needs asyncio's own event loop, not {type(running).__name__}")
        loop: Any = running
        if isinstance(loop._selector, _Selector):
            raise RuntimeError("this event loop lives in simulated time already")
        self._loop, self._selector = loop, loop._selector
        self._shift_timers(self._world.seconds - loop.time())
        loop.time = self._time
        loop.create_connection = self._create_connection
        loop._selector = _Selector(self._selector, self._select)

    def end(self) -> None:
        """Switches the event loop back to real time. It is safe to call this twice."""
        loop, self._loop = self._loop, None
        if loop is not None:
            loop._selector = self._selector
            del loop.time, loop.create_connection
            self._shift_timers(loop.time() - self._world.seconds, loop)

    def _shift_timers(self, seconds: float, loop: Any = None) -> None:
        """Moves all of the loop's timers by `seconds`, so that they keep their remaining time when its clock
        changes.
        """
        for timer in (loop or self._loop)._scheduled:
            timer._when += seconds

    def _time(self) -> float:
        return self._world.now / SECOND

    def _select(self, timeout: float | None) -> list[Any]:
        self._looks += 1
        if self._looks % _LOOK == 0 and (found := self._selector.select(0)):
            return list(found)
        world = self._world
        if timeout == 0:
            self._turns = self._turns + 1 if self._moment == world.now else 0
            self._moment = world.now
            if self._turns > _SPINNING:
                # A program that asks again and again must see time pass.
                world.run(world.now + _SPINNING * 1000, _never)
        else:
            until = None if timeout is None else world.now + math.ceil(timeout * SECOND)
            ready = self._loop._ready
            world.run(until, ready.__len__)
            if not ready and until is None:  # nothing will ever happen in the world
                return list(self._selector.select(None))
        return []

    async def _create_connection(
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str | None = None,
        port: int | None = None,
        **options: Any,
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        network = self._machine.network
        if host is not None and port is not None and network.knows(host):
            return await network.connect(self._loop, self._machine, protocol_factory, host, port)
        result: tuple[asyncio.BaseTransport, asyncio.BaseProtocol] = await type(self._loop).create_connection(
            self._loop, protocol_factory, host, port, **options
        )
        return result


class _Selector:
    """A wrapper of the event loop's real selector that replaces only its `select` method."""

    def __init__(self, real: Any, select: Callable[[float | None], list[Any]]) -> None:
        self._real = real
        self.select = select

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)
