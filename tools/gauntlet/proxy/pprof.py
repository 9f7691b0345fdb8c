"""--enable-pprof: profiles of this Python process, at Go's paths and in the format of `go tool pprof`.

Nothing is measured until a profile is asked for. The format is profile.proto of github.com/google/pprof.
"""

from __future__ import annotations

import asyncio
import gzip
import signal
import sys
import time
import traceback
import tracemalloc
from collections import Counter
from pathlib import PurePath
from types import FrameType
from typing import Any

from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error

PATH = "/debug/pprof"
SAMPLE_SECONDS = 0.01  # of CPU time
DEFAULT_SECONDS, MAX_SECONDS = 30, 3600
HEAP_FRAMES = 8

_INDEX = b"""profile?seconds=30  where CPU time is spent
heap?seconds=30     memory that is allocated in that time and still held at its end
goroutine           where asyncio's tasks wait
cmdline             the command line

Profiles are for `go tool pprof`. With debug=1 they are text.
"""
_UNITS = {
    "profile": ("cpu", "nanoseconds"),
    "heap": ("inuse_space", "bytes"),
    "goroutine": ("tasks", "count"),
}

Location = tuple[str, str, int]  # function, file, line
Samples = Counter[tuple[Location, ...]]  # by stack, innermost first


class Profiles:
    """Serves the /debug/pprof pages.

    Its event loop must run in the main thread, which alone receives signals.
    """

    def __init__(self) -> None:
        self._measuring = asyncio.Lock()

    async def serve(self, request: HttpRequest, responder: HttpResponder) -> None:
        """Handles a request below /debug/pprof, taking a profile if needed.

        Cancelling the task stops the profiling.
        """
        name = request.path.removeprefix(PATH).removeprefix("/")
        if not name:
            responder.send(200, _INDEX)
        elif name == "cmdline":
            responder.send(200, "\0".join(sys.argv).encode(errors="replace"))
        elif name not in _UNITS:
            send_error(responder, 404, "Unknown profile")
        elif name == "goroutine":
            _send(request, responder, name, Counter(map(_awaited, asyncio.all_tasks())), 0)
        elif not 0 < (seconds := _seconds(request)) <= MAX_SECONDS:
            send_error(responder, 400, f"seconds must be above 0 and at most {MAX_SECONDS}")
        elif self._measuring.locked():
            send_error(responder, 500, "another profile is being taken")
        else:
            async with self._measuring:
                samples = await (_cpu if name == "profile" else _heap)(seconds)
            _send(request, responder, name, samples, seconds)


def _seconds(request: HttpRequest) -> float:
    try:
        return float(request.query.get("seconds", [DEFAULT_SECONDS])[0])
    except ValueError:
        return 0


async def _cpu(seconds: float) -> Samples:
    samples: Samples = Counter()
    last = time.process_time_ns()

    def sample(_number: int, frame: FrameType | None) -> None:
        nonlocal last
        before, last = last, time.process_time_ns()  # the signals during one long call into C arrive as one
        samples[tuple(_location(each) for each, _ in traceback.walk_stack(frame))] += last - before

    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, SAMPLE_SECONDS, SAMPLE_SECONDS)
    try:
        await asyncio.sleep(seconds)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, lambda *_: None)  # by default a late one would end the process
    return samples


async def _heap(seconds: float) -> Samples:
    tracemalloc.start(HEAP_FRAMES)
    try:
        await asyncio.sleep(seconds)
        snapshot = tracemalloc.take_snapshot()
    finally:
        tracemalloc.stop()
    samples: Samples = Counter()
    for held in snapshot.statistics("traceback"):  # which knows lines, but no functions
        lines = ((frame.filename, frame.lineno) for frame in reversed(held.traceback))
        samples[tuple((f"{PurePath(file).name}:{line}", file, line) for file, line in lines)] += held.size
    return samples


def _awaited(task: asyncio.Task[Any]) -> tuple[Location, ...]:
    stack = []
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        stack.append(_location(frame))
        coroutine = coroutine.cr_await
    return tuple(reversed(stack))


def _location(frame: FrameType) -> Location:
    return frame.f_code.co_qualname, frame.f_code.co_filename, frame.f_lineno or 0


def _send(
    request: HttpRequest, responder: HttpResponder, name: str, samples: Samples, seconds: float
) -> None:
    kind, unit = _UNITS[name]
    if request.query.get("debug", ["0"]) == ["0"]:
        responder.send(200, gzip.compress(_encode(samples, kind, unit, seconds)), "application/octet-stream")
        return
    lines = [f"{kind} ({unit}): total {samples.total()}"]
    for stack, value in samples.most_common():
        lines += ["", str(value), *(f"#\t{function}\t{file}:{line}" for function, file, line in stack)]
    responder.send(200, "\n".join([*lines, ""]).encode(errors="replace"))


def _encode(samples: Samples, kind: str, unit: str, seconds: float) -> bytes:
    """Encodes the samples as a pprof Profile message.

    Each location gets its own function, with the same ID.
    """
    strings = {"": 0}
    locations: dict[Location, int] = {}

    def string(text: str) -> int:
        return strings.setdefault(text, len(strings))

    fields = [(1, _message((1, string(kind)), (2, string(unit))))]  # sample_type
    for stack, value in samples.items():
        ids = [(1, locations.setdefault(each, len(locations) + 1)) for each in stack]
        fields.append((2, _message(*ids, (2, value))))  # sample
    fields.append((3, _message((1, 1), (5, string(sys.executable)), (7, True))))  # mapping, has_functions
    for (function, file, line), number in locations.items():
        fields.append((4, _message((1, number), (2, 1), (4, _message((1, number), (2, line))))))  # location
        fields.append((5, _message((1, number), (2, string(function)), (4, string(file)))))  # function
    fields += [(6, text.encode(errors="replace")) for text in strings]  # string_table
    duration = round(seconds * 1e9)
    return _message(*fields, (9, time.time_ns() - duration), (10, duration))


def _message(*fields: tuple[int, int | bytes]) -> bytes:
    return b"".join(
        _varint(number << 3) + _varint(value)
        if isinstance(value, int)
        else _varint(number << 3 | 2) + _varint(len(value)) + value
        for number, value in fields
    )


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)
