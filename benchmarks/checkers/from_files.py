"""From file to verdict: the CPU time of a whole process, ours beside Go's."""

from __future__ import annotations

import os
import random
import re
import resource
import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import tracks

KEYS, OPERATIONS_A_KEY = 500, 200
CLIENTS, VALUES, UNKNOWN = 10, 5, 0.01
_VERDICT = re.compile(r"(?m)(?:^|: )((?:IN)?VALID):")


def large_history() -> Iterator[str]:
    """Lines of EDN: one register after the other, as in Jepsen's etcd test."""
    first_process = 0
    for key in range(KEYS):
        history, events = tracks.simulate(key, OPERATIONS_A_KEY), []
        for operation in history:
            call: Any = operation.call
            asked = {"read": "nil", "write": call[-1], "cas": f"[{' '.join(map(str, call[1:]))}]"}[call[0]]
            kind = "info" if operation.is_unknown else "fail" if operation.response is False else "ok"
            shown = operation.response if call[0] == "read" and operation.response is not None else asked
            ended = operation.return_time_ns or operation.call_time_ns + 1
            process = first_process + int(str(operation.client))
            for at, order, name, value in (
                (operation.call_time_ns, 1, "invoke", asked),
                (ended, 0, kind, shown),
            ):
                events.append((at, order, _line(process, name, call[0], key, value)))
        first_process += OPERATIONS_A_KEY
        yield from (line for *_, line in sorted(events))


def overlapping_history() -> Iterator[str]:
    """Yields the EDN of as many operations by clients that go on to the next register without waiting for
    each other. Reads, writes and swaps are equally likely, and a random client takes each next step."""
    rng = random.Random(7)
    registers: dict[int, int] = {}
    keys = (key for key in range(KEYS) for _ in range(OPERATIONS_A_KEY))

    def client(process: int) -> Iterator[str]:
        """Takes three steps for an operation: its invocation, its effect (no line) and its completion."""
        for key in keys:
            function = rng.choice(("read", "write", "cas"))
            written, expected, swapped = (rng.randrange(VALUES) for _ in range(3))
            value = {"read": "nil", "write": written, "cas": f"[{expected} {swapped}]"}[function]
            yield _line(process, "invoke", function, key, value)
            kind = "ok"
            if function == "read":
                value = registers.get(key, "nil")
            elif function == "write":
                registers[key] = written
            elif registers.get(key) == expected:
                registers[key] = swapped
            else:
                kind = "fail"
            yield ""
            if function != "read" and rng.random() < UNKNOWN:
                yield _line(process, "info", function, key, value)
                process += CLIENTS
            else:
                yield _line(process, kind, function, key, value)

    clients, finished = [client(process) for process in range(CLIENTS)], set[int]()
    while len(finished) < CLIENTS:
        number = rng.randrange(CLIENTS)
        if (line := next(clients[number], None)) is None:
            finished.add(number)
        else:
            yield line


def _line(process: int, kind: str, function: str, key: int, value: object) -> str:
    return f"{{:process {process}, :type :{kind}, :f :{function}, :key {key}, :value {value}}}\n"


def _cpu(command: Sequence[object], kernel: str) -> tuple[float, list[str]]:
    """Seconds, and the verdicts."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    environment = {**os.environ, "PORCUPINE_KERNEL": kernel}
    done = subprocess.run(
        list(map(str, command)), env=environment, capture_output=True, text=True, check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    seconds = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return seconds, _VERDICT.findall(done.stdout)


def table(program: Path, module: Path, kernels: Sequence[str], rounds: int) -> list[str]:
    data, large = module / "test_data", program.with_name("large.edn")
    large.write_text("".join(large_history()), encoding="utf-8")
    overlapping = program.with_name("overlapping.edn")
    overlapping.write_text("".join(overlapping_history()), encoding="utf-8")
    logs = sorted(path for path in data.glob("jepsen/*.log") if path.stat().st_size)
    files = {
        f"{len(logs)} Jepsen logs, in one command": logs,
        **{f"kv {name}": [data / "kv" / f"{name}.txt"] for name in ("c50-ok", "c50-bad")},
        f"{KEYS * OPERATIONS_A_KEY:,} operations on {KEYS} registers, {large.stat().st_size / 1e6:.0f} MB": [
            large
        ],
        "as many, a third each of reads, writes and swaps": [overlapping],
    }
    ours = [sys.executable, "-m", "gauntlet.harness", "check"]
    rows = [
        ["history", "Go", *(f"{kernel} kernel (times Go's)" for kernel in kernels)],
        ["---"] * (2 + len(kernels)),
    ]
    for name, paths in files.items():
        print(f"from files: {name}", file=sys.stderr, flush=True)
        seconds: dict[str, list[float]] = {who: [] for who in ("go", *kernels)}
        verdicts = set()
        for who in [*seconds] * rounds:
            took, found = _cpu([program, *paths] if who == "go" else [*ours, *paths], who)
            seconds[who].append(took)
            verdicts.add(tuple(found))
        if len(verdicts) > 1 or len(verdicts.pop()) != len(paths):
            raise SystemExit(f"{name}: the verdicts differ")
        go, *others = map(statistics.median, seconds.values())
        rows.append([name, f"{go:.2f} s", *(f"{each:.2f} s ({each / go:.1f})" for each in others)])
    return ["| " + " | ".join(row) + " |" for row in rows]
