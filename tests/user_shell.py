"""Commands as a user or a CI job runs them: in a shell that knows nothing of this test session."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from support.tiers import retried

SECONDS = 900.0  # for one command; nothing takes so long


def shell(command: str, folder: Path, programs: Path = Path(sys.executable).parent, **variables: str) -> str:
    """What it printed; it must succeed. `programs` comes first on PATH.

    A short run on a busy machine may prove nothing, and is tried again. An invalid one never is.
    """
    own = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "TOX"))}
    for _ in range(4):
        done = subprocess.run(
            ["bash", "-e", "-c", command],
            cwd=folder,
            env={**own, "PATH": f"{programs}:{own['PATH']}", **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=SECONDS,
            check=False,
        )
        print(f"$ {command}\n{done.stdout}", flush=True)
        if done.returncode == 0 or "\nUNKNOWN " not in done.stdout or "\nINVALID " in done.stdout:
            break
        retried(f"{command} was inconclusive")
    assert done.returncode == 0, f"{command!r} ended with {done.returncode}"
    return done.stdout
