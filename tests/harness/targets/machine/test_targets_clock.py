"""A clock that is wrong for one process of ours, and right again afterwards."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.harness.targets.machine import clock
from gauntlet.harness.targets.machine.clock import Clock, missing_for_clocks
from gauntlet.harness.targets.machine.strace_disk_faults import Disk
from gauntlet.harness.tools.spawn import spawn
from support.needs import need

pytestmark = pytest.mark.integration

DAY = 86_400.0
SOURCE = Path(__file__).with_name("clock.s")
# Says how far its clocks are from those of the system, which it asks past the vDSO.
PROGRAM = """
import ctypes, time
syscall, spec = ctypes.CDLL(None).syscall, (ctypes.c_long * 2)()
def ahead(clock):
    syscall(228, clock, spec)
    return time.clock_gettime(clock) - spec[0] - spec[1] / 1e9
while True:
    before, now, after = time.time(), ctypes.CDLL(None).time(None), time.time()
    seconds = min(abs(now - int(each)) for each in (before, after))  # the clock may jump between them
    print(ahead(0), ahead(1), time.clock_gettime(2) < 1000, seconds, flush=True)
    time.sleep(0.01)
"""


@pytest.mark.skipif(missing_for_clocks() is not None, reason="the clocks of processes cannot be changed here")
@pytest.mark.parametrize("disk_fault", [False, True])
def test_a_clock_jumps_and_runs_slow_for_one_process(tmp_path: Path, disk_fault: bool) -> None:
    if disk_fault:
        need("strace")
    log = tmp_path / "log"

    async def says(expected: Callable[[float, float], bool]) -> None:
        """From now on, within the deadline."""
        seen = len(log.read_text().splitlines()) if log.exists() else 0
        async with asyncio.timeout(60):
            while True:
                lines = log.read_text().splitlines() if log.exists() else []
                for line in lines[seen:-1]:
                    wall, steady, used, seconds = line.split()
                    assert (used, abs(int(seconds)) <= 1) == ("True", True), "of the process itself; time(2)"
                    if expected(float(wall), float(steady)):
                        return
                await asyncio.sleep(0.01)

    async def main() -> None:
        ours, child = Clock(), spawn([sys.executable, "-c", PROGRAM], log)
        disk = Disk(tmp_path, tmp_path / "trace")
        try:
            await child.begun()
            if disk_fault:
                await disk.stall(child.pid)
            await says(lambda wall, steady: abs(wall) < 0.5 and abs(steady) < 0.5)
            ours.ahead = -DAY
            await ours.show(child.pid)
            await says(lambda wall, steady: abs(wall + DAY) < 0.5 and abs(steady) < 0.5)
            ours.ahead, ours.rate = DAY, 0.5
            await ours.show(child.pid)
            await says(lambda wall, steady: wall < DAY - 1 and steady < -1)
            assert abs(time.time() - time.clock_gettime(time.CLOCK_REALTIME)) < 60  # not ours
            ours.ahead, ours.rate = 0.0, 1.0
            await ours.show(child.pid)
            await says(lambda wall, steady: abs(wall) < 0.5 and abs(steady) < 0.5)
        finally:
            await disk.undisturbed()
            await child.stop(0)

    asyncio.run(main())


@pytest.mark.skipif(
    not (missing_for_clocks() is None and shutil.which("as") and shutil.which("objcopy")),
    reason="there is no assembler",
)
def test_the_code_is_what_its_source_says(tmp_path: Path) -> None:
    made, code = tmp_path / "clock.o", tmp_path / "clock"
    subprocess.run(["as", SOURCE, "-o", made], check=True)
    subprocess.run(["objcopy", "-O", "binary", "-j", ".text", made, code], check=True)
    assert code.read_bytes() == bytes(clock._SETTING.size) + clock._CODE
