"""The test is the unit: its folder, its row, its properties, its seed, and the command that repeats it."""

import json
import re
import shlex
import signal
import subprocess
import sys
import xml.etree.ElementTree as ElementTree

import pytest
import support
from gauntlet.harness.cli import call
from gauntlet.harness.plugin import (  # noqa: F401  # see below
    module_cluster,
    per_test_state,
    strictness,
)
from gauntlet.simulation import target  # noqa: F401  # see below
from support import ONLY_OUR_PLUGIN

# The unused imports load those modules now: pytester unloads any that a session within it imports first.
pytest_plugins = ["pytester"]

OPTIONS = [*ONLY_OUR_PLUGIN, "-p", "timeout", "-p", "rerunfailures", "-W", "default"]
SIMULATED = ["--gauntlet-target", "simulated", "--gauntlet-nodes", "1"]
HEAD = "import pytest\nLOAD = dict(workload='register', faults='none', duration=1, rate=20, clients=2)\n"


def run(pytester, *options):
    return pytester.runpytest_inprocess(*OPTIONS, *options)


def repeat_command(result):
    (line,) = [line for line in result.outlines if line.startswith("repeat: ")]
    program, *arguments = shlex.split(line.removeprefix("repeat: "))
    assert program == "pytest"
    return arguments


def rows(index):
    return re.findall(
        r'<tr role="row" data-state="(\w+)".*?href="([^"]+)".*?<code>(.*?)</code>', index.read_text()
    )


def test_each_test_has_one_folder_one_row_and_properties(pytester, capsys):
    pytester.makepyfile(
        test_it=HEAD
        + """
def test_no_run(gauntlet_cluster):
    assert "m9" in gauntlet_cluster.endpoints

def test_two_runs(gauntlet_cluster):
    gauntlet_cluster.run(**LOAD).check()
    gauntlet_cluster.run(**LOAD).check()

@pytest.mark.gauntlet(**LOAD)
def test_valid_but_failed(gauntlet_run):
    gauntlet_run.check()
    assert 1 == 2, "not <enough>"

def test_scenario(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        cluster.client().put("k", "1")
"""
    )
    run(pytester, *SIMULATED, "--gauntlet-out=out", "--junitxml=junit.xml").assert_outcomes(
        passed=2, failed=2
    )
    out = pytester.path / "out"
    listed = {test.partition("::")[2]: (state, out / page) for state, page, test in rows(out / "index.html")}
    assert len(rows(out / "index.html")) == 4
    assert {test: (state, page.name) for test, (state, page) in listed.items()} == {
        "test_no_run": ("failed", "test.html"),
        "test_two_runs": ("valid", "test.html"),
        "test_valid_but_failed": ("failed", "test.html"),
        "test_scenario": ("valid", "report.html"),
    }
    for case in ElementTree.parse(pytester.path / "junit.xml").iter("testcase"):
        name, page = case.get("name"), listed[case.get("name")][1]
        (folder,) = (out / f"test_it.py_{name}").iterdir()
        properties = {each.get("name"): each.get("value") for each in case.iter("property")}
        assert properties["gauntlet_report"] == str(folder / "test.html")
        assert properties.keys() >= {
            "gauntlet_seed",
            "gauntlet_directory",
            "gauntlet_target",
            "gauntlet_repeat",
        }
        assert f"test_it.py::{name}" in page.read_text().partition("</header>")[0]
        assert f"pytest test_it.py::{name} " in page.read_text()
    assert "not &lt;enough&gt;" in listed["test_valid_but_failed"][1].read_text()
    assert 'href="members/m1.log"' in listed["test_no_run"][1].read_text()

    capsys.readouterr()
    assert call(["runs", str(out)]) == 0
    assert "test_it.py::test_no_run: AssertionError" in capsys.readouterr().out
    scenario = str(listed["test_scenario"][1].parent)
    assert call(["recheck", scenario]) == 0
    assert call(["check", scenario, "--verify-certificate", f"{scenario}/certificate.jsonl"]) == 0

    record = next(out.glob("*no_run/*/pytest.json"))
    record.write_text(json.dumps(json.loads(record.read_text()) | {"format_version": 99}))
    capsys.readouterr()
    call(["runs", str(out)])
    assert "cannot read pytest.json" in capsys.readouterr().out


