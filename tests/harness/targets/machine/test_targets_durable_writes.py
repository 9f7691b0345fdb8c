"""The model of a disk against Linux: `power` keeps whatever was made durable, and loses what was not."""

import asyncio
import sys
from random import Random

import pytest
from gauntlet.harness.targets.machine import strace_write_tracker
from gauntlet.harness.targets.machine.strace_disk_faults import Disk
from gauntlet.harness.tools.spawn import spawn

pytestmark = pytest.mark.integration

OLD, NEW = b"o" * 10, b"n" * 10
TAIL = "os.pwrite(plain, b'x', 20)"  # which nothing syncs
# The flags of `fd`, and how NEW gets behind OLD for good. Each has a file of its own.
DURABLE = {
    "fdatasync": ("0", "os.pwrite(fd, NEW, 10); os.fdatasync(fd)"),
    "another descriptor": ("0", "os.pwrite(fd, NEW, 10); os.fsync(plain)"),
    "O_DSYNC": ("os.O_DSYNC", "os.pwrite(fd, NEW, 10)"),
    "O_SYNC, opened later": ("0", "os.pwrite(os.open(name, os.O_RDWR | os.O_SYNC), NEW, 10)"),
    "a duplicate": ("os.O_DSYNC", "os.lseek(os.dup(fd), 10, 0); os.write(fd, NEW)"),
    "RWF_DSYNC": ("0", "write_with_rwf_dsync(fd, NEW, 10)"),
    "O_APPEND": ("os.O_APPEND", "os.pwrite(fd, NEW, 0); os.fsync(fd)"),
    "F_SETFL": ("0", "fcntl.fcntl(fd, fcntl.F_SETFL, os.O_APPEND); os.write(fd, NEW); os.fsync(fd)"),
    "a read": ("0", "os.read(fd, 4); os.readv(fd, [bytearray(6)]); os.write(fd, NEW); os.fsync(fd)"),
}
OF_ALL_FILES = {
    "syncfs": ("0", "os.pwrite(fd, NEW, 10); ctypes.CDLL(None).syncfs(1)"),
    "msync": ("0", "os.pwrite(fd, NEW, 10); mmap.mmap(fd, 0).flush()"),
}
UNSEEN = {
    "mmap": ("0", "os.ftruncate(fd, 20); m = mmap.mmap(fd, 0); m[10:] = NEW; m.flush()"),
    "sendfile": (
        "0",
        "os.sendfile(os.open(os.devnull, os.O_WRONLY), fd, None, 10); os.write(fd, NEW); os.fsync(fd)",
    ),
}
WRITER = """
import ctypes, fcntl, mmap, os, signal, time
def write_with_rwf_dsync(fd, data, offset):  # conda's Python has no os.RWF_DSYNC
    vector = (ctypes.c_void_p * 2)(ctypes.cast(data, ctypes.c_void_p), len(data))
    assert ctypes.CDLL(None).pwritev2(fd, vector, 1, ctypes.c_long(offset), 2) == len(data)
NEW, ways = {new!r}, {ways!r}
opened = [(name, os.open(name, 2 | eval(flags)), os.open(name, 2)) for name, (flags, _) in ways.items()]
print("ready", flush=True)
while "TracerPid:\\t0" in open("/proc/self/status").read():
    time.sleep(0.01)
for name, fd, plain in opened:
    exec(ways[name][1])
for name, fd, plain in opened:
    {tail}
print("done", flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


class Loses(Random):
    def choice(self, _fates):
        return "lost"


@pytest.mark.parametrize(
    ("ways", "left", "said"),
    [
        (DURABLE, b"", f"{len(DURABLE)} lost"),
        *(({name: way}, b"", "1 lost") for name, way in OF_ALL_FILES.items()),
        (UNSEEN, b"x", f"2 {strace_write_tracker.UNEXPLAINED}"),
    ],
)
def test_durable_bytes_outlast_the_power(ways, left, said, tmp_path):
    (data := tmp_path / "data").mkdir()
    for name in ways:
        (data / name).write_bytes(OLD)
    program = WRITER.format(new=NEW, ways={str(data / name): way for name, way in ways.items()}, tail=TAIL)

    async def lose_power():
        child = spawn([sys.executable, "-S", "-c", program], log := tmp_path / "log")
        while child.returncode is None and not (log.exists() and "ready" in log.read_text()):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        proof = await Disk(data, tmp_path / "trace").lose_power(child, 99, Loses())
        assert "done" in log.read_text()
        return proof

    assert asyncio.run(lose_power()) == said
    assert {name: (data / name).read_bytes() for name in ways} == dict.fromkeys(ways, OLD + NEW + left)
