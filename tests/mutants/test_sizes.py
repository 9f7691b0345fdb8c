"""Each mutant of sizes.py fails a simulated run of its workload, and the node passes the same run."""

import runpy
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

PROGRAM = str(Path(__file__).with_name("sizes.py"))
MUTANTS = runpy.run_path(PROGRAM)["MUTANTS"]


def cases(names, *quick):
    return [pytest.param(name, marks=() if name in quick else pytest.mark.nightly) for name in names]


def run(mutant, workload, folder):
    options = f"--target simulated -w {workload} --seed 1 --nodes 1 --faults none --duration 6 --rate 30"
    command = [sys.executable, PROGRAM, mutant, "run", "--clients", "6", *options.split()]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300, check=False)


@pytest.mark.parametrize("name", cases(MUTANTS, "txn-cuts-at-64k", "put-drops-nul"))
def test_the_mutant_is_found(name, tmp_path):
    done = run(name, MUTANTS[name][0], tmp_path)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "INVALID" in done.stdout
    assert "Traceback" not in done.stdout + done.stderr


@pytest.mark.parametrize(
    "workload", cases(["edges", "kubernetes", "bulk", "watchers", "overload", "contention"], "edges")
)
def test_the_node_passes(workload, tmp_path):
    done = run("control", workload, tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
