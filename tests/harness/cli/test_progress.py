"""What people see while a run goes on."""

from __future__ import annotations

import io
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.cli.terminal import progress
from gauntlet.harness.cli.terminal.progress import LiveDisplay, PlainDisplay, Rate, make_display
from gauntlet.harness.engine.progress import LOAD, View
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.targets import TargetError
from gauntlet.simulation.target import SimulatedTarget
from rich.console import Console


def view(phase: str = LOAD) -> View:
    shown = View(Plan(), Path("somewhere"), phase, RunClock(lambda: 0.0))
    shown.counts.outcomes.update(ok=1005, failed=2, unknown=1)
    shown.leader = lambda: "m2"
    shown.active = lambda: ["m1 and m2 cut apart", "[m3] killed"]
    return shown


def until(file: io.StringIO, pattern: str) -> str:
    deadline = time.monotonic() + 20
    while not re.search(pattern, file.getvalue()):
        assert time.monotonic() < deadline, file.getvalue()
        time.sleep(0.01)  # between two looks; the display writes from its own thread
    return file.getvalue()


@pytest.fixture
def plain(monkeypatch: pytest.MonkeyPatch) -> Iterator[PlainDisplay]:
    monkeypatch.setattr(progress, "LOOK_EVERY", 0.01)
    with PlainDisplay(Console(file=io.StringIO(), width=40), Plan()) as display:
        yield display


def test_lines_say_what_begins_and_what_is_known(plain: PlainDisplay, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("somewhere").mkdir()
    RunDirectory(Path("somewhere")).history_file.touch()
    plain.begin(view())
    plain.phase(view())
    plain.wait_for("judging: etcd")
    title, loading, directory, load, judging = plain.console.file.getvalue().splitlines()  # type: ignore[attr-defined]
    assert title == "mixed on Gauntlet's Python node, 3 members; faults all; seed 1"
    assert loading.endswith(" s  loading")
    assert directory == "run directory: somewhere"
    for words in (
        "1,005 ok, 2 failed, 1 unknown",
        "leader m2",
        "m1 and m2 cut apart, [m3] killed",
        "20 s left",
    ):
        assert words in load
    assert judging.endswith(" s  judging: etcd")


@pytest.mark.parametrize("keep", [[], ["--keep-data"]])
def test_a_run_that_never_begins_names_its_directory_only_if_that_stays(keep, tmp_path, monkeypatch, capsys):
    async def refuse(_target):
        raise TargetError("it does not start")

    monkeypatch.setattr(SimulatedTarget, "start", refuse)
    assert call(["run", "--target=simulated", f"--out={tmp_path / 'run'}", *keep]) == 3
    printed = capsys.readouterr()
    assert "it does not start" in printed.err
    assert ("run directory: " in printed.out) == (tmp_path / "run").exists() == bool(keep)


def test_a_line_now_and_then_says_what_is_waited_for(
    plain: PlainDisplay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress, "PLAIN_EVERY", 1.0)
    starting = view("starting reference")
    starting.waiting = lambda: ["m2", "m3"]
    plain.begin(starting)
    plain.phase(starting)
    assert isinstance(plain.console.file, io.StringIO)
    until(plain.console.file, r"starting reference for [1-9]\d* s; waiting for m2, m3\n")


@pytest.mark.parametrize("width", [60, 80, 120])
def test_the_live_display_fits(width: int) -> None:
    console = Console(file=io.StringIO(), width=width, force_terminal=True)
    display = make_display(console, Plan())
    assert isinstance(display, LiveDisplay)
    display.begin(view())
    with console.capture() as capture:
        console.print(display.render())
    lines = capture.get().splitlines()
    assert len(lines) == 4
    for words in ("20 s left", "1,005 ok, 2 failed, 1 unknown", "m2", "m1 and m2 cut apart, [m3] killed"):
        assert words in capture.get()


def test_the_live_display_moves_by_itself() -> None:
    """Nobody calls it while modules are loaded or a history is judged."""
    file = io.StringIO()
    with LiveDisplay(Console(file=file, width=80, force_terminal=True), Plan()) as display:
        display.wait_for("judging: linearizable")
        until(file, r"  [1-9]\d* s")


def test_nobody_has_to_read_it(plain: PlainDisplay, monkeypatch: pytest.MonkeyPatch) -> None:
    def gone(*_arguments: object, **_more: object) -> None:
        raise BrokenPipeError

    monkeypatch.setattr(plain.console, "print", gone)
    plain.say("hello")


def test_the_rate_is_of_the_last_moments(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 0.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    rate = Rate()
    assert rate.of(0) == 0.0
    for total, moment in ((100, 1.0), (200, 2.0), (200, 3.0), (200, 4.5)):
        now = moment
        last = rate.of(total)
    assert last < 40
