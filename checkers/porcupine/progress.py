"""The messages that both command-line tools print when a check takes long or runs out of memory."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

FIRST_SECONDS = 5.0  # the pauses then double
LONGEST_PAUSE = 60.0
OUT_OF_MEMORY = (
    "out of memory. Check a shorter history, split it by key, or raise the memory limit of this process"
)


@contextmanager
def progress(operations: int, budget: float | None) -> Iterator[None]:
    """Prints a progress line to stderr at growing intervals while the block runs. `budget` is in seconds."""
    done, begun = threading.Event(), time.monotonic()
    advice = "--budget SECONDS limits the search" if budget is None else f"--budget is {budget:g} s"

    def report() -> None:
        pause = FIRST_SECONDS
        with suppress(MemoryError, OSError):
            while not done.wait(pause):
                spent = f"{time.monotonic() - begun:.0f} s"
                print(f"still checking {operations:,} operations after {spent}; {advice}", file=sys.stderr)
                pause = min(2 * pause, LONGEST_PAUSE)

    reporter = threading.Thread(target=report, daemon=True)
    with suppress(RuntimeError):  # no memory for a thread: the check may still fit
        reporter.start()
    try:
        yield
    finally:
        done.set()
        if reporter.is_alive():
            reporter.join()
