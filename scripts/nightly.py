"""Runs shards of the nightly tier, and prints the result and the time of each.

    tox -e nightly               all shards
    tox -e nightly -- 3 7-9      these shards
    tox -e nightly -- --list     the commands of each

A shard that fails does not keep the others from running. GAUNTLET_JOBS says how many tests run at a time.
"""

from __future__ import annotations

import argparse
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
JOBS = os.environ.get("GAUNTLET_JOBS", "2")
HISTORIES = os.environ.get("GAUNTLET_HISTORIES", "3000")
PYTEST = "pytest --tier nightly --durations=25"
NEXT_RELEASES = "tests/upstream/test_next_releases.py"
OWN_SHARDS = ("tests/upstream", "tests/clients", "tests/applications", "tests/client_ports")
OTHERS = " ".join(f"--ignore {folder}" for folder in OWN_SHARDS)
# Most tests are dealt out evenly to so many shards. Raise it when these take more than 25 minutes.
DEALT = 16

# The commands of each shard, from number 1 on. tests/test_nightly_shards.py shows that they select every
# nightly test once, and that the hosted workflow has a job for each.
SHARDS = [
    [f"env GAUNTLET_NO_SKIPS=1 {PYTEST} {NEXT_RELEASES}"],  # The workflow gives the first the newest Go.
    [f"{PYTEST} tests/upstream/test_common.py"],
    [f"{PYTEST} tests/upstream --ignore tests/upstream/test_common.py --ignore {NEXT_RELEASES}"],
    [f"{PYTEST} -m alone {OTHERS}"],
    ["tox run -e clients,ports"],
    ["tox run -e applications"],
    ["tox run -e lowest,newest"],
    ["tox run -e release"],
    [
        f"env GAUNTLET_HISTORIES={HISTORIES} pytest --tier unit -n logical tests/checkers/truth"
        " tests/checkers/objects/test_objects_fuzz.py tests/checkers/txn/test_txn_levels.py"
        " tests/checkers/txn/test_txn_definitions.py",
        "tox run -e native",
        "gauntlet conformance --target reference --against etcd:3.7.4",
    ],
    *(
        [f"{PYTEST} -n {JOBS} --dist loadgroup -m 'not alone' {OTHERS} --shard {number}/{DEALT}"]
        for number in range(1, DEALT + 1)
    ),
]


def shard_numbers(text: str) -> range:
    """Parses a number, or a range such as 7-9."""
    if found := re.fullmatch(r"(\d+)(?:-(\d+))?", text):
        first, last = int(found[1]), int(found[2] or found[1])
        if 1 <= first <= last <= len(SHARDS):
            return range(first, last + 1)
    raise argparse.ArgumentTypeError(f"there is no shard {text}; the shards are 1-{len(SHARDS)}")


def run_shard(number: int) -> bool:
    """Runs all commands of the shard, and returns whether they succeeded."""
    exit_codes = []
    for command in SHARDS[number - 1]:
        print(f"shard {number}: {command}", flush=True)
        exit_codes.append(subprocess.run(shlex.split(command), cwd=TOP, check=False).returncode)
    return not any(exit_codes)


def run_shards(numbers: list[int]) -> list[int]:
    """Returns the shards that have failed, or that Ctrl-C has kept from ending."""
    lines, left = [], list(numbers)
    with suppress(KeyboardInterrupt):
        for number in numbers:
            start = time.monotonic()
            if has_passed := run_shard(number):
                left.remove(number)
            minutes = (time.monotonic() - start) / 60
            lines.append(f"shard {number} {'passed' if has_passed else 'failed'} in {minutes:.1f} minutes")
            print(lines[-1], flush=True)  # in case that this process is killed later
    if len(lines) > 1:
        print("", *lines, sep="\n", flush=True)
    return left


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("shards", metavar="SHARD", nargs="*", type=shard_numbers, help=f"1-{len(SHARDS)}")
    parser.add_argument("--list", action="store_true", help="print their commands, and run none")
    options = parser.parse_args()
    named = options.shards or [range(1, len(SHARDS) + 1)]
    numbers = list(dict.fromkeys(number for span in named for number in span))
    if options.list:
        for number in numbers:
            print(*(f"shard {number}: {command}" for command in SHARDS[number - 1]), sep="\n")
    elif left := run_shards(numbers):
        sys.exit(f"not passed; go on with: tox -e nightly -- {' '.join(map(str, left))}")


if __name__ == "__main__":
    main()
