"""Makes the clocks of one running local process jump or run slow, by patching its vDSO.

Programs read the time without a system call, from code that the kernel maps into every process (vdso(7)).
Those pages become private to a process once they are written to, as debuggers do for breakpoints. So each
time function there is overwritten with a jump to our replacement, which makes the system call and adjusts the
result. Go programs read their clocks there too. They have no libc, so libfaketime does not affect them. A
time namespace shifts only the clocks that count from boot, and only before a process starts.

Rules:
1. Only the wall clock jumps. It and the clocks that count from boot can run slower, but never faster: the
   latter would have to go backwards to return to the correct time, which they must not.
2. Times that the kernel itself handles, such as file timestamps, are unchanged. A sleep for a duration takes
   that long, but a sleep until a deadline on a slow clock, as in time.sleep, ends too early.
3. The patch is undone when the time is correct again.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import platform
import signal
import struct
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.tools.process_info import missing_for_attaching

# Machine code, assembled from tests/harness/targets/machine/clock.s. Before it come four numbers (_SETTING).
_CODE: Final = bytes.fromhex(
    "b8e40000000f0585c0756983ff1f7764ba210800000fa3fa7216bad20000000fa3fa73504531c94c8b15c2ffffff"
    "eb0e4c8b0da9ffffff4c8b15aaffffff48690600ca9a3b480346084901c14c29d0480faf05a1ffffff48c1f80a49"
    "29c14c89c831d2b900ca9a3b48f7f14889064889560831c0c34885ff741c4889fe31ffe87cffffff488b460831d2"
    "b9e803000048f7f14889460831c0c3574883ec104889e631ffe858ffffff488b04244883c4105f4885ff74034889"
    "07c3"
)
# ns that the time of day is moved by; since when it, and what counts from the boot, are slow (ns of each); by
# how many 1024ths.
_SETTING: Final = struct.Struct("<qqqq")
_FUNCTIONS: Final = {"__vdso_clock_gettime": 0x20, "__vdso_gettimeofday": 0x95, "__vdso_time": 0xB9}
_JUMP: Final = struct.Struct("<Bi")
_SECONDS: Final = 5.0  # until all threads stand still


class _Vdso(NamedTuple):
    """The layout of the vDSO. It is the same in every process of a machine, apart from its base address."""

    functions: dict[int, int]  # where they begin, and which of our functions takes the place
    begins: dict[int, bytes]  # what stands there
    room: int  # behind all that it holds


@cache
def _vdso() -> _Vdso | None:
    """Returns the layout of the vDSO, or None if our code does not fit into it or it cannot be written."""
    try:
        library = ctypes.CDLL("linux-vdso.so.1")
        start, end = _place(os.getpid())
        with Path("/proc/self/mem").open("r+b", buffering=0) as memory:
            memory.seek(start)
            content = memory.read(end - start)
            room = len(content.rstrip(b"\0")) + 64 & ~15
            if room + _SETTING.size + len(_CODE) > len(content):
                return None
            memory.seek(start + room)
            memory.write(bytes(8))  # as there are already
        functions = {
            (ctypes.cast(getattr(library, name), ctypes.c_void_p).value or 0) - start: ours
            for name, ours in _FUNCTIONS.items()
        }
    except OSError, AttributeError, StopIteration:
        return None
    return _Vdso(functions, {at: content[at : at + _JUMP.size] for at in functions}, room)


def missing_for_clocks() -> str | None:
    """Returns what this machine lacks to change the clocks of a member, or None."""
    if sys.platform != "linux" or platform.machine() != "x86_64" or sys.maxsize < 1 << 32:
        return "Linux on x86-64"
    if missing := missing_for_attaching():
        return missing
    if _vdso() is None:
        return "a kernel that lets Gauntlet patch a member's vDSO"
    return None


class Clock:
    """The offset and rate of one member's clock, which can be applied to whichever process the member
    runs.
    """

    def __init__(self) -> None:
        self.ahead = 0.0
        self.rate = 1.0
        self.stops: list[tuple[float, float]] = []  # of the process, in the event loop's time

    @property
    def right(self) -> bool:
        return (self.ahead, self.rate) == (0.0, 1.0)

    async def show(self, pid: int, paused: Callable[[], bool] = lambda: False) -> None:
        """Patches the process so that it reads this clock. Raises TargetError if the process is gone.

        The process is stopped during the patch, and stays stopped afterwards if `paused()` is then true.
        """
        if missing := missing_for_clocks():
            raise TargetError(f"changing a clock needs {missing}")
        vdso = _vdso()
        assert vdso is not None
        now = asyncio.get_running_loop().time
        stopped_at = now()
        try:
            try:
                await _until_outside(pid, vdso, rewritten=not self.right)
                self._write(pid, vdso)
            finally:
                if not paused():
                    os.kill(pid, signal.SIGCONT)
                    self.stops.append((stopped_at, now()))
        except (OSError, StopIteration) as error:
            raise TargetError(f"the clock of process {pid} cannot be changed: {error}") from error

    def _write(self, pid: int, vdso: _Vdso) -> None:
        start, _ = _place(pid)
        slow = round((1 - self.rate) * 1024)
        setting = _SETTING.pack(round(self.ahead * 1e9), time.time_ns(), time.monotonic_ns(), slow)
        with Path(f"/proc/{pid}/mem").open("r+b", buffering=0) as memory:
            if not self.right:
                memory.seek(start + vdso.room)
                memory.write(setting + _CODE)
            for at, ours in vdso.functions.items():
                memory.seek(start + at)
                jump = _JUMP.pack(0xE9, vdso.room + ours - at - _JUMP.size)
                memory.write(vdso.begins[at] if self.right else jump)


def _place(pid: int) -> tuple[int, int]:
    """Returns the start and end address of the process's vDSO. Raises StopIteration if it has none."""
    maps = Path(f"/proc/{pid}/maps").read_text(encoding="utf-8", errors="replace").splitlines()
    start, _, end = next(line for line in maps if line.endswith("[vdso]")).split()[0].partition("-")
    return int(start, 16), int(end, 16)


