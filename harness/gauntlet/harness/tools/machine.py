"""The machine that a run takes place on: what else it has to do decides how fast a cluster answers."""

from __future__ import annotations

import datetime
import os
import sys
from typing import Any

from gauntlet.harness.errors import HarnessError


def machine(now: datetime.datetime | None = None) -> dict[str, Any]:
    """Of this moment: wall-clock time (UTC), cores we may use, load averages of 1, 5 and 15 minutes."""
    now = now or datetime.datetime.now(datetime.UTC)
    load = [round(value, 2) for value in os.getloadavg()]
    return {"at": now.isoformat(timespec="microseconds"), "cores": cores(), "load": load}


def cores() -> int:
    """How many this process may use."""
    affinity = getattr(os, "sched_getaffinity", None)  # Linux only
    return len(affinity(0)) if affinity is not None else os.cpu_count() or 1


def require_linux(target: str) -> None:
    if sys.platform != "linux":
        raise HarnessError(f"--target {target} needs Linux; here, use simulated or endpoints:HOST:PORT")
