"""The examples of each release pass unchanged."""

from __future__ import annotations

import runpy
import shutil
import sys
from pathlib import Path

import pytest
from user_shell import shell

TOP = Path(__file__).resolve().parents[2]
RELEASES = Path(__file__).with_name("releases")
SUITES = sorted({path.parent for path in RELEASES.glob("*/programs/*/test_*.py")})


def name(path: Path) -> str:
    return f"{path.relative_to(RELEASES).parts[0]}-{path.stem}"


@pytest.mark.parametrize("program", sorted(RELEASES.glob("*/programs/readme/example_*.py")), ids=name)
def test_example(program: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runpy.run_path(str(program), run_name="__main__")
    assert "valid" in capsys.readouterr().out.lower()


@pytest.mark.nightly
@pytest.mark.parametrize("suite", SUITES, ids=name)
def test_suite(suite: Path, tmp_path: Path) -> None:
    shutil.copytree(suite, tmp_path, dirs_exist_ok=True)
    # tests/docs/test_example_folders.py tests containers; here processes take their place.
    target = "--gauntlet-target reference" if (suite / "Dockerfile").exists() else ""
    assert " passed in " in shell(f"pytest --strict-config {target}", tmp_path)


@pytest.mark.nightly
def test_the_mutant_in_the_readme_of_00ec67c_is_caught(tmp_path: Path) -> None:
    target = f"etcd:{TOP}/tests/mutants/stale_reads.py"
    command = f"gauntlet run --target {target} --faults isolate,isolate-leader,pause"
    assert "INVALID" in shell(f"{command} || test $? = 1", tmp_path)


@pytest.mark.nightly
@pytest.mark.needs("go")
def test_the_benchmark_in_the_readme_of_00ec67c(tmp_path: Path) -> None:
    options = "--etcd 3.7.4 --total 500 --rounds 1 --nodes 1"
    assert "ratio" in shell(f"{sys.executable} {TOP}/benchmarks/throughput.py {options}", tmp_path)
