"""support/tiers.py, on small suites of its own."""

import subprocess
from pathlib import Path

import pytest
from support.needs import need

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.integration

TOP = Path(__file__).resolve().parents[1]


@pytest.fixture
def run(pytester, monkeypatch):
    def run(source, *options):
        pytester.makepyfile(f"import os, pytest\nfrom support.tiers import retried\n{source}")
        return pytester.runpytest_subprocess("-p", "support.tiers", "-p", "no:hypothesispytest", *options)

    monkeypatch.setenv("PYTHONPATH", str(TOP / "tests"))
    monkeypatch.delenv("GAUNTLET_NO_SKIPS", raising=False)
    return run


def test_the_closest_mark_counts(run):
    source = """
pytestmark = pytest.mark.nightly
def test_of_the_module(): pass
@pytest.mark.integration
@pytest.mark.parametrize("n", [1, pytest.param(2, marks=pytest.mark.nightly)])
def test_own(n): pass
"""
    result = run(source, "--tier", "integration", "-v")
    result.assert_outcomes(passed=1, deselected=2)
    result.stdout.fnmatch_lines(["*test_own?1? PASSED*"])


@pytest.mark.parametrize(
    ("marks", "why"),
    [("integration\n@pytest.mark.nightly", "is in two tiers"), ("needs('ectd')", "needs ectd, which")],
)
def test_wrong_marks_fail_the_collection(run, marks, why):
    result = run(f"@pytest.mark.{marks}\ndef test_it(): pass")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    assert why in result.stderr.str()


def test_shards_hold_each_test_once_and_are_equally_large(run):
    source = "@pytest.mark.parametrize('n', range(8))\ndef test_it(n): pass"
    listed = [run(source, "--shard", f"{number}/3", "--collect-only", "-q").outlines for number in (1, 2, 3)]
    shards = [[line.partition("::")[2] for line in lines if "::" in line] for lines in listed]
    assert sorted(map(len, shards)) == [2, 3, 3]
    assert sorted(name for shard in shards for name in shard) == [f"test_it[{n}]" for n in range(8)]
    assert "4/3 is not like 2/5" in run(source, "--shard", "4/3").stderr.str()


def test_only_a_smoke_test_starts_a_process_in_the_first_tier(run):
    result = run("def test_a(): os.system('true')\n@pytest.mark.smoke\ndef test_b(): test_a()", "--tier=unit")
    result.assert_outcomes(passed=1, failed=1)
    result.stdout.fnmatch_lines(["*test_a*", "a unit test has started a process*"])


@pytest.mark.parametrize(
    "marks", ["pytest.mark.nightly", "[\n    pytest.mark.alone,\n    pytest.mark.nightly,\n]"]
)
def test_the_first_tier_imports_a_later_module_only_for_a_smoke_test(run, pytester, marks):
    later = f"import pytest\npytestmark = {marks}\n"
    pytester.makepyfile(test_later=later + "raise ImportError")
    pytester.makepyfile(test_mixed=later + "@pytest.mark.smoke\ndef test_b(): pass")
    run("def test_a(): pass", "--tier=unit").assert_outcomes(passed=2)
    run("def test_a(): pass", "--tier=nightly").assert_outcomes(errors=1, deselected=2)


def test_skips_and_retries_are_listed_and_a_skip_can_fail(run, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    source = """
@pytest.mark.needs("zsh")
@pytest.mark.parametrize("n", [1, 2])
def test_shell(n): pass
@pytest.mark.needs("pwsh")
def test_allowed(): pass
def test_again(): retried("for 4 s")
"""
    result = run(source, "-n", "1")
    result.assert_outcomes(passed=1, skipped=3)
    lines = [
        "*tried again: 1*",
        "*test_again: for 4 s",
        "*skipped: 3*",
        "   2 needs zsh: apt-get install zsh*",
    ]
    result.stdout.fnmatch_lines(lines)
    monkeypatch.setenv("GAUNTLET_NO_SKIPS", "1")
    run(source).assert_outcomes(passed=1, skipped=1, errors=2)
    run("pytest.importorskip('nothing')").assert_outcomes(errors=1)


def test_the_workflow_passes_actionlint():
    workflows = [
        *TOP.glob(".github/workflows/*.yml"),
        TOP / "harness/gauntlet/harness/cli/init/templates/github.yml",
    ]
    assert len(workflows) > 1
    subprocess.run([need("actionlint"), *workflows], check=True)
