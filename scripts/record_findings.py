"""Prints the exit codes and findings of a release's examples and check commands, as JSON.

    python scripts/record_findings.py tests/compat/releases/COMMIT    # with that commit first on PYTHONPATH

It reads the parts `programs` and `files` of that folder. The compatibility tests call the same functions with
today's code, and compare the results.
"""

from __future__ import annotations

import json
import runpy
import subprocess
import sys
import tarfile
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

MODULES = {"gauntlet": "gauntlet.harness", "porcupine": "porcupine"}


def example_finding(program: Path) -> dict[str, Any]:
    """Runs an example of a README. Returns the first word that it prints, and what its `result` has found."""
    with redirect_stdout(StringIO()) as printed:
        result = runpy.run_path(str(program), run_name="__main__")["result"]
    finding = {"first word": printed.getvalue().split()[0], "verdict": result.verdict.value}
    if result.explanation is not None:
        finding["label"] = result.explanation.label
        finding["operations"] = [operation.id for operation in result.explanation.operations]
    return finding


def command_finding(exit_code: int, output: dict[str, Any]) -> dict[str, Any]:
    """Returns what a script can rely on in the `--json` output of a check command."""
    finding = {"exit": exit_code, "verdict": output["verdict"]}
    explanation = output.get("explanation") or {}
    for field in ("code", "label", "operations"):
        if explanation.get(field):
            finding[field] = explanation[field]
    return finding


def findings(release: Path) -> dict[str, Any]:
    examples = sorted(release.glob("programs/readme/example_*.py"))
    found = {program.name: example_finding(program) for program in examples}
    commands = json.loads((release / "files/expected.json").read_text(encoding="utf-8"))["commands"]
    with TemporaryDirectory() as folder, tarfile.open(release / "files/files.tar.xz") as archive:
        archive.extractall(folder)  # noqa: S202 (the project's own archive)
        for command in commands:
            program, *arguments = command.split()
            line = [sys.executable, "-m", MODULES[program], *arguments, "--json"]
            done = subprocess.run(line, cwd=folder, stdout=subprocess.PIPE, check=False)
            found[command] = command_finding(done.returncode, json.loads(done.stdout))
    return found


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    print(json.dumps(findings(Path(sys.argv[1])), indent=1))
