"""strace under a process of ours: its writes fail or take long, and nobody else's do."""

from __future__ import annotations

import asyncio
import errno
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest
import support
from gauntlet.harness.targets.machine.strace_disk_faults import Disk
from gauntlet.harness.tools.spawn import Child, spawn

pytestmark = [pytest.mark.integration, pytest.mark.needs("strace")]

# Writes to two files, and says how each write ended.
PROGRAM = """
import os, sys, time
files = [os.open(name, os.O_CREAT | os.O_WRONLY) for name in sys.argv[1:]]
while True:
    said = []
    for file in files:
        try:
            os.write(file, b"x")
            os.fdatasync(file)
            said.append("ok")
        except OSError as error:
            said.append(str(error.errno))
    print(*said, flush=True)
    time.sleep(0.02)
"""


def said(log: Path) -> list[str]:
    return log.read_text().splitlines() if log.exists() else []


async def says(log: Path, line: str) -> None:
    """From now on, within the deadline."""
    seen = len(said(log))
    async with asyncio.timeout(60):
        while line not in said(log)[seen:]:  # noqa: ASYNC110 - one has to look
            await asyncio.sleep(0.02)


@asynccontextmanager
async def writing(
    folder: Path, *others: Path, program: str = PROGRAM
) -> AsyncIterator[tuple[Disk, Child, Path]]:
    """The program at work on a file of its disk, and on others; and where it prints."""
    data, log = folder / "data", folder / "log"
    data.mkdir()
    disk = Disk(data, folder / "m1.strace")
    child = spawn([sys.executable, "-c", program, str(data / "db"), *map(str, others)], log)
    try:
        yield disk, child, log
    finally:
        await disk.undisturbed()
        await child.stop(0)


def test_writes_fail_until_they_are_left_alone(tmp_path: Path) -> None:
    async def main() -> None:
        async with writing(tmp_path, tmp_path / "other") as (disk, child, log):
            await says(log, "ok ok")
            await disk.fail(child.pid, errno.ENOSPC)
            await says(log, f"{errno.ENOSPC} ok")
            assert disk.counts().refused > 0
            await disk.undisturbed()
            await says(log, "ok ok")
            await disk.slow(child.pid, 10)
            while not disk.counts().slowed:
                await says(log, "ok ok")

    asyncio.run(main())


# Writes without a pause, and says when one fails, and when one no longer does.
RESTLESS = """
import os, sys
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
failing = True
while True:
    try:
        os.pwrite(file, b"x", 0)
        if failing:
            print("ok", flush=True)
        failing = False
    except OSError:
        print("refused", flush=True)
        failing = True
"""


def test_a_write_that_fails_as_the_disk_is_mended_is_counted(tmp_path: Path) -> None:
    """A member that ends of a write that nobody counted would be blamed for it."""

    async def main() -> None:
        async with writing(tmp_path, program=RESTLESS) as (disk, child, log):
            for _ in range(30):  # one time in six it is in the middle of one
                await support.until(lambda: said(log)[-1:] == ["ok"], "a write")
                await disk.fail(child.pid, errno.EIO)
                await says(log, "refused")
                await disk.undisturbed()
            await support.until(lambda: said(log)[-1:] == ["ok"], "a write")
            assert disk.counts().refused == said(log).count("refused")

    asyncio.run(main())


def test_of_two_faults_that_come_at_once_the_later_holds(tmp_path: Path) -> None:
    async def main() -> None:
        async with writing(tmp_path) as (disk, child, log):
            await says(log, "ok")
            await asyncio.gather(disk.slow(child.pid, 10), disk.fail(child.pid, errno.EIO))
            await says(log, str(errno.EIO))

    asyncio.run(main())


@pytest.mark.parametrize("held", ["its output", "its syncs"])
def test_a_process_waits_while_something_is_held(held: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with writing(tmp_path) as (disk, child, log):
            await says(log, "ok")
            await (disk.hold_log(child.pid, log) if held == "its output" else disk.stall(child.pid))
            await support.until(lambda: disk.counts().held, "a call that waits")
            lines = said(log)
            await asyncio.sleep(0.2)  # ten lines, else
            assert said(log) == lines
            await (disk.not_slow() if held == "its output" else disk.undisturbed())
            await says(log, "ok")

    asyncio.run(main())


@pytest.mark.parametrize("named", ["db", "log"])
def test_only_the_syncs_of_the_file_that_is_named_are_delayed(named: str, tmp_path: Path) -> None:
    async def main() -> None:
        async with writing(tmp_path) as (disk, child, log):
            await says(log, "ok")
            await disk.delay_syncs(child.pid, tmp_path / "data" / named, 10)
            for _ in range(3):
                await says(log, "ok")
            assert (disk.counts().held > 0) == (named == "db")

    asyncio.run(main())


# Appends numbers to one file and syncs each; to the other it writes the same, and never syncs.
WRITER = """
import os, sys
synced, unsynced = (os.open(name, os.O_CREAT | os.O_WRONLY | os.O_APPEND) for name in sys.argv[1:])
for number in range(10**6):
    line = b"%d\\n" % number
    os.write(unsynced, line)
    os.write(synced, line)
    os.fdatasync(synced)
    print(number, flush=True)
"""


def test_a_loss_of_power_takes_only_what_was_not_synced(tmp_path: Path) -> None:
    missing = []

    async def lose_power(folder: Path, seed: int) -> None:
        data, log = folder / "data", folder / "log"
        data.mkdir(parents=True)
        disk = Disk(data, folder / "m1.strace")
        child = spawn([sys.executable, "-c", WRITER, str(data / "synced"), str(data / "unsynced")], log)
        try:
            await says(log, "10")
            print(await disk.lose_power(child, 3, Random(seed)))
            numbers = [str(number) for number in range(len(said(log)))]
            assert (data / "synced").read_text().splitlines()[: len(numbers)] == numbers
            missing.append(len(numbers) - (data / "unsynced").read_bytes().count(b"\n"))
            assert child.returncode == -signal.SIGKILL
        finally:
            await child.stop(0)

    async def main() -> None:
        for seed in range(4):  # each has another fate
            await lose_power(tmp_path / str(seed), seed)

    asyncio.run(main())
    assert min(missing) <= 0 < max(missing), missing
