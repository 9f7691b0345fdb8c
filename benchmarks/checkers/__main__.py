"""The linearizability checker beside the Go checker porcupine: two tables and a picture.

    python benchmarks/checkers [--rounds 3] [--quick] [--no-growth] [--page docs/evidence/speed.md]

Builds porcupine from its Go module in a temporary folder, judges the same histories with it and with our
kernels (the native one where it is installed) and prints times, ratios, machine and versions: first of whole
processes, from file to verdict, and then the growth of the search with the length of a history.
`--page` writes the results between the page's two marks.
"""

from __future__ import annotations

import argparse
import gc
import json
import math
import os
import platform
import sys
import tempfile
import time
from pathlib import Path

import from_files
import theirs
import tracks
from common import child, peak, reset_peak, resident, shown
from gauntlet.harness.report.log_scale_chart import Panel, draw
from porcupine import Budget, KernelError, check
from porcupine.kernel import choose
from porcupine.models import by_name

SIZES = (1_000, 3_000, 10_000, 30_000, 100_000, 300_000)
GROWTH_SECONDS = {"go": 5.0, "python": 30.0, "native": 30.0}  # the next size is left out after so long
GROWTH_GIVE_UP = 120.0
LOST = ", 1 % unknown"  # of a kernel's name: the growth with so many operations of unknown outcome
GO_MOST = 30_000  # its bitsets grow with the square: 100,000 operations are over a gigabyte
BEGIN, END = "<!-- results: begin -->", "<!-- results: end -->"


def one_size(who: str, size: int, program: str) -> dict[str, float]:
    """Judge a simulated history of that size; run in a process of its own, for its memory."""
    who, lost, _ = who.partition(LOST)
    history = tracks.simulate(7, size, unknown=0.01 if lost else 0)
    if who == "go":
        answer = theirs.run(Path(program), history, GROWTH_GIVE_UP)
        seconds = answer["seconds"] if answer["valid"] else math.inf
        return {"seconds": seconds, "bytes": float(answer["bytes"])}
    if who == "native":
        choose("native").columns(history)
    gc.collect()
    reset_peak()
    before = resident()
    started = time.perf_counter()
    result = check(
        history,
        by_name("cas-register"),
        budget=Budget(seconds=GROWTH_GIVE_UP),
        clock=time.monotonic,
        explained=False,
        kernel=who,
    )
    took = time.perf_counter() - started
    if result.verdict != "valid":
        took = math.inf
    return {"seconds": took, "bytes": float(max(peak() - before, result.stats.peak_bytes))}


def growth(program: Path, whos: list[str], most: int) -> dict[str, list[tuple[int, float, float]]]:
    curves: dict[str, list[tuple[int, float, float]]] = {}
    for who in whos:
        for size in SIZES:
            if size > most or (who == "go" and size > GO_MOST):
                break
            print(f"growth: {who} {size}", file=sys.stderr, flush=True)
            found = child(who, size, str(program))
            if math.isinf(found["seconds"]):
                break
            curves.setdefault(who, []).append((size, found["seconds"], found["bytes"]))
            if found["seconds"] > GROWTH_SECONDS[who.removesuffix(LOST)]:
                break
    return curves


def growth_table(curves: dict[str, list[tuple[int, float, float]]]) -> list[str]:
    rows = [["operations", *curves], ["---"] * (len(curves) + 1)]
    for size in SIZES:
        row = [f"{size:,}"]
        for points in curves.values():
            found = next((point for point in points if point[0] == size), None)
            row.append("" if found is None else f"{shown(found[1])}, {found[2] / 1e6:.1f} MB")
        if any(row[1:]):
            rows.append(row)
    return ["| " + " | ".join(row) + " |" for row in rows]


def machine() -> str:
    cpu = platform.processor() or platform.machine()
    info = Path("/proc/cpuinfo")
    if info.exists():
        names = [
            line.split(":", 1)[1].strip() for line in info.read_text().splitlines() if "model name" in line
        ]
        cpu = names[0] if names else cpu
    return f"{cpu}, {os.cpu_count()} processors, {platform.system()}, Python {platform.python_version()}"


def write_page(page: Path, text: str) -> None:
    old = page.read_text(encoding="utf-8")
    before, rest = old.split(BEGIN, 1)
    after = rest.split(END, 1)[1]
    page.write_text(f"{before}{BEGIN}\n{text}\n{END}{after}", encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="benchmarks/checkers", description="Our kernels beside Go porcupine."
    )
    parser.add_argument("--rounds", type=int, default=3, help="turns that each kernel takes")
    parser.add_argument("--quick", action="store_true", help="one round, growth up to 10,000 operations")
    parser.add_argument("--no-growth", action="store_true", help="leave out the growth of time and memory")
    parser.add_argument("--page", type=Path, help="a Markdown page to write the results into")
    parser.add_argument("--child", nargs=3, metavar=("WHO", "SIZE", "PROGRAM"), help=argparse.SUPPRESS)
    chosen = parser.parse_args()
    if chosen.child:
        who, size, program = chosen.child[0], int(chosen.child[1]), chosen.child[2]
        print(json.dumps(one_size(who, size, program)))
        return
    try:
        native = choose("native")
    except KernelError as error:
        native = None
        print(f"without the native kernel: {error}", file=sys.stderr)
    with tempfile.TemporaryDirectory() as folder:
        try:
            program = theirs.build(Path(folder))
        except theirs.MissingError as error:
            raise SystemExit(str(error)) from error
        ours = ["python"] + (["native"] if native is not None else [])
        whole = from_files.table(program, theirs.module(), ours, 1 if chosen.quick else 2 * chosen.rounds - 1)
        kernels = f"porcupine-py {native.name if native else 'without the native kernel'}"
        lines = [f"{machine()}; {theirs.version()}; {kernels}.", "", "### From file to verdict", "", *whole]
        if not chosen.no_growth:
            whos = ["go", *ours, *(who + LOST for who in ours)]
            curves = growth(program, whos, 10_000 if chosen.quick else SIZES[-1])
            lines += [
                "",
                "### Growth with the length of a history",
                "",
                *growth_table(curves),
            ]
            time_curves = {
                who: [(size, seconds) for size, seconds, _ in points] for who, points in curves.items()
            }
            memory = {
                who: [(size, max(bytes_ / 1e6, 0.01)) for size, _, bytes_ in points]
                for who, points in curves.items()
            }
            panels = [
                Panel("Time", "operations", "s", time_curves),
                Panel("Memory", "operations", "MB", memory),
            ]
            picture = draw(panels, alone=True)
            if chosen.page:
                name = chosen.page.with_suffix(".svg").name
                chosen.page.with_suffix(".svg").write_text(picture, encoding="utf-8")
                lines += ["", f"![growth of time and memory]({name})"]
    text = "\n".join(lines)
    print(text)
    if chosen.page:
        write_page(chosen.page, text)


if __name__ == "__main__":
    main()
