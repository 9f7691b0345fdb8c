"""Limits the time of checks and measures their memory. Checks have no clock or thread of their own."""

from __future__ import annotations

import ctypes
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

from gauntlet.checkers.run import Run

_SOON = 0.01  # seconds until an alarm that is overdue; 0 would turn it off


def limit(run: Run, seconds: float | None) -> None:
    """Sets the time limit for each check of the run. None means no limit."""
    run.clock, run.seconds, run.memory, run.within = time.monotonic, seconds, peak_memory, _within


class _OutOfTime(BaseException):
    """Interrupts a check that exceeds its time limit. It is not an Exception, so that the check does not
    catch it by accident.
    """


def _within[T](seconds: float, work: Callable[[], T]) -> T | None:
    """Returns the result of `work()`, or None if the call timed out and was interrupted.

    The timeout is a little longer than `seconds`, because a search watches the clock itself and needs time to
    report its progress.
    """
    seconds = min(1.25 * seconds + 2, 1e8)
    other_alarm_is_first = 0 < signal.getitimer(signal.ITIMER_REAL)[0] <= seconds
    gets_signals = threading.current_thread() is threading.main_thread()
    alarm = _by_signal if gets_signals and not other_alarm_is_first else _by_thread
    try:
        with alarm(seconds):
            return work()
    except _OutOfTime:
        return None


@contextmanager
def _by_signal(seconds: float) -> Iterator[None]:
    """Raises _OutOfTime in the block after `seconds`, by means of SIGALRM.

    This also interrupts a sleep or a regular expression match. A pending later alarm, such as
    pytest-timeout's, is restored with its original deadline.
    """
    begun, handler = time.monotonic(), signal.getsignal(signal.SIGALRM)

    def ring(number: int, frame: FrameType | None) -> None:
        if time.monotonic() - begun >= seconds or not callable(handler):
            raise _OutOfTime
        handler(number, frame)  # somebody else has sent the signal

    signal.signal(signal.SIGALRM, ring)
    left, interval = signal.setitimer(signal.ITIMER_REAL, seconds, 1)
    try:
        yield
    finally:
        if left:
            left = max(left - (time.monotonic() - begun), _SOON)
        signal.setitimer(signal.ITIMER_REAL, left, interval)
        signal.signal(signal.SIGALRM, handler or signal.SIG_DFL)


@contextmanager
def _by_thread(seconds: float) -> Iterator[None]:
    """Raises _OutOfTime in the block after `seconds`, by means of a timer thread.

    The exception only takes effect at the next line of Python code.
    """
    here = ctypes.c_ulong(threading.get_ident()), ctypes.py_object(_OutOfTime)
    (timer := threading.Timer(seconds, ctypes.pythonapi.PyThreadState_SetAsyncExc, here)).start()
    try:
        yield
    finally:
        timer.cancel()


def peak_memory() -> int:
    """Returns the peak resident memory of this process, in bytes. Linux reports KiB, and macOS bytes."""
    import resource  # Windows lacks it, and must be able to import this module.

    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024
