"""Runs parts of the nightly tier, and prints how long each took.

    tox -e nightly                     all parts
    tox -e nightly -- node clients     these parts

A part that fails does not keep the others from running. GAUNTLET_JOBS says how many tests run at a time.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
JOBS = os.environ.get("GAUNTLET_JOBS", "2")
HISTORIES = os.environ.get("GAUNTLET_HISTORIES", "3000")
PYTEST = f"pytest --tier nightly -n {JOBS} --dist loadgroup --durations=25 -m 'not alone'"

# The commands of each part. tests/test_nightly_parts.py shows that they select every nightly test once.
PARTS = {
    "mutants": [f"{PYTEST} tests/mutants/test_mutants.py"],
    "simulation": [
        f"{PYTEST} tests/simulation tests/workloads tests/mutants --ignore tests/mutants/test_mutants.py"
    ],
    "harness": [f"{PYTEST} tests/harness tests/docs tests/compat"],
    "node": [
        f"{PYTEST} tests/api tests/reference tests/tools tests/campaigns",
        "gauntlet conformance --target reference --against etcd:3.7.4",
    ],
    "checkers": [
        f"{PYTEST} tests/checkers",
        f"env GAUNTLET_HISTORIES={HISTORIES} pytest --tier unit -n logical tests/checkers/truth"
        " tests/checkers/objects/test_objects_fuzz.py tests/checkers/txn/test_txn_levels.py"
        " tests/checkers/txn/test_txn_definitions.py",
        "tox run -e native",
    ],
    "alone": ["pytest --tier nightly -m alone"],
    "clients": ["tox run -e clients,applications,ports"],
    "packages": ["tox run -e lowest,newest,release"],
}


def run_part(name: str) -> bool:
    """Runs all commands of the part, and returns whether they succeeded."""
    exit_codes = []
    for command in PARTS[name]:
        print(f"{name}: {command}", flush=True)
        exit_codes.append(subprocess.run(shlex.split(command), cwd=TOP, check=False).returncode)
    return not any(exit_codes)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", metavar="PART", nargs="*", help=", ".join(PARTS))
    names = parser.parse_args().parts or list(PARTS)
    if unknown := [name for name in names if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]}; the parts are {', '.join(PARTS)}")
    lines, failed = [], []
    for name in names:
        start = time.monotonic()
        if not run_part(name):
            failed.append(name)
        lines.append(f"{name}: {time.monotonic() - start:.0f} s")
    print(*lines, sep="\n")
    if failed:
        sys.exit(f"failed; repeat with: tox -e nightly -- {' '.join(failed)}")


if __name__ == "__main__":
    main()
