"""How Gauntlet starts Python. Plain `python -m` and `-c` put the working directory first on the path, and
would execute a user's `logging.py`. A `module:Class` is still found there: see `porcupine.names.imported`."""

from __future__ import annotations

import os
import sys
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_SAFE_PATH: Final = "PYTHONSAFEPATH"
_OURS: Final = "gauntlet"  # as its value: the user has not set it


def python_command(*arguments: str) -> list[str]:
    """Returns the command that runs this interpreter with the arguments, and no working directory on its
    path.
    """
    return [sys.executable, "-P", *arguments]


def start_fork_server() -> None:
    """Starts multiprocessing's fork server without the working directory on its import path.

    multiprocessing builds that command line itself, so PYTHONSAFEPATH is set instead of `-P`. Processes that
    are forked from the server call `restore_environment`.
    """
    from multiprocessing import forkserver

    os.environ[_SAFE_PATH] = os.environ.get(_SAFE_PATH) or _OURS
    try:
        forkserver.ensure_running()
    finally:
        restore_environment()


@contextmanager
def no_fork_warning() -> Iterator[None]:
    """Keeps Python from warning that a process with several threads has forked.

    Python also counts the threads of libraries, such as grpcio's, which prepare for a fork themselves. In a
    suite whose warnings are errors, the warning would be raised after the child has started.
    """
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", r".* is multi-threaded, use of fork\(\)", DeprecationWarning)
        yield


def restore_environment() -> None:
    """Unsets PYTHONSAFEPATH if Gauntlet set it, because a user's script expects its own folder on the
    path.
    """
    if os.environ.get(_SAFE_PATH) == _OURS:
        del os.environ[_SAFE_PATH]
