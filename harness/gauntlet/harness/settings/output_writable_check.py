"""Finds out before the work begins whether its results can be written. The checks leave nothing behind."""

from __future__ import annotations

import os
from pathlib import Path

from gauntlet.harness.errors import HarnessError


def check_output_file(path: Path) -> None:
    """Raises HarnessError if the file cannot be written. Its folder has to exist."""
    try:
        if not path.exists():
            new = Path(os.path.realpath(path))
            new.touch(exist_ok=False)
            new.unlink()
        elif path.is_file() or path.is_dir():  # the reader of a pipe would notice that it was opened
            os.close(os.open(path, os.O_WRONLY))
    except OSError as error:
        raise HarnessError(f"cannot write {path}: {error.strerror}") from error


def check_output_folder(path: Path) -> None:
    """Raises HarnessError unless files can be created in the folder, or it can be made with its parents."""
    from tempfile import TemporaryFile

    try:
        TemporaryFile(dir=_nearest_existing(path)).close()
    except OSError as error:
        raise HarnessError(f"cannot make {path}: {error.strerror}") from error


def _nearest_existing(path: Path) -> Path:
    try:
        path.lstat()
    except FileNotFoundError:
        if path != path.parent:
            return _nearest_existing(path.parent)
    return path
