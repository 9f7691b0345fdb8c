from __future__ import annotations

import asyncio
from pathlib import Path

from gauntlet.harness.engine.recorder import Pace, Recorder, RunClock
from gauntlet.harness.records.rundir import LineWriter, read_lines


def test_clients_share_a_pace() -> None:
    async def work() -> tuple[int, float]:
        pace, turns = Pace(200.0), 0

        async def client() -> None:
            nonlocal turns
            for _ in range(10):
                await pace.wait()
                turns += 1

        begin = asyncio.get_running_loop().time()
        await asyncio.gather(*(client() for _ in range(4)))
        return turns, asyncio.get_running_loop().time() - begin

    turns, seconds = asyncio.run(work())
    assert turns == 40
    assert seconds >= 39 / 200


def test_calls_are_counted_and_streams_are_not(tmp_path: Path) -> None:
    writer = LineWriter(tmp_path / "h")
    recorder = Recorder(writer, RunClock())
    recorder.write({"id": recorder.number(), "rpc": "KV/Put", "outcome": "ok"})
    recorder.write({"id": recorder.number(), "rpc": "Watch/Watch", "response": {}})
    recorder.write({"id": recorder.number(), "object": "queue", "outcome": "ok"})
    writer.close()
    assert recorder.counts.outcomes == {"ok": 1}
    assert [line["id"] for line in read_lines(tmp_path / "h")] == [0, 1, 2]
