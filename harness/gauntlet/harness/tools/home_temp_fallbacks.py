"""The user's home and the temporary folder, which a container may lack."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path


def home() -> Path:
    """Returns the home folder. A user without HOME and without an entry in /etc/passwd gets `/`, as in
    container engines.
    """
    found = os.path.expanduser("~")
    return Path("/" if found == "~" else found)


def temporary_folder() -> Path | None:
    """Returns the folder for temporary files, or None if none can be written."""
    try:
        return Path(tempfile.gettempdir())
    except FileNotFoundError:
        return None
