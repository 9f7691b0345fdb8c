"""A test may fork, whatever the tests before it have left."""

import asyncio
import gc
import subprocess
import sys
from multiprocessing import get_context

import grpc
import pytest

pytestmark = pytest.mark.integration


@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
def test_a_fork_does_not_collect_a_grpc_channel_of_its_parent(tmp_path):
    async def closed_channel():
        async with grpc.aio.insecure_channel(f"unix:{tmp_path}/nobody") as channel:
            return channel

    cycle = [asyncio.run(closed_channel())]
    cycle.append(cycle)

    def collect(held):
        held.clear()
        gc.collect()

    held = [cycle]
    del cycle
    child = get_context("fork").Process(target=collect, args=(held,))
    child.start()
    child.join(30)
    child.kill()
    assert child.exitcode == 0


BESIDE_A_LIBRARYS_THREAD = """
import _thread, sys, time
from gauntlet.harness.cli import call
_thread.start_new_thread(time.sleep, (600,))  # the module threading does not know of it
sys.exit(call(sys.argv[1:]))
"""


@pytest.mark.parametrize(
    "command",
    [
        "simulate --workload register --faults none --nodes 1 --duration 1 --seeds 1 --first 1",
        "check history.edn --model cas-register --jobs 2",
    ],
)
def test_workers_start_beside_a_librarys_thread_although_warnings_are_errors(command, tmp_path):
    events = (f"{{:process 0, :type :{kind}, :f :write, :value 1}}\n" for kind in ("invoke", "ok"))
    (tmp_path / "history.edn").write_text("".join(events))
    words = [sys.executable, "-W", "error", "-c", BESIDE_A_LIBRARYS_THREAD, *command.split()]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
