"""Ctrl-C at any moment: one line, exit code 3, no traceback, nothing half done.

The signal comes from inside the process, when it reaches a certain point, so each test hits what it names.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from gauntlet.harness.records.rundir import COMPLETE, INTERRUPTED, RunDirectory

pytestmark = pytest.mark.integration

CONFTEST = Path(__file__).parents[1] / "conftest.py"
# The fake members are grpcio's servers in the same process, and print this of a call that their end cuts off.
OF_THE_FAKE = re.compile(
    r'Traceback .*\n  File ".*/aio/server\.pyx\.pxi".*\n(?: .*\n)*[\w.]*CancelledError\n'
)
PREPARE = f"""
import importlib.util, os, signal, sys

AT = sys.argv[1]

def interrupt():
    os.kill(os.getpid(), signal.SIGINT)

def fake():
    sys.path.insert(0, {str(CONFTEST.parents[1])!r})
    spec = importlib.util.spec_from_file_location("fakes", {str(CONFTEST)!r})
    fakes = importlib.util.module_from_spec(spec)
    sys.modules["fakes"] = fakes
    spec.loader.exec_module(fakes)
"""
WHILE_LOADING = """
class At:
    def find_spec(self, name, path, target=None):
        if name == AT:
            interrupt()

from gauntlet.harness.__main__ import main
sys.meta_path.insert(0, At())
"""
IN_A_PHASE = """
fake()
from gauntlet.harness.cli.terminal import progress

class Display(progress.PlainDisplay):
    def phase(self, view):
        super().phase(view)
        if view.phase == AT:
            interrupt()

progress.PlainDisplay = Display
from gauntlet.harness.__main__ import main
"""
RUN = """
sys.argv[1:] = ["run", "--target", "fakes:FakeTarget", "--workload", "register", "--faults", "none"]
sys.argv += ["--duration", "0.5", "--out", "out"]
main()
"""


def interrupted(program: str, at: str, cwd: Path) -> str:
    """What it says on stderr."""
    done = subprocess.run(
        [sys.executable, "-c", PREPARE + program + RUN, at],
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 3, done.stderr
    said = OF_THE_FAKE.sub("", done.stderr)
    assert said.startswith("gauntlet: interrupted"), said
    assert said.count("\n") == 1, said
    return said


@pytest.mark.parametrize(
    "module",
    [
        *("gauntlet.harness.tools.interrupt", "gauntlet.harness.cli", "click", "rich.console", "grpc"),
        *("google.protobuf", "gauntlet.harness.run"),
    ],
)
def test_while_modules_are_loaded(module: str, tmp_path: Path) -> None:
    assert interrupted(WHILE_LOADING, module, tmp_path) == "gauntlet: interrupted\n"
    assert list(tmp_path.iterdir()) == []


def test_while_members_start(tmp_path: Path) -> None:
    assert "before the load began" in interrupted(IN_A_PHASE, "starting fakes:FakeTarget", tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "phase", ["load", "healing", "reading every key on every member", "comparing the members"]
)
def test_while_the_cluster_runs(phase: str, tmp_path: Path) -> None:
    assert "what was recorded is checked above" in interrupted(IN_A_PHASE, phase, tmp_path)
    directory = RunDirectory.open(tmp_path / "out")
    assert directory.read_plan()["state"] == INTERRUPTED
    assert directory.report_file.exists()


@pytest.mark.parametrize("phase", ["reading the history", "checking: etcd", "writing the report"])
def test_while_the_history_is_judged(phase: str, tmp_path: Path) -> None:
    assert "`gauntlet recheck out`" in interrupted(IN_A_PHASE, phase, tmp_path)
    assert RunDirectory.open(tmp_path / "out").read_plan()["state"] == COMPLETE
