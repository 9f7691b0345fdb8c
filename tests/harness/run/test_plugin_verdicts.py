"""Which store pytest tests, and verdicts that could pass unseen."""

import shutil
from collections import Counter
from contextlib import suppress

import pytest
import yaml  # noqa: F401  # pytester would unload it after every test
from gauntlet.harness import testing
from gauntlet.harness.analysis.unread_verdicts import Ledger, watch
from gauntlet.harness.cli import call
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.records.rundir import RunDirectory
from support import ONLY_OUR_PLUGIN

pytest_plugins = ["pytester"]

OPTIONS = [*ONLY_OUR_PLUGIN, "-p", "rerunfailures", "-p", "no:cacheprovider", "-W", "default"]
LOAD = "workload='register', faults='none', duration=0.5, clients=4, rate=120, nodes=2"
WARNING = "*UnseenVerdictWarning: INVALID on fake:stale*"


@pytest.fixture(scope="module")
def recordings(tmp_path_factory):
    return tmp_path_factory.mktemp("recordings")


@pytest.fixture(autouse=True)
def _record_each_target_once(recordings, monkeypatch):
    """All runs here have the same load, so a later run of a fake gets a copy of the first to check."""
    record = testing.record

    async def record_or_copy(plan, path, observer):
        if not plan.target.startswith("fake"):
            return await record(plan, path, observer)
        first = recordings / plan.target
        if not first.exists():
            shutil.copytree((await record(plan, path, observer)).path, first)
            return RunDirectory(path)
        return RunDirectory(shutil.copytree(first, path))

    monkeypatch.setattr(testing, "record", record_or_copy)


def run(pytester, fixture, body, *options, target="'fake:stale'", more=""):
    pytester.makepyfile(
        f"import pytest\nfrom gauntlet.harness.testing import *\n{more}\n"
        f"@pytest.mark.gauntlet({LOAD}, target={target})\ndef test_it({fixture}):\n    {body}\n"
    )
    return pytester.runpytest_inprocess(*OPTIONS, *options)


@pytest.mark.parametrize(
    ("fixture", "body"),
    [
        ("gauntlet_run", "gauntlet_run.check"),
        ("gauntlet_run", "print(gauntlet_run, gauntlet_run.report, gauntlet_run.describe())"),
        ("gauntlet_shared_run", "assert gauntlet_shared_run.report"),
        ("gauntlet_cluster", "assert gauntlet_cluster.run()"),
        ("tmp_path", f"run_once(Settings(Plan('fake:stale', {LOAD})), tmp_path)"),
    ],
)
def test_a_verdict_that_is_never_read_gives_a_warning(pytester, fakes, fixture, body):
    result = run(pytester, fixture, body)
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines([f"{WARNING}the test never read this verdict"])


@pytest.mark.parametrize(
    "body",
    [
        "assert isinstance(gauntlet_run, RunResult) and gauntlet_run.verdict == 'invalid'",
        "assert gauntlet_run.results['exit_code'] == 1",
        "pytest.raises(RunFailed, gauntlet_run.check)",
        "assert gauntlet_run.reasons",
        "assert gauntlet_run.results['stats']",
        "assert gauntlet_run.results.get('verdict') == 'invalid'",
        "results = gauntlet_run.results; assert results['checks']",
        "import copy; assert copy.deepcopy(gauntlet_run).exit_code == 1",
        "import dataclasses; assert dataclasses.asdict(gauntlet_run)['results']['exit_code'] == 1",
    ],
)
def test_one_that_is_read_gives_none(pytester, fakes, body):
    run(pytester, "gauntlet_run", body, "--gauntlet-fail-unseen").assert_outcomes(passed=1)


def test_a_result_is_the_same_as_outside_pytest(pytester, fakes):
    helper = """
import copy, dataclasses, json, pickle, yaml

def plain(result):
    assert type(result) is RunResult and type(result.results) is dict
    assert result.results is result.results
    stored = json.loads((result.directory.path / "results.json").read_text())
    assert yaml.safe_load(yaml.safe_dump(result.results)) == json.loads(json.dumps(result.results)) == stored
    assert dataclasses.asdict(result)["results"] == result.results
    assert vars(result).keys() <= {"directory", "results", "record"}
    for other in copy.copy(result), copy.deepcopy(result), pickle.loads(pickle.dumps(result)):
        assert other == result == other and type(other.results) is dict
"""
    run(pytester, "gauntlet_run", "plain(gauntlet_run)", more=helper).assert_outcomes(passed=1)


def test_reading_one_verdict_is_not_reading_another(pytester, fakes):
    body = "gauntlet_cluster.run(); assert gauntlet_cluster.run().verdict == 'invalid'"
    result = run(pytester, "gauntlet_cluster", body)
    result.assert_outcomes(passed=1)
    assert result.stdout.str().count("UnseenVerdictWarning") == 1


@pytest.mark.parametrize(
    ("use", "seen"),
    [
        (lambda found: (found.describe(), repr(found), found.runs, found.check), False),
        (lambda found: found.check(), True),
        (lambda found: list(found), True),
        (lambda found: found.failed, True),
    ],
)
def test_what_counts_as_reading_a_campaign(use, seen):
    ledger, found = Ledger(), Findings(runs=1, failed=Counter(["it did not start"]))
    with ledger.open():
        watch(found, "UNKNOWN")
    with suppress(AssertionError):
        use(found)
    assert ledger.entries[0].seen is seen