def test_colors_reach_neither_the_record_nor_the_page(pytester):
    pytester.makepyfile(test_it="def test_it(gauntlet_cluster):\n    assert '1' == '2'")
    result = run(pytester, *SIMULATED, "--gauntlet-out=out", "--color=yes")
    assert "\x1b[91m- 2" in result.stdout.str()
    [record] = pytester.path.glob("out/*/*/pytest.json")
    assert json.loads(record.read_text())["failure"].split()[-4:] == ["-", "2", "+", "1"]
    assert "[91m" not in record.with_name("test.html").read_text()


DIGESTS = """
import hashlib
from gauntlet.workloads.register import Register

class Mine(Register):
    "A workload that only this module has."

def digest(*results):
    return hashlib.sha256(b"".join(each.directory.history_file.read_bytes() for each in results)).hexdigest()
"""
FAILING = {
    "a workload of the test's module": """
@pytest.mark.gauntlet(**LOAD | {"workload": Mine})
@pytest.mark.parametrize("_", ["a b"])
def test_it(gauntlet_run, _):
    pytest.fail(f"history {digest(gauntlet_run)}")
""",
    "a scenario and two runs": """
def test_it(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster, cluster.fault("pause"):
        pass
    gauntlet_cluster.run(**LOAD)
    gauntlet_cluster.run(**LOAD)
    assert len({run.directory.read_plan()["seed"] for run in gauntlet_cluster.results}) == 3
    pytest.fail(f"history {digest(*gauntlet_cluster.results)}")
""",
    "a module's cluster": """
def test_before(gauntlet_module_cluster):
    gauntlet_module_cluster.run(**LOAD).check()

def test_it(gauntlet_module_cluster):
    pytest.fail(f"history {digest(gauntlet_module_cluster.run(**LOAD))}")
""",
}


def history_in(result):
    return re.search(r"history ([0-9a-f]{64})", result.stdout.str())[1]


@pytest.mark.integration
@pytest.mark.parametrize("case", FAILING)
def test_the_printed_command_repeats_a_failure(pytester, monkeypatch, case):
    pytester.makepyfile(**{"chaos/test_it": HEAD + DIGESTS + FAILING[case]})
    pytester.makeini("[pytest]")
    monkeypatch.chdir(pytester.path / "chaos")
    first = run(pytester, *SIMULATED)
    assert history_in(run(pytester, *repeat_command(first))) == history_in(first)
    assert history_in(run(pytester, *SIMULATED)) != history_in(first)


@pytest.mark.parametrize("fixture", ["gauntlet_cluster", "gauntlet_module_cluster"])
@pytest.mark.parametrize("given", [[], ["--gauntlet-seed=5"]])
def test_last_failed_keeps_the_seed_until_the_test_passes(pytester, fakes, fixture, given):
    pytester.makepyfile(
        f"""
        import pathlib

        def test_it({fixture}):
            print("seed", {fixture}.target.options.seed)
            assert pathlib.Path("fixed").exists()
        """
    )

    def seed(*options):
        return re.search(
            r"seed (\d+)\n", run(pytester, "-s", "--gauntlet-target=fake", *options).stdout.str()
        )[1]

    first = seed(*given)
    assert seed("--lf") == first
    (pytester.path / "fixed").touch()
    assert seed("--ff") == first
    assert seed("--lf") != first


@pytest.mark.integration
def test_a_module_shares_its_cluster_with_its_fixtures(pytester):
    pytester.makepyfile(
        test_it="""
        import pytest

        pytestmark = pytest.mark.gauntlet(target="simulated", nodes=1)

        @pytest.fixture(scope="module")
        def filled(gauntlet_module_cluster):
            with gauntlet_module_cluster.scenario() as cluster:
                cluster.client().put("k", "1")
            return gauntlet_module_cluster

        @pytest.mark.gauntlet(workload="register", clients=2)
        def test_first(filled):
            with filled.scenario() as cluster:
                assert cluster.client().get("k") == "1"
            assert cluster.result.directory.read_plan()["clients"] == 2

        @pytest.mark.gauntlet(nodes=5)
        def test_second(filled):
            with filled.scenario() as cluster:
                assert (cluster.client().get("k"), cluster.members) == ("1", ["m1"])
            assert cluster.result.directory.read_plan()["workload"] == "none"
        """
    )
    result = run(pytester, "--gauntlet-out=out")
    result.assert_outcomes(passed=2, warnings=1)
    result.stdout.fnmatch_lines(["*test_second: ignored nodes of a mark: only a mark of the module can*"])
    assert len(rows(pytester.path / "out" / "index.html")) == 2


