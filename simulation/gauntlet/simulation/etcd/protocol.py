"""A process of instrumented etcd, which moves only when it is given a step.

A step goes to its standard input: both clocks (ns), the size of the frames that follow, flags, and the errno
with which writes fail. It responds with frames, in the order in which things happened. A frame is a kind, an
ID, a number and data:

       to etcd                               from etcd
    L                                        listen at the address
    A  accepted by the listener `number`
    D  dialed, from this address             dial the address
    W  received                              send
    E  end of input
    F  whether the send buffer is full
    C  failed, with errno `number`           close
    K                                        set this option of keep-alive probes to `number`
    a  arm the trap for visit `number`
    n                                        this site has had `number` visits
    P                                        this stack stands in the trap, until an `s` with the ID;
                                             with an errno in that, its file operation fails
    T  SIGTERM
    s  the sync is done, with errno `number` fsync; `number` is the ID for the response (d: fdatasync)
    e                                        a trap has made a sync of this file fail
    o c w t                                  open with flags, close, write at an offset, truncate
    m u r                                    mkdir, unlink or rmdir, rename
    f h                                      a write was refused; a line of the log waits
    g                                        a line of the log
    !                                        the real disk is full
    .                                        the step is over; `number` is when the next is due, 0 if at once
"""

from __future__ import annotations

import os
import select
import signal
import struct
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

STEP: Final = struct.Struct("<qqIBxH")
FRAME: Final = struct.Struct("<cIqI")
DELAY_LOCKS, HOLD_LOG, _DUMP = 1, 2, 4
SPIN_SECONDS = 10.0  # of CPU in one step; wall time would depend on the load of the machine
_EXIT_SECONDS: Final = 60.0
_RUNTIME: Final = {
    "GOMAXPROCS": "1",
    "GODEBUG": "asyncpreemptoff=1,containermaxprocs=0,updatemaxprocs=0",
    "GOGC": "off",  # the hooks collect between steps
    "GOMEMLIMIT": "4GiB",  # for a step that never ends
    "TZ": "UTC",
    "TMPDIR": ".",
}

Frame = tuple[bytes, int, int, bytes]


class Child:
    def __init__(
        self, binary: Path, flags: Sequence[str], environment: Mapping[str, str], data: Path
    ) -> None:
        self.spun = False
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `end`
        self._errors_read = 0
        self._process = subprocess.Popen(
            ["etcd", *flags],
            executable=binary.absolute(),
            env={**environment, **_RUNTIME},
            cwd=data,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            bufsize=0,
            process_group=0,  # Ctrl-C is for the harness
        )
        assert self._process.stdin
        assert self._process.stdout
        self._input, self._output = self._process.stdin, self._process.stdout
        self._poll = select.poll()
        self._poll.register(self._output, select.POLLIN)

    def step(self, step: bytes) -> tuple[list[Frame], int | None]:
        """Lets the simulated etcd process run once, by sending it `step`: the clock times and its pending
        input.

        Returns the frames that report what it did, such as network and file operations, and the time at which
        it must run next. The time is None if the process has exited.
        """
        try:
            while step:
                step = step[self._input.write(step) :]
        except BrokenPipeError:
            return [], None
        frames: list[Frame] = []
        data, at, head, unpack = b"", 0, FRAME.size, FRAME.unpack_from
        while more := self._read():
            data, at = data[at:] + more, 0
            while at + head <= len(data):
                kind, id, number, size = unpack(data, at)
                if kind == b".":
                    return frames, number
                if (end := at + head + size) > len(data):
                    break
                frames.append((kind, id, number, data[at + head : end]))
                at = end
        return frames, None

    def _read(self) -> bytes:
        began = None
        while not self._poll.poll(200):
            used = self._cpu_seconds()
            began = used if began is None else began
            if used - began > SPIN_SECONDS:
                self._process.send_signal(
                    signal.SIGKILL if self.spun else signal.SIGQUIT
                )  # prints the stacks
                self.spun, began = True, used
        return self._output.read(1 << 16)

    def _cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self._process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def goroutines(self) -> str:
        self.step(STEP.pack(0, 0, 0, _DUMP, 0))
        return self.printed()

    def printed(self) -> str:
        """Returns what Go's runtime has printed on stderr since the last call, such as a panic or stack
        traces.
        """
        self._errors.seek(self._errors_read)
        text = self._errors.read()
        self._errors_read += len(text)
        return text.decode(errors="replace")

    def wait(self) -> int:
        return self._process.wait()

    def end(self, gently: bool) -> None:
        """Ends the etcd process, without running any more of etcd's own code.

        With `gently`, the process first gets time to save its coverage counters.
        """
        self._input.close()
        self._output.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_SECONDS if gently else 0.0)
        self._process.kill()
        self._process.wait()
        self._errors.close()
