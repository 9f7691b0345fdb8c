"""The environment variables and files of an instrumented etcd, and the lock delays that its log reports."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Any, Final

NONE: Final = "none"
COUNTERS: Final = "GAUNTLET_COUNTERS"
SWITCH: Final = "GAUNTLET_DELAY_SWITCH"  # in real time: a file that exists while locks delay
_SHARES: Final = (NONE, "10%", "30%", "30%")
_NAMED: Final = 6
_SITE: Final = r"[\w./-]+\.go:[1-9][0-9]*"
_DELAYS: Final = re.compile(rf"|{NONE}|(100|[1-9][0-9]?)%|{_SITE}(,{_SITE})*")
_DELAYED: Final = re.compile(f"gauntlet: lock delay at ({_SITE})\n")


def valid_delays(text: str) -> bool:
    return bool(_DELAYS.fullmatch(text))


def drawn_delays(seed: int) -> str:
    return Random(f"{seed}:locks").choice(_SHARES)


def delay_environment(delays: str, seed: int) -> dict[str, str]:
    return {"GAUNTLET_LOCK_DELAYS": delays, "GAUNTLET_SEED": str(seed % 2**63)} if delays else {}


def delayed_sites(members: Path) -> list[str]:
    """Returns the source locations (`file.go:line`) at which the logs in this folder report a lock delay."""
    logs = (log.read_text(encoding="utf-8", errors="replace") for log in members.glob("*.log"))
    return sorted({site for log in logs for site in _DELAYED.findall(log)})


def named_in_vain(stored: Mapping[str, Any]) -> list[str]:
    """Returns the places in etcd's source at which the user asked to delay locks, if no delay ever happened.

    Otherwise returns an empty list. `stored` is the contents of the run's plan.json.
    """
    return re.findall(_SITE, stored.get("lock_delays", "")) if stored.get("delayed_at") == [] else []


def counters_file(member: str, life: int) -> str:
    """Returns the name, in the members' folder, of the coverage counters file of one process of a member."""
    return f"{member}.{life}.counters"


def goroutines_file(member: str, seconds: float) -> str:
    """Returns the name, in the members' folder, of a member's goroutine dump taken at this time."""
    return f"{member}.goroutines-{seconds:.10g}s.txt"


def instrumentation(stored: Mapping[str, Any]) -> str:
    """Describes etcd's instrumented build and lock delays from a run's plan.json. Empty for stock
    binaries.
    """
    built, sites = (stored.get("versions") or {}).get("instrumented"), stored.get("delayed_at")
    if not built or sites is None:
        return built or ""
    named = re.findall(_SITE, stored["lock_delays"])
    said = (
        f"{built}; lock delays at {', '.join(sites) if 0 < len(sites) <= _NAMED else f'{len(sites)} sites'}"
    )
    unused = [site for site in named if site not in sites]
    return f"{said}; never delayed at {', '.join(unused)}" if 0 < len(unused) <= _NAMED else said
