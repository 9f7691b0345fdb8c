"""A member loses its leader for long enough that it has to tell the clients who asked to know."""

from __future__ import annotations

from contextlib import AsyncExitStack, suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.network import Isolate

MOST_LOOKS: Final = 75
LOOK_SECONDS: Final = 0.2


class Leaderless(Isolate):
    """One member is isolated until it ends the streams that require a leader. No group includes it."""

    whom = "one"
    seconds = (0.5, 1.0)
    in_groups = False

    async def begin(self) -> None:
        async with AsyncExitStack() as stack:
            address = self.target.members[self.members[0]].direct
            plain, strict = [
                await stack.enter_async_context(self.target.connect(address, 2.0)) for _ in range(2)
            ]
            strict.metadata = (("hasleader", "true"),)
            streams: list[Any] = []
            with suppress(RpcError):  # another fault has the member
                streams = [await strict.watch(), await strict.lease_keep_alive()]
            for stream in streams:
                stack.push_async_callback(stream.close)
            await super().begin()
            without = 0.0  # only time in which the member runs, and says promptly that it has no leader
            for _ in range(MOST_LOOKS):
                if not streams:
                    break
                try:
                    await streams[-1].receive(LOOK_SECONDS)
                    streams.pop()
                except RpcError:
                    streams.pop()
                except TimeoutError:
                    with suppress(RpcError):
                        status = await plain.status(timeout=LOOK_SECONDS / 2)
                        without = 0.0 if status.leader else without + LOOK_SECONDS
                        self.measured["open_without_leader"] = round(without, 3)
