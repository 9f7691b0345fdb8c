"""From file to verdict: the CPU time of a whole process, ours beside Go's."""

from __future__ import annotations

import os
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
                line = f"{{:process {process}, :type :{name}, :f :{call[0]}, :key {key}, :value {value}}}\n"
                events.append((at, order, line))
        first_process += OPERATIONS_A_KEY
        yield from (line for *_, line in sorted(events))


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
    logs = sorted(path for path in data.glob("jepsen/*.log") if path.stat().st_size)
    files = {
        f"{len(logs)} Jepsen logs, in one command": logs,
        **{f"kv {name}": [data / "kv" / f"{name}.txt"] for name in ("c50-ok", "c50-bad")},
        f"{KEYS * OPERATIONS_A_KEY:,} operations on {KEYS} registers, {large.stat().st_size / 1e6:.0f} MB": [
            large
        ],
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
