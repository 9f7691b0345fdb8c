"""Saves a small run of each mutant, for test_saved_runs.py.

    python tests/mutants/saved_runs.py [MUTANT ...]

saved/expected.tsv has a row for each: the script that has the mutant (none for those of `--mutant`), the
options of the run, a check, and the code that it must find. A check without codes has its verdict there. One
seed after the other is tried, until a run shows that.
"""

import csv
import json
import platform
import shlex
import subprocess
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
from gauntlet.harness.records.schema import Results
from gauntlet.harness.tools.machine_load import cores

HERE = Path(__file__).resolve().parent
SEEDS = range(1, 201)
KEPT = ("plan.json", "members.json", "history.jsonl", "faults.jsonl", "leaders.jsonl", "members/m?.log")


class Row(NamedTuple):
    mutant: str
    script: str
    options: str
    check: str
    expected: str

    @property
    def archive(self):
        return HERE / "saved" / f"{self.mutant}.{self.check}.tar.xz"

    def is_shown_by(self, results):
        for check in msgspec.convert(results, Results).checks:
            codes = {finding.get("code") for finding in check.findings if check.verdict == "invalid"}
            if check.name == self.check and self.expected in (check.verdict, *codes):
                return True
        return False

    def command(self):
        gauntlet = [sys.executable, "-m", "gauntlet.harness"]
        if self.script == "one_member.py":
            member = shlex.join([sys.executable, str(HERE / self.script), self.mutant, "{flags}"])
            return [*gauntlet, "run", "--no-config", "--target", f"command:{member}"]
        if self.script:
            return [sys.executable, str(HERE / self.script), self.mutant, "simulate"]
        return [*gauntlet, "simulate", "--mutant", self.mutant]


def rows():
    with (HERE / "saved/expected.tsv").open(newline="") as file:
        return [Row(**row) for row in csv.DictReader(file, delimiter="\t")]


def record(row):
    for seed in SEEDS:
        with TemporaryDirectory() as folder:
            options = [*row.options.split(), "--seed", str(seed), "--out", folder]
            subprocess.run([*row.command(), *options], capture_output=True, check=False)
            for results in Path(folder).rglob("results.json"):
                if row.is_shown_by(json.loads(results.read_text())):
                    pack(results.parent, row.archive)
                    return print(f"{row.archive.name}: seed {seed}", flush=True)
    sys.exit(f"no seed shows {row.expected} of {row.mutant}")


def pack(run, target):
    """Without what is particular to this machine."""
    local = {
        run: ".",
        HERE.parents[1]: ".",
        sys.prefix: ".",
        sys.base_prefix: ".",
        platform.platform(): "Linux",
    }
    with tarfile.open(target, "w:xz") as archive:
        for path in (path for pattern in KEPT for path in sorted(run.glob(pattern))):
            content = path.read_bytes()
            for text, neutral in local.items():
                content = content.replace(str(text).encode(), neutral.encode())
            entry = tarfile.TarInfo(str(path.relative_to(run)))
            entry.size = len(content)
            archive.addfile(entry, BytesIO(content))


if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - {row.mutant for row in rows()}:
        sys.exit(f"saved/expected.tsv has no {', '.join(sorted(unknown))}")
    with ThreadPoolExecutor(cores()) as pool:
        list(pool.map(record, (row for row in rows() if row.mutant in sys.argv[1:] or not sys.argv[1:])))
