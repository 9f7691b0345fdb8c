"""Builds both distributions into dist/ and tries them as a user would. It publishes nothing.

    tox -e release                       on the Python that runs tox
    tox -e release -- 3.16 /my/python    on these versions or interpreters

Each wheel is built from its sdist, so a file that either lacks shows. It is installed with pip into a fresh
environment and used outside the clone.
"""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
DIST = TOP / "dist"

# Distribution -> its source, and commands that must succeed where it is installed, in a copy of examples/.
DISTRIBUTIONS = {
    "porcupine_py": (
        TOP / "checkers",
        ["python -m porcupine --help", "pip install -q pytest", "pytest -q sqlite-bank"],
    ),
    "etcd_gauntlet": (
        TOP,
        [
            "gauntlet --version",
            "gauntlet-etcd --version",
            "gauntlet-etcdctl version",
            "gauntlet simulate --seed 1",
            "gauntlet init",
            "pip uninstall -q -y etcd-gauntlet",  # from here on, the wheel that init wrote
            "pip install -q -r chaos/requirements.txt",
            "pytest -q chaos",
            "pytest -q simulated",
        ],
    ),
}


def run(*command: str | Path, folder: Path = TOP) -> None:
    """Ends the program when the command fails."""
    line = shlex.join(map(str, command))
    print(f"$ {line}", flush=True)
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    if subprocess.run(command, cwd=folder, env=environment, check=False).returncode:
        sys.exit(f"not ready for release: {line} failed")


def try_wheel(wheel: Path, python: str, commands: list[str]) -> None:
    """After a failure the folder stays, with the reports and logs of its runs."""
    name = tempfile.mkdtemp(prefix="gauntlet-release-")
    environment, examples = Path(name, "environment"), Path(name, "examples")
    shutil.copytree(TOP / "examples", examples, ignore=shutil.ignore_patterns("__pycache__"))
    run("uv", "venv", "--seed", "--no-project", "--python", python, environment)
    run(environment / "bin" / "pip", "install", "-q", "--no-compile", "--only-binary=:all:", wheel)
    for program, *arguments in map(shlex.split, commands):
        run(environment / "bin" / program, *arguments, folder=examples)
    shutil.rmtree(name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("pythons", metavar="PYTHON", nargs="*", default=[sys.executable])
    pythons = parser.parse_args().pythons
    for name, (source, commands) in DISTRIBUTIONS.items():
        for earlier in DIST.glob(f"{name}-*"):
            earlier.unlink()
        run("uv", "build", "--out-dir", DIST, source)
        run("twine", "check", "--strict", *DIST.glob(f"{name}-*"))
        (wheel,) = DIST.glob(f"{name}-*.whl")
        for python in pythons:
            try_wheel(wheel, python, commands)
    print(f"ready in {DIST}, tried on {', '.join(pythons)}")


if __name__ == "__main__":
    main()
