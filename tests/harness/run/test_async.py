"""Clusters used from inside an event loop."""

import asyncio
import signal
import threading

import pytest
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.harness.tools.nestable_event_loop import Runner
from support import until

QUICK = {"workload": "register", "faults": "none", "duration": "1s", "rate": 100, "clients": 3, "nodes": 1}


@pytest.mark.integration
def test_a_cluster_in_an_async_test(tmp_path):
    async def main():
        async with ClusterUnderTest(Settings.of(QUICK), tmp_path) as cluster:
            member = cluster.target.members["m1"]
            cluster.call(member.kill())
            await cluster.acall(member.restart())
            await cluster.acall(cluster.target.wait_healthy(60))
            cluster.run().check()
            running = asyncio.create_task(cluster.arun())
            await asyncio.sleep(0)
            assert not running.done()
            (await running).check()
        assert not member.running

    asyncio.run(main())


def test_run_once_in_a_loop(tmp_path):
    async def main():
        return run_once(Settings.of({**QUICK, "target": "simulated", "seed": 1}), tmp_path)

    asyncio.run(main()).check()


@pytest.mark.parametrize("raised", [asyncio.CancelledError, KeyboardInterrupt])
def test_interrupted_work_cleans_up_first(raised):
    runner, begun, cleaned = Runner(), threading.Event(), threading.Event()

    async def work():
        try:
            begun.set()
            await asyncio.Event().wait()
        finally:
            cleaned.set()

    async def main():
        waiting = asyncio.create_task(runner.awaiting(lambda: runner.run(work())))
        await until(begun.is_set)
        if raised is KeyboardInterrupt:
            signal.raise_signal(signal.SIGTERM)
        waiting.cancel()
        await waiting

    before = signal.getsignal(signal.SIGINT)
    with pytest.raises(raised):
        asyncio.run(main())
    assert cleaned.is_set()
    assert signal.getsignal(signal.SIGINT) is before
    runner.close()
