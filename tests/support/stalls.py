"""The time in which the machine itself stood still, so that a test does not blame it on the program.

A virtual machine's host takes its cores away in bursts, and holds up its disk. The kernel counts the first as
steal time. The second shows in a small file that is synced again and again.
"""

import os
import threading
import time
from bisect import bisect_left, bisect_right

import psutil

INTERVAL = 0.02  # seconds between two samples
SLOW_SYNC = 0.03  # seconds


def stolen():
    return getattr(psutil.cpu_times(), "steal", 0.0)


class Stalls:
    """Samples while it is entered. Times are those of `time.monotonic`."""

    def __init__(self, folder):
        self._path = folder / "synced"
        self._times, self._totals = [time.monotonic()], [0.0]
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._sample)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()

    def between(self, begin, end):
        """Seconds of stalls in the samples that overlap this time."""
        first = max(0, bisect_right(self._times, begin) - 1)
        last = min(len(self._times) - 1, bisect_left(self._times, end))
        return self._totals[last] - self._totals[first]

    def _sample(self):
        steal = stolen()
        with self._path.open("wb", buffering=0) as file:
            while not self._stop.wait(INTERVAL):
                begun = time.monotonic()
                os.pwrite(file.fileno(), b"x", 0)
                os.fsync(file.fileno())
                now, before, steal = time.monotonic(), steal, stolen()
                sync = now - begun if now - begun > SLOW_SYNC else 0.0
                self._totals.append(self._totals[-1] + max(steal - before, sync))
                self._times.append(now)
