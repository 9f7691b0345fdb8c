"""How Gauntlet starts Python. Plain `python -m` and `-c` put the working directory first on the path, and
would execute a user's `logging.py`. A `module:Class` is still found there: see `porcupine.names.imported`."""

from __future__ import annotations

import os
import sys
from typing import Final

_SAFE_PATH: Final = "PYTHONSAFEPATH"
_OURS: Final = "gauntlet"  # as its value: the user has not set it


def python_command(*arguments: str) -> list[str]:
    """The command line of this interpreter with these arguments."""
    return [sys.executable, "-P", *arguments]


def start_fork_server() -> None:
    """multiprocessing writes that command line itself, so here the environment has to say it. Processes that
    are forked from the server call `restore_environment`."""
    from multiprocessing import forkserver

    os.environ[_SAFE_PATH] = os.environ.get(_SAFE_PATH) or _OURS
    try:
        forkserver.ensure_running()
    finally:
        restore_environment()


def restore_environment() -> None:
    """A user's script, started from here, expects its own folder on the path."""
    if os.environ.get(_SAFE_PATH) == _OURS:
        del os.environ[_SAFE_PATH]
