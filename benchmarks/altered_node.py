"""The node with one known difference in its speed or its memory. calibration.py compares them.

python benchmarks/altered_node.py ALTERATION [FLAG ...]
"""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

MORE_CPU = 0.0002  # seconds for a put
SLOWER_SYNC = 0.002  # seconds
STALL, SYNCS_PER_STALL = 0.5, 300  # seconds, and how rare that is
TIMER_WORK, TIMER_PERIOD = 0.1, 0.5  # seconds
MORE_MEMORY = 200_000_000  # bytes
SLOW_AFTER_SUSPENSION = 2.0  # seconds


def _spin(seconds: float) -> None:
    end = time.thread_time() + seconds
    while time.thread_time() < end:
        pass


def _before_each_sync(action: Callable[[], None]) -> None:
    sync = os.fdatasync

    def altered(descriptor: Any) -> None:
        action()
        sync(descriptor)

    os.fdatasync = altered


def _before_each_put(action: Callable[[], None]) -> None:
    """The action runs on the event loop of every member, when that applies the put."""
    from gauntlet.reference.mvcc import store

    put = store.Store.put

    def altered(*arguments: Any, **named: Any) -> Any:
        action()
        return put(*arguments, **named)

    store.Store.put = altered  # type: ignore[method-assign]


def _stall_rarely() -> None:
    count = itertools.count(1)

    def stall() -> None:
        if next(count) % SYNCS_PER_STALL == 0:
            time.sleep(STALL)

    _before_each_sync(stall)


def _defer_work(seconds: float) -> None:
    def defer() -> None:
        asyncio.get_running_loop().call_later(seconds, _spin, MORE_CPU)

    _before_each_put(defer)


def _work_on_a_timer() -> None:
    puts = itertools.count()

    def work() -> None:
        asyncio.get_running_loop().call_later(TIMER_PERIOD, work)
        _spin(TIMER_WORK)

    def start_once() -> None:
        if not next(puts):
            work()

    _before_each_put(start_once)


def _hold_memory() -> None:
    global _ballast
    _ballast = b"x" * MORE_MEMORY


def _react_to_suspension() -> None:
    resumptions: list[float] = []
    signal.signal(signal.SIGCONT, lambda *_: resumptions.append(time.monotonic()))

    def slow_down() -> None:
        if resumptions and time.monotonic() < resumptions[-1] + SLOW_AFTER_SUSPENSION:
            _spin(MORE_CPU)

    _before_each_put(slow_down)


_ballast = b""
ALTERATIONS: dict[str, Callable[[], None]] = {
    "none": lambda: None,
    "more-cpu": partial(_before_each_put, partial(_spin, MORE_CPU)),
    "slower-sync": partial(_before_each_sync, partial(time.sleep, SLOWER_SYNC)),
    "stalls": _stall_rarely,
    "deferred-briefly": partial(_defer_work, 0.05),
    "deferred-long": partial(_defer_work, 0.3),
    "timer": _work_on_a_timer,
    "more-memory": _hold_memory,
    "reacts-to-suspension": _react_to_suspension,
}

if __name__ == "__main__":
    ALTERATIONS[sys.argv.pop(1)]()
    from gauntlet.reference.server.main import main

    sys.exit(main())