def test_a_fixture_may_read_it_after_the_test(pytester, fakes):
    fixture = "@pytest.fixture\ndef mine(gauntlet_run):\n    yield\n    assert gauntlet_run.exit_code == 1"
    run(pytester, "mine", "pass", "--gauntlet-fail-unseen", more=fixture).assert_outcomes(passed=1)


@pytest.mark.parametrize("scope", ["function", "module"])
@pytest.mark.parametrize("last", ["assert mine.verdict", "assert dataclasses.replace(mine) == mine"])
def test_the_result_of_a_users_fixture(pytester, fakes, scope, last):
    made = f"run_once(Settings(Plan('fake:stale', {LOAD})), tmp_path_factory.mktemp('run'))"
    more = (
        f"import dataclasses\n@pytest.fixture(scope={scope!r})\ndef mine(tmp_path_factory): return {made}\n"
    )
    more += "def test_first(mine): assert mine.report" * (scope == "module")
    result = run(pytester, "mine", last, "--gauntlet-fail-unseen", more=more)
    assert result.ret == ("verdict" not in last)


def test_init_makes_it_a_failure(pytester, fakes):
    assert call(["init", "--install-from", "."]) == 0
    result = run(pytester, "gauntlet_run", "gauntlet_run.check", "--ignore", "chaos")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["stale answer: *", '*add @pytest.mark.gauntlet_expect("invalid")*'])


@pytest.mark.parametrize("fails", [False, True])
def test_a_rerun_does_not_hide_a_violation(pytester, fakes, fails):
    body = f"run_once(Settings(Plan(next(TARGETS, 'fake'), {LOAD})), tmp_path).check()"
    options = ["--reruns", "1", *["--gauntlet-fail-unseen"] * fails]
    result = run(pytester, "tmp_path", body, *options, more="TARGETS = iter(['fake:stale'])")
    assert result.ret == fails
    result.stdout.fnmatch_lines(["*INVALID on fake:stale*: a rerun replaced this verdict*"])


def test_the_summary_lists_each_attempt_once_with_its_target(pytester, fakes):
    result = run(pytester, "gauntlet_run", "gauntlet_run.check()", "--reruns", "1")
    summary = result.stdout.str().partition("gauntlet runs")[2]
    assert summary.count("\nINVALID ") == 2
    assert "\ntarget: fake:stale" in summary


@pytest.mark.integration
def test_a_campaign_that_is_never_read_gives_a_warning(pytester):
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.gauntlet_seeds(1, workload="register", faults="none", calls="Lease/LeaseLeases")
        def test_it(gauntlet_campaign):
            gauntlet_campaign.check
        """
    )
    result = pytester.runpytest_subprocess("-W", "default")
    result.stdout.fnmatch_lines(
        ["UNKNOWN *1 seed on Gauntlet's Python node*", "*UnseenVerdictWarning: UNKNOWN in 1 seed*"]
    )


@pytest.mark.parametrize("where", [[], ["chaos"], ["-c", "chaos/pytest.ini", "chaos"]])
def test_pytest_finds_the_store_that_init_wrote(pytester, where):
    assert call(["init", "--target", "etcd:./gone/etcd", "--install-from", "."]) == 0
    result = pytester.runpytest_inprocess(*OPTIONS, "-k", "registers", *where)
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines([f"{pytester.path}/gone/etcd does not exist"])


@pytest.mark.parametrize(
    ("file", "text", "key"),
    [
        ("pyproject.toml", '[tool.gauntlet]\ntarget = "etcd:./gone"', "target"),
        ("chaos/pytest.ini", "[pytest]\ngauntlet_target = etcd:./gone", "gauntlet_target"),
        ("chaos/pyproject.toml", '[tool.gauntlet]\nstore = "etcd:./gone"', "store"),
    ],
)
def test_the_summary_names_a_target_that_was_passed_over(pytester, fakes, file, text, key):
    test = (
        f"import pytest\n@pytest.mark.gauntlet({LOAD})\ndef test_it(gauntlet_run):\n    gauntlet_run.check()"
    )
    pytester.makepyfile(**{"chaos/test_it": test})
    (pytester.path / file).write_text(text)
    result = pytester.runpytest_inprocess(*OPTIONS, "-o", "gauntlet_target=fake")
    result.stdout.fnmatch_lines([f"*: ignored {key} in {file}: *", "*target: fake*"])


@pytest.mark.skipif(pytest.version_tuple < (9,), reason="pytest has native TOML since version 9")
def test_numbers_and_lists_in_native_toml(pytester):
    pytester.makepyprojecttoml(
        '[tool.pytest]\ngauntlet_seed = 7\ngauntlet_rate = 2.5\ngauntlet_known = ["a", "b"]'
    )
    pytester.makepyfile(
        """
        from gauntlet.harness.pytest_plugin import _settings

        def test_it(request):
            plan = _settings(request).plan
            assert (plan.seed, plan.rate, plan.known) == (7, 2.5, ("a", "b"))
        """
    )
    pytester.runpytest_inprocess(*OPTIONS).assert_outcomes(passed=1)
