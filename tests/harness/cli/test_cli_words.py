"""What the command line tells those who ask: lists, help, completion, and the verdict."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from gauntlet.checkers.registry import CHECKERS
from gauntlet.harness import cli
from gauntlet.harness.analysis.saved_histories import known_models
from gauntlet.harness.cli.terminal import result as cli_result
from gauntlet.harness.cli.text_layout import columns, command, folded
from gauntlet.harness.faults import known_faults
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.report.verbose_figures import FAILURES
from gauntlet.harness.run import conclude
from gauntlet.workloads.registry import workloads

Capture = pytest.CaptureFixture[str]
Operation = Callable[..., dict[str, Any]]
WriteRun = Callable[..., Path]

RANGE = "KV/Range"


@pytest.mark.parametrize(
    ("name", "known"),
    [
        ("faults", set(known_faults())),
        ("workloads", set(workloads())),
        ("checks", {*known_models(), *CHECKERS}),
    ],
)
def test_lists_tell_what_each_thing_does(name: str, known: set[str], capsys: Capture) -> None:
    assert cli.call([name, "--json"]) == 0
    entries = json.loads(capsys.readouterr().out)
    assert {entry["name"] for entry in entries} >= known
    assert all(entry["about"].endswith(".") and entry["group"] for entry in entries)
    assert cli.call([name]) == 0
    lines = capsys.readouterr().out.splitlines()
    for entry in entries:
        assert any(line.split()[:1] == [entry["name"]] and entry["about"] in line for line in lines)


COMMANDS = [
    "",
    "run",
    "recheck",
    "report",
    "init",
    "hunt",
    "simulate",
    "check",
    "conformance",
    "bench",
    "faults",
    "workloads",
    "checks",
    "tools",
    "utl",
    "completion",
]
SUBCOMMANDS = [
    *("tools install", "tools list", "utl snapshot", "utl snapshot save", "utl snapshot restore"),
    *("utl snapshot status", "utl defrag", "utl hashkv", "utl migrate", "utl salvage", "utl dump-logs"),
    *("utl dump-db", "utl dump-db iterate-bucket"),
]


@pytest.mark.parametrize("name", [*COMMANDS, *SUBCOMMANDS])
def test_help_is_whole_and_reads_well(name: str, capsys: Capture) -> None:
    assert cli.call([*name.split(), "-h"]) == 0
    short = capsys.readouterr().out
    assert cli.call([*name.split(), "--help"]) == 0
    assert capsys.readouterr().out == short
    assert f"Usage: gauntlet {name}".rstrip() in short
    assert not [
        word for word in ("<int", "<str", "<path", "list[", ".0]", "TEXT", "INTEGER") if word in short
    ]
    assert not [line for line in short.splitlines() if line.endswith("...") and "HOST:PORT" not in line][1:]


def test_help_of_run_names_the_lists(capsys: Capture) -> None:
    cli.call(["run", "-h"])
    text = capsys.readouterr().out
    assert "`gauntlet faults`" in text
    assert "`gauntlet workloads`" in text


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("gauntlet ru", {"run", "runs"}),
        ("gauntlet run --faults isol", {"isolate", "isolate-watched"}),
        ("gauntlet run --faults cut,pau", {"cut,pause", "cut,pause-holder"}),
        ("gauntlet run --workload reg", {"register"}),
        ("gauntlet run --target ref", {"reference"}),
        ("gauntlet run --toxiproxy emb", {"embedded"}),
        ("gauntlet check file --model cas", {"cas-register"}),
        ("gauntlet check file --format rob", {"robustness"}),
        ("gauntlet conformance --area wat", {"watch"}),
        ("gauntlet tools install tox", {"toxiproxy"}),
    ],
)
def test_tab(typed: str, offered: set[str], monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> None:
    monkeypatch.setenv("_GAUNTLET_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", typed)
    monkeypatch.setenv("COMP_CWORD", str(len(typed.split()) - 1))
    assert cli.call([]) == 0
    lines = capsys.readouterr().out.split()
    assert {line.removeprefix("plain,") for line in lines} == offered


@pytest.mark.integration
@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_the_script_for_a_shell(shell: str, capsys: Capture) -> None:
    assert cli.call(["completion", shell]) == 0
    assert f"_GAUNTLET_COMPLETE={shell}_complete" in capsys.readouterr().out


@pytest.mark.integration
@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_a_reader_who_has_gone_is_no_verdict(tmp_path: Path, unbuffered: str) -> None:
    """`gauntlet faults | head -1` ends without a word."""
    read, write = os.pipe()
    os.close(read)
    program = [sys.executable, "-m", "gauntlet.harness", "faults"]
    env = os.environ | {"PYTHONUNBUFFERED": unbuffered}
    done = subprocess.run(program, cwd=tmp_path, env=env, stdout=write, stderr=subprocess.PIPE, timeout=60)
    os.close(write)
    assert done.returncode == 3
    assert done.stderr == b""


def shown(path: Path, width: int | None = None) -> list[str]:
    result = conclude(RunDirectory.open(path))
    return [cli_result.headline(result), *cli_result.body(result, width, verbose=True)]


def test_failures_under_faults_are_explained(write_run: WriteRun, operation: Operation) -> None:
    lines = [operation(n, RANGE, n, n, {}, {"header": {"revision": 1}}) for n in range(9)]
    path = write_run([*lines, operation(9, RANGE, 20, 21, {})])
    said = shown(path)
    assert said[0] == "VALID: the history is linearizable, and no guarantee was violated"
    assert said[said.index("operations   9 ok, 1 failed, 0 unknown") + 1].strip() == FAILURES
    assert FAILURES not in "".join(shown(path.rename(path.with_name("again")), 40))


def test_unknown_says_why_and_what_to_try(write_run: WriteRun, operation: Operation) -> None:
    lines = [operation(n, RANGE, n, n, {}) for n in range(9)]
    history = [*lines, operation(9, RANGE, 20, 21, {}, {"header": {"revision": 1}})]
    machine = {"begin": {"cores": 2, "load": [1.0, 1.0, 1.0]}, "end": {"cores": 2, "load": [13.0, 2.0, 1.0]}}
    said = shown(write_run(history, members={"machine": machine}, duration=8.0, rate=100.0))
    first_try = next(number for number, line in enumerate(said) if line.startswith("try "))
    assert [said[0], *said[first_try : first_try + 2]] == [
        "UNKNOWN: only 1 of 10 operations outside faults succeeded, so this run is inconclusive",
        "try          a quieter machine: its load average was 13.0 on 2 cores",
        "             a look at the members' logs, which may say why they did not serve",
    ]


def test_a_death_is_named_first_and_its_log_shown(write_run: WriteRun, operation: Operation) -> None:
    died = {"error": "m3 died with signal 11", "log": "a line\nthe last line", "at_ns": 5}
    history = [operation(0, RANGE, 0, 1, {}, {"header": {"revision": 1}})]
    said = shown(write_run(history, members={"died": [died]}))
    assert said[0] == "INVALID: members: m3 died with signal 11"
    assert "the last line of its log: the last line" in said


def test_words_are_never_broken() -> None:
    path = "/a/long/path/that-has-hyphens/and/goes/on/for/ever"
    assert folded(f"it lies in {path}", 30, "error: ", "  ").splitlines() == [
        "error: it lies in",
        f"  {path}",
    ]
    assert folded(f"it lies in {path}", None, "error: ") == f"error: it lies in {path}"
    assert columns([("a", "one two"), ("long", "three")], 13) == ["  a     one\n        two", "  long  three"]


def test_a_folded_command_is_still_one() -> None:
    text = "gauntlet run --target 'etcd:/a path/etcd' --seed 4"
    lines = command(text, 30, "repeat with  ", "    ").splitlines()
    assert lines == [
        "repeat with  gauntlet run \\",
        "    --target 'etcd:/a path/etcd' \\",
        "    --seed 4",
    ]
    assert command(text, None, "repeat with  ") == f"repeat with  {text}"
