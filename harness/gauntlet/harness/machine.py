"""The machine that a run takes place on: what else it has to do decides how fast a cluster answers."""

from __future__ import annotations

import datetime
import os
from typing import Any


def machine(now: datetime.datetime | None = None) -> dict[str, Any]:
    """Of this moment: wall-clock time (UTC), cores we may use, load averages of 1, 5 and 15 minutes."""
    now = now or datetime.datetime.now(datetime.UTC)
    affinity = getattr(os, "sched_getaffinity", None)  # Linux only
    cores = len(affinity(0)) if affinity is not None else os.cpu_count()
    load = [round(value, 2) for value in os.getloadavg()]
    return {"at": now.isoformat(timespec="microseconds"), "cores": cores, "load": load}
