"""The power of a real member fails: what it acknowledged stays, unless it was told not to sync."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
import tracemalloc
from collections import Counter
from collections.abc import Callable, Coroutine
from concurrent import futures
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.base import POWER
from gauntlet.harness.targets.machine.clock import Clock
from gauntlet.harness.targets.machine.data_files import cut_short, flip_bit
from gauntlet.harness.targets.machine.restorable_file_backup import Copy
from gauntlet.harness.targets.machine.strace_write_tracker import Files
from gauntlet.harness.targets.machine.unsynced_file import FATES, File
from support.needs import need

Run = Callable[[Coroutine[Any, Any, None]], None]


async def missing(target: Target) -> int:
    """How many acknowledged writes a loss of power has taken; one that takes the whole store counts too."""
    member = target.members["m1"]
    acknowledged: list[bytes] = []
    off = False

    async def write() -> None:
        async with target.connect(member.direct, 5.0) as client:
            for number in range(10**6):
                if off:
                    return
                with suppress(RpcError):
                    await client.put(b"%d" % number, b"")
                    acknowledged.append(b"%d" % number)

    writer = asyncio.create_task(write())
    await support.until(lambda: len(acknowledged) >= 10, "ten answers")
    print(await member.lose_power(3))
    off = True
    await writer
    await member.restart()
    deadline = time.monotonic() + support.DEADLINE  # etcd never serves with a log that is behind its database
    while not await member.is_healthy():
        if member.pid is None or time.monotonic() > deadline:
            return len(acknowledged)
        await asyncio.sleep(0.05)
    async with target.connect(member.direct, 10.0) as client:
        there = {pair.key for pair in (await client.get(b"\0", b"\0")).kvs}
        lost = sum(key not in there for key in acknowledged)
        await client.delete(b"\0", b"\0")
    return lost


@pytest.mark.parametrize("synced", [True, False])
@pytest.mark.parametrize(
    "program",
    [
        pytest.param("reference", marks=pytest.mark.integration),
        pytest.param("etcd", marks=pytest.mark.nightly),
    ],
)
def test_only_what_was_not_synced_is_lost(tmp_path: Path, run: Run, program: str, synced: bool) -> None:
    spec = program if program == "reference" else f"etcd:{support.etcd()}"
    flags = () if synced else ("--unsafe-no-fsync",)
    options = TargetOptions(tmp_path, nodes=1, flags=flags, toxiproxy="embedded", start_timeout=200.0)
    target = create_target(spec, options)
    need("strace")
    assert target.can(POWER)

    async def main() -> None:
        async with target:
            lost = 0
            for _ in range(1 if synced else 12):
                lost = await missing(target)
                if lost:
                    break
            assert (lost == 0) == synced, lost

    run(main())


def files_of_a_process(*paths):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(b".")
        process.stdout.read(1)  # it has started, and opens nothing more
        return closing(Files.of(process.pid, paths))


def hexed(data):
    return "".join(f"\\x{byte:02x}" for byte in bytes(data))


def opening(path):
    return f'1 openat(AT_FDCWD, "{hexed(path)}", O_RDWR) = 3<{hexed(path)}>\n'


@pytest.mark.integration
def test_a_write_that_strace_tells_again_as_the_process_dies_is_not_done_twice(tmp_path):
    (path := tmp_path / "log").touch()
    write = f'write(3<{hexed(path)}>, "{hexed(b"ab")}", 2'
    with files_of_a_process(path) as files:
        files.follow(f"{opening(path)}11 {write}) = 2\n12 {write} <unfinished ...>\n13 {write}) = ?\n")
    files.files[path].sync()
    files.files[path].safe.restore(path)
    assert path.read_bytes() == b"ab"


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(20))
def test_a_file_on_disk_loses_what_one_in_memory_does(tmp_path, seed):
    random, path = Random(seed), tmp_path / "log"
    path.write_bytes(content := random.randbytes(2**20 - 900) + bytes(random.randrange(3000)))
    model, name, record = File(content), f"3<{hexed(path)}>", [opening(path)]
    for step in [*random.choices(("write", "write", "resize", "sync"), k=8), "write"]:
        at, data = 2**20 + random.randint(-2000, 2000), random.randbytes(700)
        if step == "write":
            model.write(at, data)
            record.append(f'1 pwrite64({name}, "{hexed(data)}", 700, {at}) = 700')
        elif step == "resize":
            model.resize(at)
            record.append(f"1 ftruncate({name}, {at}) = 0")
        else:
            model.sync()
            record.append(f"1 fsync({name}) = 0")
    with files_of_a_process(path) as files:
        path.write_bytes(model.read())
        files.lose_power("\n".join(record), Random(seed))
    model.lose_power(Random(seed), Counter())
    assert path.read_bytes() == model.read()
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.integration
def test_faults_of_the_disk_do_not_read_whole_files_into_memory(tmp_path):
    size, random = 16 * 2**20, Random(1)
    log, snapshot = tmp_path / "member/wal/0.wal", tmp_path / "member/snap/1.snap"
    for path in (log, snapshot):
        path.parent.mkdir(parents=True)
        path.write_bytes(((2**14 - 8).to_bytes(8, "little") + b"x" * (2**14 - 8)) * (size >> 14))
    tracemalloc.start()
    try:
        assert flip_bit(tmp_path, random).undo()
        assert cut_short(tmp_path, "snapshot", random).undo()
        with files_of_a_process(log, snapshot) as files:
            write = f'1 pwrite64(3<{hexed(log)}>, "{hexed(b"x")}", 1, 9) = 1'
            assert files.lose_power(opening(log) + write, random).keys() <= {*FATES}
        assert tracemalloc.get_traced_memory()[1] < size / 2
    finally:
        tracemalloc.stop()
    assert log.read_bytes() == snapshot.read_bytes()


@pytest.mark.integration
@pytest.mark.parametrize("replacements", range(4))
def test_a_replaced_file_does_not_get_the_old_ones_content(tmp_path, replacements):
    """File systems use inode numbers again."""
    database, new = tmp_path / "db", tmp_path / "new"
    database.write_bytes(b"old")
    with files_of_a_process(database) as files:
        database.write_bytes(b"olda")
        for _ in range(replacements):
            new.write_bytes(b"new")
            new.replace(database)
        fates = files.lose_power(
            rf'{opening(database)}1 pwrite64(3<{hexed(database)}>, "\x61", 1, 3) = 1', Random(1)
        )
    assert (database.read_bytes()[:3], fates.total()) == ((b"new", 0) if replacements else (b"old", 1))


@pytest.mark.integration
def test_a_change_of_the_clock_does_not_wake_a_member_whose_files_are_being_read(tmp_path, run, monkeypatch):
    target = create_target("reference", TargetOptions(tmp_path, nodes=1, proxied=False, start_timeout=200.0))
    need("strace")

    async def only_continue(clock, pid, paused):
        """Stands in for the patch, which some kernels forbid."""
        os.kill(pid, signal.SIGCONT)

    monkeypatch.setattr(Clock, "show", only_continue)
    read_files, changes, has_waited = Files.of, [], []

    async def lose_power():
        loop = asyncio.get_running_loop()

        def change_the_clock_and_read(pid, paths):
            changes.append(
                asyncio.run_coroutine_threadsafe(target.members["m1"].clock.set_clock(10, 1), loop)
            )
            finished, _ = futures.wait(changes, timeout=0.3)
            has_waited.append(not finished)
            return read_files(pid, paths)

        monkeypatch.setattr(Files, "of", change_the_clock_and_read)
        async with target:
            await target.members["m1"].lose_power(0)
            await asyncio.wrap_future(changes[0])

    run(lose_power())
    assert has_waited == [True]


@pytest.mark.parametrize("seed", range(10))
def test_a_copy_has_all_that_was_written_between_holes(tmp_path, seed):
    random, path, size = Random(seed), tmp_path / "log", 2**20
    with path.open("wb") as file:
        file.truncate(size)
        for _ in range(seed):
            os.pwrite(file.fileno(), random.randbytes(random.randrange(9000)), random.randrange(size))
    copy = Copy(path)
    copy.restore(tmp_path / "restored")
    assert copy.equals(path)
    assert (tmp_path / "restored").read_bytes() == path.read_bytes()
