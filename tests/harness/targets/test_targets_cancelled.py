"""What is done to a member is done whole, though its caller is cancelled."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.targets import create_target
from gauntlet.harness.targets.base import TargetOptions
from gauntlet.harness.targets.local.cluster import LocalCluster, LocalMember
from gauntlet.harness.targets.local.member_programs import MemberPlan, Reference
from gauntlet.harness.targets.network.peer_switchboard_client import SwitchboardClient
from gauntlet.harness.tools.cancel_safe_asyncio import shielded

Run = Callable[[Coroutine[Any, Any, None]], None]


async def cancelled(work: Coroutine[Any, Any, Any], times: int) -> asyncio.Task[Any]:
    """The work under way, and cancelled so many times, with a few turns between."""
    task = asyncio.ensure_future(work)
    for _ in range(times):
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        task.cancel()
    await asyncio.sleep(0)
    return task


@pytest.mark.parametrize("times", [1, 2, 3])
def test_shielded_work_has_ended_when_its_caller_has(run: Run, times: int) -> None:
    async def main() -> None:
        go_on = asyncio.Event()
        done = []

        async def work() -> None:
            await go_on.wait()
            done.append(True)
            raise OSError("the disk is full")

        task = await cancelled(shielded(work()), times)
        assert not task.done()
        go_on.set()
        with pytest.raises(asyncio.CancelledError) as caught:
            await task
        assert done == [True]
        assert isinstance(caught.value.__cause__, OSError)

    run(main())


class DiesLate:
    """A process that a signal ends only when `gone` is called, as one deep in a write."""

    pid = 1

    def __init__(self) -> None:
        self.signals: list[int] = []
        self.returncode: int | None = None
        self._ended = asyncio.Event()

    def signal(self, number: int) -> None:
        self.signals.append(number)

    async def wait(self, _timeout: float) -> int:
        await self._ended.wait()
        return -9

    def gone(self) -> None:
        self.returncode = -9
        self._ended.set()


@pytest.mark.parametrize("times", [1, 2, 3])
def test_a_cancelled_kill_ends_with_the_process(run: Run, tmp_path: Path, times: int) -> None:
    """Else a fault that heals sees a process, takes the member for alive, and leaves it dead."""

    async def main() -> None:
        cluster = create_target("reference", TargetOptions(tmp_path))
        assert isinstance(cluster, LocalCluster)
        plan = MemberPlan("m1", tmp_path, "http://127.0.0.1:1", "", "", "", "", "")
        member = LocalMember(cluster, plan, Reference(), "127.0.0.1:1", tmp_path / "log")
        child = DiesLate()
        member.process._child = child  # type: ignore[assignment]
        task = await cancelled(member.kill(), times)
        assert not task.done()
        child.gone()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert member.pid is None

    run(main())


@pytest.mark.integration
def test_an_answer_that_nobody_waited_for_is_passed_over(run: Run, tmp_path: Path) -> None:
    async def main() -> None:
        board = SwitchboardClient(tmp_path / "log")
        await board.start({}, {})
        for turns in range(4):
            task = asyncio.create_task(board.counts())
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait((task,))
            assert "count" in await board.lookups()
        await board.stop()

    run(main())
