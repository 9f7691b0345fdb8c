"""Finds the versions of Gauntlet, Python and the platform, for a run's records."""

from __future__ import annotations

import platform
import subprocess
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path


@cache
def gauntlet_version() -> str:
    try:
        return version("etcd-gauntlet")
    except PackageNotFoundError:  # run from a checkout that was never installed
        return "unknown"


def commit() -> str:
    """Returns the git commit of the checkout that Gauntlet runs from, or "" if it is not a checkout."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty"]
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=10, check=True).stdout.strip()
    except OSError, subprocess.SubprocessError:
        return ""


def versions() -> dict[str, str]:
    return {
        "gauntlet": gauntlet_version(),
        "python": platform.python_version(),
        "platform": platform.platform(),
    }
