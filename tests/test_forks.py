"""A test may fork, whatever the tests before it have left."""

import asyncio
import gc
from multiprocessing import get_context

import grpc
import pytest


@pytest.mark.integration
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
