"""A computation in a thread ends with its caller."""

import asyncio
import threading
import time

import pytest
from gauntlet.harness.tools.cancel_safe_asyncio import in_thread


def test_it_gives_the_result_or_the_error():
    assert asyncio.run(in_thread(lambda: 7)) == 7
    with pytest.raises(ZeroDivisionError):
        asyncio.run(in_thread(lambda: 1 / 0))


def test_a_cancelled_caller_interrupts_the_work_and_waits_for_its_cleanup():
    has_begun, ends = threading.Event(), []

    def compute():
        deadline = time.monotonic() + 30
        try:
            has_begun.set()
            while time.monotonic() < deadline:
                pass
        except KeyboardInterrupt:
            ends.append("interrupted")
            raise

    async def cancel():
        task = asyncio.create_task(in_thread(compute))
        await asyncio.to_thread(has_begun.wait)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert ends == ["interrupted"]

    asyncio.run(cancel())
