"""Compares a simulated run with its replay."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile, zip_longest
from operator import eq
from pathlib import Path

import msgspec
from gauntlet.harness.errors import HarnessError, printable
from gauntlet.harness.records.rundir import RunDirectory, reading
from porcupine.files import plain_or_gzip, read_document, read_lines

_CONTEXT = 60  # characters on each side of a difference


class Course(msgspec.Struct):
    """The fields of simulation.json by which two simulated runs are compared.

    Each of the `checkpoints` is a time in seconds since the members started, and the run's digest at that
    time.
    """

    digest: str
    seconds: float
    checkpoints: list[tuple[float, str]] = []


def course_of(run: RunDirectory) -> Course:
    with reading(run.simulation_file):
        try:
            return read_document(run.simulation_file, lambda text: msgspec.json.decode(text, type=Course))
        except msgspec.DecodeError as error:
            raise HarnessError(f"{run.simulation_file} is damaged: {error}") from error


def divergence(original: RunDirectory, replay: RunDirectory) -> list[str]:
    """Returns lines that describe where a replay first differs from the original run, and possible causes.
    The list is empty if the runs are identical.
    """
    before, now = course_of(original), course_of(replay)
    lines = [*_first_difference(original.history_file, replay.history_file)]
    if before.digest == now.digest:
        return lines and ["the cluster ran the same, but the histories differ", *lines]
    same, differs = 0.0, min(before.seconds, now.seconds)
    for old, new in zip(before.checkpoints, now.checkpoints, strict=False):
        if old != new:
            differs = min(old[0], new[0])
            break
        same = old[0]
    for log in sorted(replay.members.glob("*.log")):
        lines += _first_difference(original.members / log.name, log)
    had, has = (run.read_plan().get("versions", {}) for run in (original, replay))
    lines += (f"{name} was {had.get(name)} and is {has[name]}" for name in has if had.get(name) != has[name])
    return [f"between {same:.3f} and {differs:.3f} virtual seconds after the members started", *lines]


def _first_difference(original: Path, replay: Path) -> Iterator[str]:
    if not plain_or_gzip(original):
        return
    with reading(original):
        both = (filter(None, map(str.strip, read_lines(path))) for path in (original, replay))
        for number, pair in enumerate(zip_longest(*both, fillvalue="(nothing)"), 1):
            if pair[0] != pair[1]:
                same = sum(1 for _ in takewhile(bool, map(eq, *pair, strict=False)))
                begin = max(0, same - _CONTEXT)
                ellipsis = "..." if begin else ""
                yield f"{replay.name}, line {number}:"
                for word, line in zip(("was", "now"), pair, strict=True):
                    yield printable(f"  {word}  {ellipsis}{line[begin : begin + 2 * _CONTEXT]}")
                return