def stands(pid: int) -> bool:
    """Returns whether all threads of the process are stopped: in state T, or t under strace (disk faults)."""
    return all(stat.rpartition(")")[2].split()[0] in "Tt" for stat in of_threads(pid, "stat"))


def of_threads(pid: int, file: str) -> Iterator[str]:
    """Yields the content of this /proc file for each thread of the process, skipping threads that exit."""
    for path in Path(f"/proc/{pid}/task").glob(f"*/{file}"):
        with suppress(OSError):
            yield path.read_text(encoding="utf-8", errors="replace")


async def _until_outside(pid: int, vdso: _Vdso, rewritten: bool) -> None:
    """Stops the process at a moment when no thread is executing vDSO code that is about to be overwritten.

    Unless our injected code is to be `rewritten`, threads may be stopped inside that code. Under strace they
    nearly always are, at its system call.
    """
    deadline = time.monotonic() + _SECONDS
    os.kill(pid, signal.SIGSTOP)
    while not stands(pid) or _within(pid, vdso, rewritten):
        if time.monotonic() > deadline:
            raise TargetError(f"process {pid} is not paused")
        if stands(pid):
            os.kill(pid, signal.SIGCONT)
            await asyncio.sleep(0.001)
        os.kill(pid, signal.SIGSTOP)  # also when a pause has just ended
        await asyncio.sleep(0.001)


def _within(pid: int, vdso: _Vdso, ours_too: bool) -> bool:
    start, end = _place(pid)
    for thread in of_threads(pid, "syscall"):
        counter = thread.split()[-1]
        at = int(counter, 16) - start if counter.startswith("0x") else 0
        in_a_jump = any(begin < at < begin + _JUMP.size for begin in vdso.functions)
        if in_a_jump or (ours_too and vdso.room <= at < end - start):
            return True
    return False
