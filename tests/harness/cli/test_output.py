"""The output ends with the verdict and fits on a screen; `-v` and `--json` have the rest."""

import json
import re

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.cli.terminal.result import body, headline
from gauntlet.harness.cli.text_layout import folded
from gauntlet.harness.plan import Plan
from gauntlet.harness.report.markdown_escaping import page_of
from gauntlet.harness.run import RunResult
from gauntlet.harness.testing import Settings, run_once

pytestmark = pytest.mark.xdist_group("output")
STALE = {"mutant": "stale-reads", "workload": "register", "faults": "isolate", "seed": 2}


def run_of(folder, **changes):
    plan = Plan("simulated", duration=4.0, rate=10.0, clients=3, keys=4).changed(changes)
    return run_once(Settings(plan), folder)


@pytest.fixture(scope="module")
def valid(tmp_path_factory):
    return run_of(tmp_path_factory.mktemp("valid"), workload="kv", faults="all", seed=1)


@pytest.fixture(scope="module")
def invalid(tmp_path_factory):
    return run_of(tmp_path_factory.mktemp("invalid"), **STALE)


def on_a_terminal(result, verbose=False):
    return [*body(result, 80, verbose), *folded(headline(result), 80).splitlines()]


def test_a_pass_is_short_and_leaves_the_impossible_faults_to_verbose(valid):
    assert len(on_a_terminal(valid)) <= 20
    assert not any("split" in line for line in on_a_terminal(valid))
    assert f"not possible {', '.join(valid.record.left_out)}" in body(valid, None, verbose=True)


def test_verbose_has_a_line_for_every_check(valid, capsys):
    assert call(["recheck", str(valid.directory.path), "-v"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert {line.partition(" ")[0] for line in lines} >= {check.name for check in valid.record.checks}
    assert lines[-1].startswith("VALID: ")


def test_a_failure_shows_the_violation_the_report_and_the_command(invalid):
    lines = on_a_terminal(invalid)
    assert re.search(r"(?s)#\d+ .*#\d+ .*report\.html.*repeat with.*\nINVALID: stale", "\n".join(lines))


def test_a_long_proof_is_never_cut(invalid):
    explanation = invalid.results["explanation"]
    long = {**invalid.results, "explanation": {**explanation, "story": explanation["story"] * 20}}
    result = RunResult(invalid.directory, long)
    for lines in (on_a_terminal(result), result.describe().splitlines()):
        assert sum(line.startswith("  #") for line in lines) == 40


def test_json_is_all_of_standard_output(invalid, tmp_path, capsys):
    assert call(["recheck", str(invalid.directory.path), "--json"]) == 1
    rechecked = json.loads(capsys.readouterr().out)
    assert rechecked["format_version"] == invalid.directory.read_results()["format_version"]
    assert (rechecked["verdict"], rechecked["report"]) == ("invalid", str(invalid.directory.report_file))
    options = "--target simulated -w register --faults none --duration 1 --rate 50 --seed 1 --json"
    assert call(["run", *options.split(), "--out", str(tmp_path / "run")]) == 0
    assert json.loads(capsys.readouterr().out)["verdict"] == "valid"


@pytest.mark.integration
def test_a_hunt_as_json(tmp_path, capsys):
    options = "--target simulated --mutant stale-reads -w register --faults isolate --first 2 --jobs 1"
    hunt = ["hunt", *options.split(), "--fail-fast", "--for", "0.01", "--out", str(tmp_path)]
    assert call([*hunt, "--json"]) == 1
    result = json.loads(capsys.readouterr().out)
    [finding] = result["findings"]
    assert (result["verdict"], result["runs"], finding["known"]) == ("invalid", 1, False)
    assert finding["command"].endswith("--seed 2")


def test_a_page_takes_no_markup_from_the_store():
    page = page_of("# <script>a</script>\n\n![b](http://localhost/b) [c](javascript:c)", "t", "s", "")
    assert not re.search(r"<script>a|<img|href=.javascript", page)
    assert "&lt;script&gt;a" in page
