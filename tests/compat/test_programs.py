"""The examples and pytest suites of each release run unchanged, and find what they found."""

from __future__ import annotations

import json
import re
import runpy
import shutil
import sys
from pathlib import Path

import pytest
from support.tiers import tries
from user_shell import shell

pytest_plugins = ["pytester"]

TOP = Path(__file__).resolve().parents[2]
RELEASES = Path(__file__).with_name("releases")
EXAMPLES = sorted(RELEASES.glob("*/programs/readme/example_*.py"))
example_finding = runpy.run_path(str(TOP / "scripts" / "record_findings.py"))["example_finding"]

OPTIONS = [
    *("--strict-config", "-p", "no:cacheprovider", "-p", "no:hypothesispytest", "-p", "no:xdist"),
    *("--gauntlet-target=simulated", "--gauntlet-seed=6", "--gauntlet-rate=100"),
]
NEEDS_PROCESSES = {  # by suite: a test that sends HTTP requests to the members
    "local-etcd": "test_a_write_survives_a_crash_of_all_members",
    "scenarios": "test_our_client_outlives_a_change_of_leader",
}
WITH_A_BUG = """
import pytest

def pytest_collection_modifyitems(items):
    for item in items:
        item.add_marker(pytest.mark.gauntlet(mutant="stale-reads"))
"""


def name(path: Path) -> str:
    return f"{path.relative_to(RELEASES).parts[0]}-{path.stem}"


def distinct_suites() -> list[Path]:
    """A suite that several releases have with the same files is listed under one of them."""
    suites = {}
    for suite in sorted({path.parent for path in RELEASES.glob("*/programs/*/test_*.py")}):
        files = tuple((path.name, path.read_bytes()) for path in sorted(suite.iterdir()) if path.is_file())
        suites.setdefault(files, suite)
    return list(suites.values())


SUITES = distinct_suites()
WITH_REGISTERS = [suite for suite in SUITES if suite.name in ("init", "local-etcd")]


def run_suite(pytester, suite, *options):
    """Returns pytest's exit code, and the reports of the tests' calls by the name of each test."""
    shutil.copytree(suite, pytester.path, dirs_exist_ok=True)
    recorded = pytester.inline_run(*OPTIONS, *options)
    reports = recorded.getreports("pytest_runtest_logreport")
    return recorded.ret, {report.location[2]: report for report in reports if report.when == "call"}


@pytest.mark.parametrize("program", EXAMPLES, ids=name)
def test_example(program: Path) -> None:
    then = json.loads((program.parents[2] / "findings.json").read_text())[program.name]
    if then["label"] == "phantom write":  # renamed by 8aec900
        then["label"] = "garbage read"
    assert example_finding(program) == then


@pytest.mark.integration
@pytest.mark.parametrize("suite", SUITES, ids=name)
def test_a_suite_passes_on_the_simulator(suite, pytester):
    code, reports = run_suite(pytester, suite, "-k", f"not ({' or '.join(NEEDS_PROCESSES.values())})")
    assert code == pytest.ExitCode.OK
    assert {report.outcome for report in reports.values()} == {"passed"}
    functions = {test.partition("[")[0] for test in reports} | {*NEEDS_PROCESSES.values()}
    for path in suite.glob("test_*.py"):
        assert set(re.findall(r"^def (test_\w+)", path.read_text(), re.MULTILINE)) <= functions


@pytest.mark.integration
@pytest.mark.parametrize("suite", [suite for suite in SUITES if suite.name in NEEDS_PROCESSES], ids=name)
def test_what_the_simulator_cannot_run_passes_on_processes(suite, tmp_path):
    shutil.copytree(suite, tmp_path, dirs_exist_ok=True)
    test = NEEDS_PROCESSES[suite.name]
    assert " 1 passed, " in shell(f"pytest --gauntlet-target reference -k {test}", tmp_path)


@pytest.mark.integration
@pytest.mark.parametrize("suite", WITH_REGISTERS, ids=name)
def test_a_suite_fails_on_a_store_with_stale_reads(suite, pytester):
    pytester.makeconftest(WITH_A_BUG)
    chosen = "test_registers_stay_linearizable or test_no_stale_read"
    code, reports = run_suite(pytester, suite, "-k", chosen)
    assert code == pytest.ExitCode.TESTS_FAILED, "the suite passed"
    (report,) = reports.values()
    properties = dict(report.user_properties)
    assert properties["gauntlet_verdict"] == "invalid"
    results = json.loads(Path(properties["gauntlet_directory"], "results.json").read_text())
    codes = {
        finding["code"] for check in results["checks"] for finding in check["details"].get("findings", ())
    }
    assert "stale-response" in codes


@pytest.mark.usefixtures("always_valid")
@pytest.mark.parametrize("program", EXAMPLES, ids=name)
def test_a_checker_that_always_says_valid_fails_an_example(program):
    with pytest.raises((AssertionError, AttributeError)):  # one example prints the explanation, which is None
        test_example(program)


@pytest.mark.integration
@pytest.mark.usefixtures("always_valid")
def test_a_checker_that_always_says_valid_fails_a_suite(pytester):
    with pytest.raises(AssertionError, match="the suite passed"):
        test_a_suite_fails_on_a_store_with_stale_reads(WITH_REGISTERS[0], pytester)


@pytest.mark.nightly
@pytest.mark.parametrize("suite", SUITES, ids=name)
def test_suite(suite: Path, tmp_path: Path) -> None:
    shutil.copytree(suite, tmp_path, dirs_exist_ok=True)
    # tests/docs/test_example_folders.py tests containers; here processes take their place.
    target = "--gauntlet-target reference" if (suite / "Dockerfile").exists() else ""
    assert re.search(r"= \d+ passed in ", shell(f"pytest --strict-config {target}", tmp_path))


@pytest.mark.nightly
def test_the_mutant_in_the_readme_of_00ec67c_is_caught(tmp_path: Path) -> None:
    target = f"etcd:{TOP}/tests/mutants/stale_reads.py"
    command = f"gauntlet run --target {target} --faults isolate,isolate-leader,pause"
    assert any("\nINVALID" in shell(f"{command} || test $? = 1", tmp_path) for _ in tries(3))


@pytest.mark.nightly
@pytest.mark.needs("go")
def test_the_benchmark_in_the_readme_of_00ec67c(tmp_path: Path) -> None:
    options = "--etcd 3.7.4 --total 500 --rounds 1 --nodes 1"
    assert re.search(
        r"\bratio\b", shell(f"{sys.executable} {TOP}/benchmarks/throughput.py {options}", tmp_path)
    )
