"""The shards of the nightly tier, in scripts/nightly.py, leave out no test and run none twice."""

import configparser
import re
import runpy
import shlex
import subprocess
import sys
from collections import Counter, defaultdict
from pathlib import Path

import pytest
import yaml

TOP = Path(__file__).resolve().parents[1]
SCRIPT = TOP / "scripts" / "nightly.py"
NIGHTLY = runpy.run_path(str(SCRIPT))
SHARDS = NIGHTLY["SHARDS"]


def commands():
    """Yields the commands of all shards, with those of tox's environments in place of a call of tox."""
    tox = configparser.ConfigParser(interpolation=None)
    tox.read(TOP / "tox.ini")
    for shard in SHARDS:
        for command in shard:
            if command.startswith("tox run -e "):
                for environment in command.split()[-1].split(","):
                    lines = tox[f"testenv:{environment}"].get("commands", tox["testenv"]["commands"])
                    yield from lines.replace("{posargs}", "").strip().splitlines()
            else:
                yield command


def selected_by(command):
    arguments = [
        sys.executable,
        "-m",
        *shlex.split(command[command.index("pytest ") :]),
        "--collect-only",
        "-q",
    ]
    listed = subprocess.run(arguments, cwd=TOP, stdout=subprocess.PIPE, text=True, check=True).stdout
    return [line for line in listed.splitlines() if line.startswith("tests/") and "::" in line]


@pytest.mark.integration
def test_the_shards_select_every_nightly_test_once():
    """test_tiers.py shows that all shares of a command hold each of its tests once."""
    shares = defaultdict(list)
    for command in commands():
        if "--tier nightly" in command:
            whole, _, share = command.partition(" --shard ")
            shares[whole].append(share or "1/1")
    selected = Counter()
    for whole, named in shares.items():
        assert named == [f"{number}/{len(named)}" for number in range(1, len(named) + 1)], whole
        selected.update(selected_by(whole))
    every_test = selected_by("pytest --tier nightly")
    assert len(every_test) > 1000
    assert selected == Counter(every_test)


def test_the_workflow_has_a_job_for_each_shard_and_the_newest_go_for_the_next_releases():
    matrix = yaml.safe_load((TOP / ".github/workflows/ci.yml").read_text())["jobs"]["nightly"]["strategy"][
        "matrix"
    ]
    assert matrix["shard"] == list(range(1, len(SHARDS) + 1))
    (special,) = matrix["include"]
    assert special["go"] == "stable"
    assert SHARDS[special["shard"] - 1][0].endswith(NIGHTLY["NEXT_RELEASES"])


def run(monkeypatch, shards, *arguments):
    monkeypatch.setitem(NIGHTLY["main"].__globals__, "SHARDS", shards)
    monkeypatch.setattr(sys, "argv", ["nightly.py", *arguments])
    NIGHTLY["main"]()


@pytest.mark.integration
def test_a_failure_stops_nothing_and_names_its_shard(monkeypatch, tmp_path, capsys):
    shards = [[f"touch {tmp_path}/1"], ["false", f"touch {tmp_path}/2"], [f"touch {tmp_path}/3"]]
    with pytest.raises(SystemExit, match=r"tox -e nightly -- 2$"):
        run(monkeypatch, shards, "2-3")
    assert {path.name for path in tmp_path.iterdir()} == {"2", "3"}
    assert re.search(r"shard 2 failed in .*\nshard 3 passed in .*\n$", capsys.readouterr().out)


def test_after_an_interruption_it_names_the_shards_that_are_left(monkeypatch):
    def run_shard(number):
        if number == 2:
            raise KeyboardInterrupt
        return True

    monkeypatch.setitem(NIGHTLY["main"].__globals__, "run_shard", run_shard)
    with pytest.raises(SystemExit, match=r"tox -e nightly -- 2 3$"):
        run(monkeypatch, [[], [], []])


@pytest.mark.parametrize("wrong", ["0", "3", "2-1", "1-", "node"])
def test_an_unknown_shard_is_refused_before_any_runs(wrong, monkeypatch, capsys):
    with pytest.raises(SystemExit, match="2"):
        run(monkeypatch, [["false"], ["false"]], "1", wrong)
    assert f"there is no shard {wrong}; the shards are 1-2" in capsys.readouterr().err
