"""The check commands, certificates and porcupine names of every release keep working."""

from __future__ import annotations

import json
import runpy
import tarfile
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from gauntlet.checkers import objects
from gauntlet.harness.cli import call
from porcupine.__main__ import main

RELEASES = Path(__file__).parent / "releases"
EXPECTED = {
    path.name: json.loads((path / "files/expected.json").read_text())
    for path in sorted(RELEASES.iterdir())
    if path.is_dir()
}
FINDINGS = {commit: json.loads((RELEASES / commit / "findings.json").read_text()) for commit in EXPECTED}
command_finding = runpy.run_path(str(RELEASES.parents[2] / "scripts/record_findings.py"))["command_finding"]
Capture = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("releases")
    for commit in EXPECTED:
        with tarfile.open(RELEASES / commit / "files/files.tar.xz") as archive:
            archive.extractall(folder / commit)
    return folder


@pytest.fixture
def expected(commit: str, unpacked: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.chdir(unpacked / commit)
    return EXPECTED[commit]["commands"]


def run(command: str) -> int:
    program, *arguments = command.split()
    return call(arguments) if program == "gauntlet" else main(arguments)


def write(path: Path, records: list[dict[str, Any]]) -> Path:
    path.write_text("".join(json.dumps(record) + "\n" for record in records))
    return path


def recorded_commands():
    """The first tier has the commands of one release, so that it does not grow with each."""
    for commit in EXPECTED:
        marks = [] if commit == "e84eb54" else [pytest.mark.integration]
        for command in EXPECTED[commit]["commands"]:
            yield pytest.param(commit, command, marks=marks)


@pytest.mark.parametrize(("commit", "command"), list(recorded_commands()))
def test_a_command_gives_what_it_gave(expected: Any, commit: str, command: str, capsys: Capture) -> None:
    then = expected[command]
    assert run(f"{command} --json") == then["exit"]
    output = json.loads(capsys.readouterr().out)
    assert (output["operations"], output["format_version"]) == (then["operations"], 1)
    found_then, found_now = FINDINGS[commit][command], command_finding(then["exit"], output)
    assert found_now["verdict"] == found_then["verdict"]
    if commit != "00ec67c":
        assert {field: found_now.get(field) for field in found_then} == found_then
    elif "operations" in found_then:  # 8aec900 changed the labels, and which other operations are shown
        assert found_then["operations"][-1] in found_now["operations"]
    for field in then["fields"].split():
        assert field in output or field.removeprefix("checks.") in output["checks"][0]
    if then["certificate"]:
        assert run(f"{command} --certificate new.jsonl") == then["exit"]
        other = command.replace("invalid", "valid") if then["exit"] else command.replace("valid", "invalid")
        for certificate in (then["certificate"], "new.jsonl"):
            assert run(f"{command} --verify-certificate {certificate}") == then["exit"]
            assert run(f"{other} --verify-certificate {certificate}") == 3
        assert "internal error" not in capsys.readouterr().err


@pytest.mark.parametrize("commit", ["00ec67c"])
def test_an_altered_order_is_refused(expected: Any, capsys: Capture) -> None:
    refused = 0
    for command, then in expected.items():
        lines = [json.loads(line) for line in Path(then["certificate"]).read_text().splitlines()]
        if line := next((each for each in reversed(lines) if "order" in each), None):
            order = line["order"]
            for forged in (order[::-1], order[1:], order * 2, 7):
                line["order"] = forged
                assert run(f"{command} --verify-certificate {write(Path('forged'), lines)}") == 3, command
                refused += 1
    assert refused >= 40
    assert "internal error" not in capsys.readouterr().err


@pytest.mark.parametrize("commit", ["00ec67c"])
@pytest.mark.usefixtures("expected")
@pytest.mark.parametrize(("version", "why"), [(1, "leaves out"), (2, "certificate format 2 is newer")])
def test_a_read_without_its_write_proves_nothing(version: int, why: str, capsys: Capture) -> None:
    head = {"certificate": "contradiction", "model": "register", "format_version": version}
    write(Path("forged"), [head, {"part": "", "operation": 1, "as": "recorded"}])
    assert run("porcupine register-valid.edn --model register --verify-certificate forged") == 3
    assert why in capsys.readouterr().err


def counter(adds: int, seen: int) -> list[dict[str, Any]]:
    """Adds of 2, and a read during the last one."""
    steps = [*((1, n, ["add", 2], None) for n in range(adds)), (2, adds - 1, ["get"], seen)]
    return [
        {"client": client, "call": asked, "response": told, "call_ns": 2 * n, "return_ns": 2 * n + 1}
        | {"outcome": "ok"}
        for client, n, asked, told in steps
    ]


def test_a_long_counter_is_searched(tmp_path: Path, capsys: Capture) -> None:
    assert run(f"gauntlet check {write(tmp_path / 'h', counter(5001, 10001))} --model counter --json") == 1
    explanation = json.loads(capsys.readouterr().out)["explanation"]
    assert explanation["part"] is None
    assert explanation["explained_operations"] >= 5000


def test_an_undecided_counter_is_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("CONFIGURATIONS", 1), ("STANDALONE", 1), ("PER_OPERATION", 0)):
        monkeypatch.setattr(objects, name, value)
    assert run(f"gauntlet check {write(tmp_path / 'h', counter(2000, 3999))} --model counter") == 2


@pytest.mark.integration
def test_a_counter_takes_jobs(tmp_path: Path) -> None:
    assert run(f"gauntlet check {write(tmp_path / 'h', counter(3, 6))} --model counter --jobs 2") == 0


@pytest.mark.parametrize("commit", EXPECTED)
def test_porcupine_keeps_its_names(commit: str) -> None:
    for module, names in EXPECTED[commit]["porcupine"].items():
        assert set(names.split()) <= set(dir(import_module(module))), module


@pytest.mark.usefixtures("always_valid")
@pytest.mark.parametrize("commit", EXPECTED)
def test_a_checker_that_always_says_valid_fails_these_tests(expected, commit, capsys):
    invalid = [command for command, then in expected.items() if then["exit"] == 1]
    assert len(invalid) >= 10
    for command in invalid:
        with pytest.raises(AssertionError, match="assert 0 == 1"):
            test_a_command_gives_what_it_gave(expected, commit, command, capsys)
