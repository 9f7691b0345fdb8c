"""scripts/compare_digests.py notices a change of behavior, and none where there is none."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[1]
pytestmark = pytest.mark.integration

PLANTED = {
    "a workload": (
        "workloads/gauntlet/workloads/register.py",
        "\nRegister.a_key = lambda self, original=Register.a_key: original(self) + '!'\n",
        "differs in digests, records",
    ),
    "a check": (
        "checkers/gauntlet/checkers/guarantees.py",
        "\nTally.saw = lambda self, *_, **__: None\n",
        "differs in checks, exit code",
    ),
}


def compare(*arguments):
    command = [sys.executable, TOP / "scripts" / "compare_digests.py", *arguments]
    return subprocess.run(command, capture_output=True, text=True)


def copy_of_the_source(folder):
    for package in (*TOP.glob("*/gauntlet"), TOP / "checkers" / "porcupine"):
        shutil.copytree(package, folder / package.relative_to(TOP))
    return folder


def test_a_copy_of_the_source_is_equal(tmp_path):
    done = compare(copy_of_the_source(tmp_path), "--only", "fault kill")
    assert (done.returncode, done.stdout) == (0, "all 1 runs are equal\n"), done.stderr


@pytest.mark.parametrize("where", PLANTED)
def test_a_planted_change_is_noticed(where, tmp_path):
    file, code, words = PLANTED[where]
    with (copy_of_the_source(tmp_path) / file).open("a") as source:
        source.write(code)
    done = compare(tmp_path, "--only", "fault kill")
    assert done.returncode == 1, done.stderr
    assert f"fault kill: {words}" in done.stdout
    assert "gauntlet run --target simulated" in done.stdout


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (["no-such-commit"], "is neither a commit nor"),
        (["HEAD:docs"], "Gauntlet's source"),
        ([TOP, "--only", "nothing"], "no run is named"),
    ],
)
def test_what_cannot_be_compared_is_not_called_equal(arguments, why):
    done = compare(*arguments)
    assert (done.returncode, done.stdout) == (2, "")
    assert why in done.stderr


@pytest.mark.nightly
@pytest.mark.needs("git", "go")
def test_all_runs_of_a_commit_equal_themselves():
    done = compare("HEAD", "HEAD")
    assert done.returncode == 0, done.stdout + done.stderr
    assert int(re.fullmatch(r"all (\d+) runs are equal\n", done.stdout)[1]) >= 100
