"""The cores, load and limits of the machine that a run is on. Its load affects how fast a cluster
responds.
"""

from __future__ import annotations

import datetime
import os
import sys
from typing import Any

from gauntlet.harness.errors import HarnessError

_USUAL_FILE_LIMIT = 1024


def machine(now: datetime.datetime | None = None) -> dict[str, Any]:
    """Returns the current UTC time, the number of usable cores, and the 1, 5 and 15 minute load averages."""
    now = now or datetime.datetime.now(datetime.UTC)
    load = [round(value, 2) for value in os.getloadavg()]
    return {"at": now.isoformat(timespec="microseconds"), "cores": cores(), "load": load}


def cores() -> int:
    """Returns the number of CPU cores that this process may use."""
    return os.process_cpu_count() or 1


def require_posix() -> None:
    """Raises HarnessError on Windows, where Gauntlet can be installed and imported but not used."""
    if sys.platform == "win32":
        raise HarnessError("Gauntlet needs Linux or macOS; on Windows, run it in WSL 2 or a container")


def raise_file_limit() -> None:
    """Lets this process and its children open as many files as is usual on Linux. macOS starts with 256."""
    import resource  # Windows lacks it, and must be able to import this module.

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < _USUAL_FILE_LIMIT:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(_USUAL_FILE_LIMIT, hard), hard))
