"""The cache of built programs: $GAUNTLET_CACHE, else $XDG_CACHE_HOME/gauntlet, else ~/.cache/gauntlet.

    etcd/VERSION/{etcd,etcdctl,etcdutl}     toxiproxy/VERSION/toxiproxy-server     h2spec/VERSION/h2spec

Rule: a folder VERSION exists only when it is complete; it is built elsewhere and renamed into place.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.target_spec import Version, release_order
from gauntlet.harness.tools.home_temp_fallbacks import home

_LAST_LINES = 20  # of what a program printed, to find out why it failed
_ELSEWHERE = "set GAUNTLET_CACHE"


class ToolError(HarnessError):
    """A program cannot be found or built. The message is one line."""


def cache_folder() -> Path:
    if named := os.environ.get("GAUNTLET_CACHE"):
        return Path(named)
    base = os.environ.get("XDG_CACHE_HOME")
    return (Path(base) if base else home() / ".cache") / "gauntlet"


def cached(tool: str, version: str, program: str) -> Path | None:
    path = cache_folder() / tool / version / program
    return path if is_program(path) else None


def versions(tool: str) -> list[str]:
    """Returns the cached versions, the oldest first. A pre-release comes before its release."""
    folder = cache_folder() / tool
    if not os.path.isdir(folder):  # unlike `Path.is_dir`, also below another user's home
        return []
    names = sorted(
        entry.name for entry in folder.iterdir() if entry.is_dir() and not entry.name.startswith(".")
    )
    return sorted(names, key=lambda name: release_order(name) if Version.find(name) else ())


def is_program(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)


@contextmanager
def one_at_a_time(tool: str, version: str) -> Iterator[None]:
    """Holds a file lock for this tool and version, so that parallel runs wait for a single build."""
    import fcntl  # Windows lacks it, and must be able to import this module.

    parent = cache_folder() / tool
    try:
        parent.mkdir(parents=True, exist_ok=True)
        lock = (parent / f".{version}.lock").open("w")
    except OSError as error:
        raise ToolError(f"cannot write to the cache {parent}: {error.strerror}; {_ELSEWHERE}") from error
    with lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@contextmanager
def building(tool: str, version: str) -> Iterator[Path]:
    """Yields an empty folder that becomes the cache's tool/VERSION, or is deleted if the block raises."""
    parent = cache_folder() / tool
    try:
        parent.mkdir(parents=True, exist_ok=True)
        folder = Path(tempfile.mkdtemp(prefix=".building-", dir=parent))
    except OSError as error:
        raise ToolError(f"cannot write to the cache {parent}: {error.strerror}; {_ELSEWHERE}") from error
    try:
        yield folder
        folder.chmod(0o755)
        final = parent / version
        try:
            folder.rename(final)
        except OSError as error:
            # Somebody else built the same version meanwhile; theirs is as good.
            if not final.is_dir():
                raise ToolError(f"cannot move {folder} to {final}: {error.strerror}") from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def output_of(command: list[str], timeout: float = 20.0) -> str | None:
    """Runs the command and returns its output, or None if it cannot be run or fails."""
    try:
        return ask(command, timeout)
    except ToolError:
        return None


def ask(command: list[str], timeout: float = 20.0) -> str:
    """Runs the command and returns its output. If it fails, raises ToolError with the last lines as
    detail.
    """
    words = " ".join(command)
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)
    except OSError as error:
        raise ToolError(f"{words} cannot be run: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise ToolError(f"{words} did not end within {timeout:.0f} s") from error
    said = result.stdout + result.stderr
    if result.returncode:
        last = "\n".join(said.splitlines()[-_LAST_LINES:])
        raise ToolError(f"{words} failed with exit code {result.returncode}", last)
    return said
