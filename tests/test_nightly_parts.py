"""The parts of the nightly tier, in scripts/nightly.py, leave out no test and run none twice."""

import configparser
import runpy
import shlex
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest
import yaml

TOP = Path(__file__).resolve().parents[1]
SCRIPT = TOP / "scripts" / "nightly.py"
NIGHTLY = runpy.run_path(str(SCRIPT))
PARTS = NIGHTLY["PARTS"]


def commands():
    """Yields the commands of all parts, with those of tox's environments in place of a call of tox."""
    tox = configparser.ConfigParser(interpolation=None)
    tox.read(TOP / "tox.ini")
    for part in PARTS.values():
        for command in part:
            if command.startswith("tox run -e "):
                for environment in command.split()[-1].split(","):
                    lines = tox[f"testenv:{environment}"].get("commands", tox["testenv"]["commands"])
                    yield from lines.replace("{posargs}", "").strip().splitlines()
            else:
                yield command


def selected_by(command):
    arguments = [sys.executable, "-m", *shlex.split(command), "--collect-only", "-q"]
    listed = subprocess.run(arguments, cwd=TOP, stdout=subprocess.PIPE, text=True, check=True).stdout
    return [line for line in listed.splitlines() if line.startswith("tests/") and "::" in line]


@pytest.mark.integration
def test_the_parts_select_every_nightly_test_once():
    selected = Counter()
    for command in commands():
        if "--tier nightly" in command:
            selected.update(selected_by(command))
    every_test = selected_by("pytest --tier nightly")
    assert len(every_test) > 1000
    assert selected == Counter(every_test)


def test_the_workflow_has_a_job_for_each_part():
    workflow = yaml.safe_load((TOP / ".github/workflows/ci.yml").read_text())
    assert workflow["jobs"]["nightly"]["strategy"]["matrix"]["part"] == list(PARTS)


@pytest.mark.integration
def test_a_failure_stops_nothing_and_names_its_part(monkeypatch, tmp_path):
    monkeypatch.setitem(PARTS, "node", ["false", f"touch {tmp_path}/node"])
    monkeypatch.setitem(PARTS, "clients", [f"touch {tmp_path}/clients"])
    monkeypatch.setattr(sys, "argv", ["nightly.py", "node", "clients"])
    with pytest.raises(SystemExit, match=r"tox -e nightly -- node$"):
        NIGHTLY["main"]()
    assert {path.name for path in tmp_path.iterdir()} == {"node", "clients"}


def test_an_unknown_part_is_refused_before_any_runs(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["nightly.py", "node", "nod"])
    with pytest.raises(SystemExit, match="2"):
        NIGHTLY["main"]()
    assert "there is no part nod; the parts are mutants, " in capsys.readouterr().err
