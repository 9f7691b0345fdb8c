"""Handles Ctrl-C, SIGTERM and SIGHUP. Their effect depends on what there is to clean up.

1. While modules are loaded or a history is checked, nothing needs cleanup, and the process exits at once
   (`leave`). An exception would be unreliable there: it can be raised in a half-done import or in a callback
   of the garbage collector, and end as a traceback or be lost.
2. While a cluster runs, the run is asked to stop (`progress.Stop`); a second signal changes nothing.
3. Elsewhere they raise KeyboardInterrupt (`interrupted`), so that every `finally` runs.

A signal that the parent process has set to be ignored (nohup, a background job) stays ignored.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

EXIT_CODE = 3
SIGNALS: tuple[signal.Signals, ...] = (signal.SIGINT, signal.SIGTERM)
if hasattr(signal, "SIGHUP"):  # Windows lacks it
    SIGNALS += (signal.SIGHUP,)


def answer(
    act: Callable[[], object], signals: Iterable[signal.Signals] = SIGNALS
) -> dict[signal.Signals, Any]:
    """Installs `act` as the handler of these signals, except ignored ones, and returns the previous handlers.

    `act` is called in the main thread, and may interrupt it anywhere.
    """

    def handle(_number: int, _frame: FrameType | None) -> None:
        act()

    before = {number: signal.getsignal(number) for number in signals}
    caught = {number: was for number, was in before.items() if was is not signal.SIG_IGN}
    for number in caught:
        signal.signal(number, handle)
    return caught


@contextmanager
def answered_by(act: Callable[[], object], signals: Iterable[signal.Signals] = SIGNALS) -> Iterator[None]:
    """Makes `act` the handler of these signals during the `with` block, then restores the previous
    handlers.
    """
    before = answer(act, signals)
    try:
        yield
    finally:
        for number, was in before.items():
            signal.signal(number, was)


def ignore() -> None:
    """Ignores SIGINT, SIGTERM and SIGHUP, in a process that leaves them to its parent or is about to exit."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def leave(words: str = "interrupted", terminal: str = "") -> Callable[[], None]:
    """Returns a signal handler that exits the process at once, with `words` as one line on stderr.

    `terminal` is written to stdout first, to restore the terminal's state.
    """
    owner = os.getpid()

    def act() -> None:
        if os.getpid() == owner:  # else this is a worker process, and its parent says it
            _end_workers()
            os.write(1, terminal.encode())
            os.write(2, f"gauntlet: {words}\n".encode())
        os._exit(EXIT_CODE)

    return act


def _end_workers() -> None:
    """Kills the multiprocessing workers, which would not notice that their parent has exited."""
    if "multiprocessing" in sys.modules:
        from multiprocessing import active_children

        for child in active_children():
            child.kill()


def interrupted() -> None:
    raise KeyboardInterrupt
