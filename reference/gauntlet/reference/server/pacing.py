"""How tasks share the event loop with everything else, and how they hear of changes in the store."""

from __future__ import annotations

import asyncio
from typing import TypeVar

from gauntlet.api.wire.turns import Turns
from gauntlet.reference.mvcc.events import Events
from gauntlet.reference.mvcc.watch import Watcher, WatchHub
from gauntlet.reference.steps import Steps

T = TypeVar("T")


async def in_turns(turns: Turns, steps: Steps[T]) -> T:
    """What the steps come to. They draw on the budget that all clients share, and stop with the task."""
    result: asyncio.Future[T] = asyncio.get_running_loop().create_future()

    def advance() -> Steps[None]:
        try:
            while not result.done():
                next(steps)
                yield
        except StopIteration as end:
            if not result.done():
                result.set_result(end.value)
        except Exception as error:  # raised again in the task that waits
            if not result.done():
                result.set_exception(error)

    turns.run(advance())
    return await result


async def next_change(hub: WatchHub, key: bytes, end: bytes = b"") -> None:
    """Returns when the range changes, or may have changed with a snapshot."""
    changed = asyncio.Event()

    def sink(_watcher: Watcher, _revision: int, _events: Events) -> bool:
        changed.set()
        return True

    watcher = hub.watch(key, end, 0, sink)
    try:
        await changed.wait()
    finally:
        hub.cancel(watcher)
