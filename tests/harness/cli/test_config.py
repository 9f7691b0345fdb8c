"""[tool.gauntlet] in pyproject.toml: defaults of `gauntlet run`."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from gauntlet.harness import cli
from gauntlet.harness.cli.commands import run as cli_run
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.pyproject_table import read_config

TABLE = """
[project]
name = "service"

[tool.gauntlet]
target = "etcd:3.7.4"
faults = ["cut", "kill"]
nodes = 5
workload = "kv"
duration = 10
flag = ["--snapshot-count=100"]
seed = 7
out = "runs/last"
"""
PROJECTS = Plan(
    target="etcd:3.7.4",
    faults="cut,kill",
    nodes=5,
    workload="kv",
    duration=10.0,
    flags=("--snapshot-count=100",),
    seed=7,
)
Planned = Callable[[str], tuple[Plan, Path | None]]


@pytest.fixture
def planned(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Planned:
    """What `gauntlet run ARGUMENTS` would do, in a folder below the file."""
    (tmp_path / "pyproject.toml").write_text(TABLE, encoding="utf-8")
    (tmp_path / "tests" / "chaos").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "tests" / "chaos")
    asked: list[tuple[Plan, Path | None]] = []

    def run(plan: Plan, out: Path | None, *_output: bool) -> int:
        asked.append((plan, out))
        return 0

    monkeypatch.setattr(cli_run, "execute", run)

    def plan_of(arguments: str) -> tuple[Plan, Path | None]:
        assert cli.call(["run", *shlex.split(arguments)]) == 0
        return asked.pop()

    return plan_of


def test_the_table_gives_the_defaults(planned: Planned) -> None:
    assert planned("") == (PROJECTS, Path("../../runs/last"))


def test_the_command_line_beats_it(planned: Planned) -> None:
    plan, out = planned("--nodes 1 --flag=--heartbeat-interval=50 --faults none --out here")
    assert (plan.nodes, plan.flags, plan.faults) == (1, ("--heartbeat-interval=50",), "none")
    assert (plan.duration, out) == (10.0, Path("here"))


def test_it_can_be_ignored(planned: Planned) -> None:
    assert planned("--no-config --seed 3") == (Plan(seed=3), None)


def test_the_command_that_repeats_a_run_needs_no_file(planned: Planned) -> None:
    """Also where it leaves a default out that the file has changed."""
    for plan in (PROJECTS, Plan(seed=3)):
        words = plan.command().removeprefix("gauntlet run ")
        assert planned(words) == (plan, None)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[tool.gauntlet]\nfautls = 'cut'", "pyproject.toml: unknown option 'fautls': did you mean faults?"),
        ("[tool.gauntlet]\nfaults = 'kil'", "did you mean kill?"),
        (
            "[tool.gauntlet]\nnodes = 'three'",
            "pyproject.toml: nodes takes a whole number, not 'three'",
        ),
        ("[tool.gauntlet\n", "cannot read"),
        ("# caf\udce9", "save the file as UTF-8"),
    ],
)
def test_what_is_wrong_with_it(
    text: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "pyproject.toml").write_text(text, encoding="utf-8", errors="surrogateescape")
    monkeypatch.chdir(tmp_path)
    assert cli.call(["run"]) == 3
    error = capsys.readouterr().err
    assert words in error
    assert error.count("\n") == 1


def test_the_nearest_file_with_the_table_counts(tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").write_text("[tool.gauntlet]\nseed = 1", encoding="utf-8")
    inner = tmp_path / "package" / "tests"
    inner.mkdir(parents=True)
    (tmp_path / "package" / "pyproject.toml").write_text("[tool.other]", encoding="utf-8")
    assert read_config(inner).values == {"seed": 1}
    (tmp_path / "package" / "pyproject.toml").write_text("[tool.gauntlet]", encoding="utf-8")
    assert read_config(inner).values == {}
