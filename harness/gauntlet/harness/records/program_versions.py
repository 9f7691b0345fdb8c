"""What takes part in a run beside the cluster: programs and their versions."""

from __future__ import annotations

import platform
import subprocess
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path


def gauntlet_version() -> str:
    try:
        return version("etcd-gauntlet")
    except PackageNotFoundError:  # run from a checkout that was never installed
        return "unknown"


def commit() -> str:
    """Of the checkout that this runs from; "" where it is none."""
    command = ["git", "-C", str(Path(__file__).parent), "describe", "--always", "--dirty"]
    try:
        return subprocess.run(command, capture_output=True, text=True, timeout=10, check=True).stdout.strip()
    except (OSError, subprocess.SubprocessError):
        return ""


def versions() -> dict[str, str]:
    return {
        "gauntlet": gauntlet_version(),
        "python": platform.python_version(),
        "platform": platform.platform(),
    }
