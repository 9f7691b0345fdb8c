"""Runs Python as on another platform. imitation/sitecustomize.py says how far the likeness goes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

MACOS, WINDOWS = "darwin", "win32"


def environment_of(platform: str) -> dict[str, str]:
    """Returns an environment that imitates the platform, or the plain one on that platform itself."""
    environment = dict(os.environ)
    if platform != sys.platform:
        environment["PYTHONPATH"] = str(Path(__file__).with_name("imitation"))
        environment["IMITATED_PLATFORM"] = platform
        environment["IMITATED_FILE_LIMIT"] = "256"
    return environment


def python_on(platform: str, folder: Path, *arguments: str, status: int | None = 0) -> str:
    """Runs Python in the folder, asserts its exit status unless that is None, and returns its output."""
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=folder,
        env=environment_of(platform),
        capture_output=True,
        text=True,
        timeout=240,
    )
    output = done.stdout + done.stderr
    assert status in (None, done.returncode), output
    return output
