"""Records what later commits must stay compatible with, into tests/compat/releases/COMMIT/.

    python scripts/record_release.py COMMIT [PART ...]

interface   interface.json: public names, signatures, flags, fixtures and routes
programs    programs/: the examples, the Python blocks of the READMEs, and the suite of `gauntlet init`
node        node/: data directories and snapshots
files       files/: runs, histories and other saved files
findings    findings.json: the exit codes and findings of those examples, and of checking those files

The default is all parts. The commit's code runs in this environment, which needs that commit's dependencies.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import record_node_files
import record_saved_files

TOP = Path(__file__).resolve().parent.parent


def run_python(checkout: Path, *arguments: str | Path) -> str:
    roots = os.pathsep.join(str(package.parent) for package in checkout.glob("*/gauntlet"))
    environment = {**os.environ, "PYTHONPATH": roots}
    return subprocess.check_output([sys.executable, *arguments], cwd=checkout, env=environment, text=True)


def record_interface(checkout: Path, into: Path) -> None:
    printed = run_python(checkout, TOP / "scripts" / "public_interface.py", checkout)
    into.with_suffix(".json").write_text(printed)


def record_programs(checkout: Path, into: Path) -> None:
    shutil.rmtree(into, ignore_errors=True)
    (into / "readme").mkdir(parents=True)
    text = "".join((checkout / folder / "README.md").read_text() for folder in (".", "checkers"))
    for number, block in enumerate(re.findall(r"^```python\n(.*?)^```$", text, re.M | re.S), 1):
        (into / "readme" / f"{'test' if 'def test_' in block else 'example'}_{number}.py").write_text(block)
    for settings in checkout.glob("examples/*/pytest.ini"):
        shutil.copytree(settings.parent, into / settings.parent.name, ignore=shutil.ignore_patterns("*.md"))
    harness = checkout / "harness/gauntlet/harness"
    if (harness / "cli/init").is_dir() or (harness / "init").is_dir():  # its place until 0.5.0
        with TemporaryDirectory() as project:
            run_python(checkout, "-m", "gauntlet.harness", "init", "--install-from", ".", project)
            shutil.copytree(Path(project, "chaos"), into / "init")


def record_findings(checkout: Path, into: Path) -> None:
    printed = run_python(checkout, TOP / "scripts" / "record_findings.py", into.parent)
    into.with_suffix(".json").write_text(printed)


PARTS = {
    "interface": record_interface,
    "programs": record_programs,
    "node": record_node_files.record,
    "files": record_saved_files.record,
    "findings": record_findings,
}


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", *arguments], cwd=TOP)


def main(revision: str, *parts: str) -> None:
    commit = git("rev-parse", "--verify", f"{revision}^{{commit}}").decode().strip()
    into = TOP / "tests" / "compat" / "releases" / commit[:7]
    into.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory() as checkout:
        subprocess.run(["tar", "-x", "-C", checkout], input=git("archive", commit), check=True)
        for part in parts or PARTS:
            PARTS[part](Path(checkout), into / part)
            print(f"recorded {part} in {into.relative_to(TOP)}")


if __name__ == "__main__":
    if len(sys.argv) < 2 or sys.argv[1].startswith("-") or set(sys.argv[2:]) - set(PARTS):
        sys.exit(__doc__)
    main(*sys.argv[1:])
