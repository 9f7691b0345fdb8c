"""Compares about 100 short simulated runs between two commits, to show that a refactoring changed none.

    python scripts/compare_digests.py main               a commit and the working tree
    python scripts/compare_digests.py HEAD~3 HEAD        two commits, or folders with Gauntlet's source
    python scripts/compare_digests.py main --only 'fault *'

scripts/record_digests.py has the runs, and says what is compared. Both sides run at the same time, in this
environment. Exit codes: 0 all runs are equal, 1 some differ, 2 something could not be compared.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

TOP: Final = Path(__file__).resolve().parents[1]
EQUAL, DIFFERENT, NOT_COMPARED = 0, 1, 2

Records = dict[str, dict[str, Any]]  # by the name of a run


class NotCompared(Exception):
    """One side has no results."""


def unpack(side: str, folder: Path) -> Path:
    """Returns the folder that has the source of this commit. A folder stands for itself."""
    if Path(side, "harness", "gauntlet").is_dir():
        return Path(side).resolve()
    archive = subprocess.run(["git", "archive", side], cwd=TOP, capture_output=True, check=False)
    if archive.returncode:
        raise NotCompared(f"{side} is neither a commit nor a folder with Gauntlet's source")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    if not (folder / "harness" / "gauntlet").is_dir():  # the installed Gauntlet would run in its place
        raise NotCompared(f"{side} does not have Gauntlet's source")
    return folder


def record(source: Path, pattern: str, file: Path) -> Records:
    roots = os.pathsep.join(str(package.parent) for package in source.glob("*/gauntlet"))
    done = subprocess.run(
        [sys.executable, TOP / "scripts" / "record_digests.py", pattern, file],
        env={**os.environ, "PYTHONPATH": roots},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise NotCompared(done.stderr.strip())
    records: Records = json.loads(file.read_text())
    return records


def differences(before: Records, after: Records) -> list[str]:
    """Returns the lines that describe each run that is not equal on both sides."""
    lines = []
    for name, run in (before | after).items():
        if name not in before or name not in after:
            lines.append(f"{name}: only the {'first' if name in before else 'second'} side has it")
        elif parts := [part for part in run if before[name][part] != after[name][part]]:
            lines.append(f"{name}: differs in {', '.join(parts)}\n    {run['command']}")
    return lines


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("first", help="a commit, or a folder")
    parser.add_argument("second", nargs="?", default=str(TOP), help="by default the working tree")
    parser.add_argument("--only", default="*", metavar="PATTERN", help="of the names of runs, with * and ?")
    options = parser.parse_args()
    try:
        with TemporaryDirectory() as scratch, ThreadPoolExecutor() as threads:
            folders = [Path(scratch, "first"), Path(scratch, "second")]
            sources = [unpack(options.first, folders[0]), unpack(options.second, folders[1])]
            files = [folder.with_suffix(".json") for folder in folders]
            before, after = threads.map(record, sources, [options.only] * 2, files)
    except NotCompared as error:
        print(error, file=sys.stderr)
        return NOT_COMPARED
    total = len(before | after)
    if not total:
        print(f"no run is named like {options.only}", file=sys.stderr)
        return NOT_COMPARED
    if lines := differences(before, after):
        print(*lines, f"{len(lines)} of {total} runs differ", sep="\n")
        return DIFFERENT
    print(f"all {total} runs are equal")
    return EQUAL


if __name__ == "__main__":
    sys.exit(main())
