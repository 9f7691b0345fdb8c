from __future__ import annotations

import asyncio
from contextlib import closing
from hashlib import sha256
from pathlib import Path

import pytest
from gauntlet.api.messages.plain import plain_bytes
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import judge_one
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


def recorded(path, lines):
    with closing(LineWriter(path)) as writer:
        recorder = Recorder(writer, RunClock())
        for line in lines:
            recorder.write({"id": recorder.number(), "client": 0, "member": "m1", **line})
    return read(path.read_text(encoding="ascii").splitlines())


@pytest.mark.parametrize("value", [b"v" * 5000, b'"\n' * 2500, b"\xff" * 5000, "\u2028".encode() * 1700])
def test_a_long_value_is_recorded_once(value, tmp_path):
    put = {"rpc": "KV/Put", "call_ns": 1, "return_ns": 2, "outcome": "ok", "response": {}}
    values = [b"short", *[value] * 20]
    run = recorded(tmp_path / "h", ({**put, "request": {"value": plain_bytes(each)}} for each in values))
    assert [each.call.value for each in run.history] == values
    assert (tmp_path / "h").stat().st_size < 3 * len(value)


@pytest.mark.parametrize(
    ("digested", "left", "codes"),
    [(2, 0, []), (1, 0, ["snapshot-wrong-digest"]), (2, 1, ["snapshot-wrong-length"])],
)
def test_a_snapshot_is_checked_without_its_bytes(digested, left, codes, tmp_path):
    blob = b"\xff" * 30_000
    pieces = [(len(blob), blob), (left, blob), (0, sha256(blob * digested).digest())]
    responses = [{"response": {"remaining_bytes": more, "blob": plain_bytes(each)}} for more, each in pieces]
    messages = [{"request": {}}, *responses, {"ended": {"code": "OK", "message": ""}}]
    about = {"rpc": "Maintenance/Snapshot", "stream": 99, "at_ns": 1}
    run = recorded(tmp_path / "h", ({**about, **each} for each in messages))
    assert [each["code"] for each in judge_one("cluster", run).findings] == codes
    assert (tmp_path / "h").stat().st_size < 2000