@pytest.mark.integration
@pytest.mark.parametrize("workers", [pytest.param([], marks=pytest.mark.nightly), ["-n", "1"]])
def test_a_failure_is_whole_and_a_valid_run_takes_a_line(pytester, monkeypatch, workers):
    pytester.makepyfile(
        test_it=HEAD
        + """
@pytest.mark.gauntlet(**LOAD | dict(mutant="lost-apply", nodes=3, rate=60, duration=3, seed=1))
def test_wrong(gauntlet_cluster):
    gauntlet_cluster.run().check()

@pytest.mark.gauntlet(**LOAD)
@pytest.mark.parametrize("name", ["a" * 70, "b", "c"])
def test_right(gauntlet_run, name):
    gauntlet_run.check()
"""
    )
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("LINES", "24")
    monkeypatch.delenv("CI", raising=False)  # there pytest's summary says everything a second time
    result = pytester.runpytest_subprocess(
        "-p", "no:hypothesispytest", *SIMULATED, "--gauntlet-out=out", *workers
    )
    result.assert_outcomes(passed=3, failed=1)
    valid = [line for line in result.outlines if line.startswith("VALID")]
    assert len(valid) == 3
    assert "^ wrong" in result.stdout.str()
    assert result.stdout.str().count("repeat: ") == result.stdout.str().count("report: ") == 1


@pytest.mark.integration
@pytest.mark.parametrize(
    ("number", "fixture", "body"),
    [
        (signal.SIGINT, "gauntlet_run", "pass"),
        (signal.SIGTERM, "gauntlet_run", "pass"),
        (
            signal.SIGTERM,
            "gauntlet_cluster",
            "with gauntlet_cluster.scenario() as c, c.fault('pause'): c.sleep(1e6)",
        ),
    ],
)
def test_a_signal_leaves_the_results_of_finished_tests(pytester, number, fixture, body):
    pytester.makepyfile(
        test_it=HEAD
        + f"""
@pytest.mark.gauntlet(**LOAD)
def test_first(gauntlet_run):
    gauntlet_run.check()

@pytest.mark.gauntlet(**LOAD | dict(duration=110, rate=500))
def test_second({fixture}):
    {body}
"""
    )
    command = [
        sys.executable,
        "-m",
        "pytest",
        *OPTIONS,
        *SIMULATED,
        "--gauntlet-out=out",
        "--junitxml=junit.xml",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            support.wait_until(
                lambda: [*pytester.path.glob("out/*second/**/history.jsonl")], "the second run"
            )
            process.send_signal(number)
            printed = process.communicate(timeout=60)[0]
        finally:
            process.kill()
    assert process.returncode == pytest.ExitCode.INTERRUPTED, printed
    assert "VALID   test_it.py::test_first" in printed
    assert "Traceback" not in printed
    assert "gauntlet_verdict" in (pytester.path / "junit.xml").read_text()
    assert {state for state, _, _ in rows(pytester.path / "out" / "index.html")} == {"valid", "interrupted"}


@pytest.mark.parametrize("wait", ["cluster.sleep(1e6)", "time.sleep(1e3)"])  # a signal ends the wait
def test_pytest_timeout_ends_a_scenario_without_a_verdict(pytester, wait):
    pytester.makepyfile(
        f"""
        import signal, time, pytest

        @pytest.mark.timeout(1000, method="signal")
        def test_it(gauntlet_cluster):
            with gauntlet_cluster.scenario() as cluster, cluster.fault("pause"):
                signal.setitimer(signal.ITIMER_REAL, 0.1)
                {wait}
        """
    )
    result = run(pytester, *SIMULATED)
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E * Failed: Timeout*"])
    assert "gauntlet runs" not in result.stdout.str()
