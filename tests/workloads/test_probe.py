"""What one member acknowledges is asked of the others, also of one that takes no write."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from gauntlet.api.messages import services
from gauntlet.workloads.client import Client
from gauntlet.workloads.probe import Probe
from gauntlet.workloads.workload import Place, Settings


def test_a_member_that_is_cut_off_is_read_after_each_write_elsewhere(
    make_client: Callable[..., Any],
) -> None:
    asked: list[tuple[str, str]] = []
    shared: dict[str, Any] = {}

    def probe(number: int, member: str, takes_writes: bool) -> Probe:
        def answer(path: str, _request: Any) -> Any:
            asked.append((member, call := path.rpartition("/")[2]))
            return services[path].response() if takes_writes or call == "Range" else None

        def connect(_member: str) -> Client:
            client: Client = make_client(answer)[0]
            return client

        return Probe(connect(member), Settings(1, 2), Place(number, ["old", "new"], connect, shared))

    async def turn() -> bool:
        for _ in range(5):  # on a busy machine the writer's pause is over before the reader has had its turn
            await asyncio.sleep(0)
        return asked.count(("old", "Range")) < 2

    async def run() -> None:
        waiting = asyncio.create_task(probe(0, "old", takes_writes=False).live(turn))
        await asyncio.wait_for(probe(1, "new", takes_writes=True).live(turn), 30)
        waiting.cancel()

    asyncio.run(run())
    assert asked.count(("old", "Put")) == 1, "it still waits for that one"
    assert [each for each in asked if each != ("old", "Put")] == [("new", "Put"), ("old", "Range")] * 2
