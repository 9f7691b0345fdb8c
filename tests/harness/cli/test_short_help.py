"""Short help, the words of other tools, JSON from every command, and setup that explains itself."""

import json
import re
import shlex
import time

import pytest
import yaml
from gauntlet.harness import cli
from gauntlet.harness.cli.short_help import FIRST_DAY
from gauntlet.harness.targets.instrumented_etcd.go_stdlib_overlay import TESTED_GO
from gauntlet.harness.testing import HarnessError, Settings, run_once


@pytest.fixture(autouse=True)
def terminal(monkeypatch, tmp_path):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("name", ["", *sorted(cli.main.commands)])
def test_help_fits_forty_lines(name, capfd):
    assert cli.call([*name.split(), "--help"]) == 0
    lines = capfd.readouterr().out.splitlines()
    assert 5 < len(lines) <= 40
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(
    ("words", "said"), [("ctl", "--cacert"), ("ctl get", "--cacert"), ("utl", "hashkv"), ("", "bisect")]
)
def test_groups_of_commands_take_help_all(words, said, capfd):
    assert cli.call([*words.split(), "--help-all"]) == 0
    assert said in capfd.readouterr().out


@pytest.mark.parametrize("name", FIRST_DAY)
def test_the_examples_parse_and_help_all_has_every_option(name, capsys):
    command = cli.main.commands[name]
    for example in FIRST_DAY[name].examples:
        command.make_context(name, shlex.split(example)).close()
    options = {each for param in command.params for each in param.opts if each.startswith("--")}
    assert {*FIRST_DAY[name].options.split()} <= options
    assert cli.call([name, "--help-all"]) == 0
    assert options <= {*re.findall(r"--[a-z-]+", capsys.readouterr().out)}


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("run --time-limit 60", "did you mean --duration?"),
        ("run --for 1m", "did you mean --duration?"),
        ("simulate --test-count 5", "did you mean --seeds?"),
        ("run --endpoints a:1", "did you mean --target endpoints:HOST:PORT,...?"),
        ("ui --target a", "did you mean --endpoints?"),
        ("run --nemesis partition", "did you mean --faults?"),
        ("bench --clients 5", "did you mean --in-flight?"),
        ("run --seeds 5", "only `gauntlet simulate` has it"),
        ("run --durration 5", "did you mean --duration?"),
        ("run --colour", "`gauntlet run --help-all` lists them"),
        ("run --faults partition", "did you mean isolate?"),
        ("run --faults partiton", "did you mean isolate?"),
        ("run --target nothing", "simulated:etcd:RELEASE"),
        ("run -w list-append", "did you mean append?"),
        ("run --target 3.7.4", "did you mean etcd:3.7.4?"),
        ("run --target etcd-v3.7.4", "did you mean etcd:v3.7.4?"),
        ("run --target /usr/bin/etcd", "did you mean etcd:/usr/bin/etcd?"),
        ("get a", "did you mean ctl get?"),
        ("analyze", "did you mean recheck?"),
    ],
)
def test_the_words_of_other_tools(line, said, capsys):
    assert cli.call(line.split()) == 3
    assert said in " ".join(capsys.readouterr().err.split())


@pytest.mark.integration
def test_simulate_replay_and_conformance_print_json(capsys):
    def printed(line):
        assert cli.call([*line.split(), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    small = "--duration 1 --nodes 1 --faults none -w register"
    assert printed(f"simulate --seeds 2 --first 1 --jobs 1 {small}")["runs"] == 2
    one = printed(f"simulate --seed 1 {small}")
    assert printed(f"replay {one['run_dir']}")["hash"] == one["hash"]
    [case, *_] = printed("conformance --list --area kv")
    assert printed(f"conformance --case {case['name']}")["target"] == "reference"


@pytest.mark.parametrize(
    ("stages", "stage"),
    [
        ("stages: [lint, deploy] # test", ".post"),
        ("stages:\n- lint\n- unit-test\nx:\n  stage: test", ".post"),
        ("stages:\n  - lint\n\n  - test", None),
        ("x:\n  script: make", None),
    ],
)
def test_the_gitlab_job_is_in_a_stage_that_exists(stages, stage, tmp_path):
    (tmp_path / ".gitlab-ci.yml").write_text(stages)
    assert cli.call(["init", "--install-from", "x"]) == 0
    assert yaml.safe_load((tmp_path / ".gitlab/gauntlet.yml").read_text())["gauntlet"].get("stage") == stage


@pytest.mark.parametrize(("ci", "file"), [("github", ".github/workflows"), ("gitlab", ".gitlab")])
def test_a_job_for_simulated_etcd_installs_go(ci, file, tmp_path):
    assert cli.call(["init", "--install-from", "x", "--ci", ci, "--target", "simulated:etcd:3.7.4"]) == 0
    assert re.search(
        "setup-go|golang-go", str(yaml.safe_load((tmp_path / file / "gauntlet.yml").read_text()))
    )


def test_the_github_job_names_a_tested_go_and_caches_by_gauntlets_version(tmp_path):
    assert cli.call(["init", "--install-from", "x", "--target", "simulated:etcd:3.7.4"]) == 0
    steps = yaml.safe_load((tmp_path / ".github/workflows/gauntlet.yml").read_text())["jobs"]["gauntlet"]
    inputs = {step.get("uses", "").partition("@")[0]: step.get("with") for step in steps["steps"]}
    assert inputs["actions/setup-go"]["go-version"] == TESTED_GO
    assert "'chaos/requirements.txt', 'chaos/*.whl'" in inputs["actions/cache"]["key"]


def test_a_frozen_clock_is_named(monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: 1.0)
        with pytest.raises(HarnessError, match="frozen"):
            run_once(Settings.of({}), tmp_path)
