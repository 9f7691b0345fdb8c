"""Helpers for asyncio tasks: running long work in time slices, and waiting for a change in the store."""

from __future__ import annotations

import asyncio

from gauntlet.api.wire.turns import Turns
from gauntlet.reference.mvcc.events import Events
from gauntlet.reference.mvcc.watch import Watcher, WatchHub
from gauntlet.reference.steps import Steps


async def in_turns[T](turns: Turns, steps: Steps[T]) -> T:
    """Runs the generator `steps` in time slices on the event loop, and returns its return value.

    The slices come from the time budget that all clients share. Cancelling the task stops the generator.
    """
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
    """Waits until a key in the range changes, or a snapshot may have changed one."""
    changed = asyncio.Event()

    def sink(_watcher: Watcher, _revision: int, _events: Events) -> bool:
        changed.set()
        return True

    watcher = hub.watch(key, end, 0, sink)
    try:
        await changed.wait()
    finally:
        hub.cancel(watcher)
