"""Ctrl-C, SIGTERM and SIGHUP: what they do depends on what there is to clean up.

1. While modules are loaded and while a history is judged there is nothing: the process ends at once
   (`leave`). An exception would be no way out there. It can come up in an import half done, or in a callback
   of the garbage collector, and end as a traceback or be lost.
2. While a cluster runs, the run is asked to stop (`observer.Stop`); a second signal changes nothing.
3. Elsewhere they are KeyboardInterrupt (`interrupted`), so that every `finally` does its work.

A signal that whoever started us wants ignored (nohup, a background job) stays ignored.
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
    """From now on `act` is called in the main thread, between any two steps of it, for each signal. Gives
    what was done before."""

    def handle(_number: int, _frame: FrameType | None) -> None:
        act()

    before = {number: signal.getsignal(number) for number in signals}
    caught = {number: was for number, was in before.items() if was is not signal.SIG_IGN}
    for number in caught:
        signal.signal(number, handle)
    return caught


@contextmanager
def answered_by(act: Callable[[], object], signals: Iterable[signal.Signals] = SIGNALS) -> Iterator[None]:
    """The same for a while."""
    before = answer(act, signals)
    try:
        yield
    finally:
        for number, was in before.items():
            signal.signal(number, was)


def ignore() -> None:
    """For processes that leave signals to their parent, and for the end of this one."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def leave(words: str = "interrupted", terminal: str = "") -> Callable[[], None]:
    """Ends the process with one line on stderr; `terminal` goes to stdout first, to set that right."""
    owner = os.getpid()

    def act() -> None:
        if os.getpid() == owner:  # else this is a worker process, and its parent says it
            _end_workers()
            os.write(1, terminal.encode())
            os.write(2, f"gauntlet: {words}\n".encode())
        os._exit(EXIT_CODE)

    return act


def _end_workers() -> None:
    """Processes of a pool do not notice that their parent has gone."""
    if "multiprocessing" in sys.modules:
        from multiprocessing import active_children

        for child in active_children():
            child.kill()


def interrupted() -> None:
    raise KeyboardInterrupt
