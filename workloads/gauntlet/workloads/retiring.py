"""Keys whose values grow are retired, so that an operation costs the same at the end of a run as at first."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from gauntlet.workloads.workload import Workload


@dataclass(slots=True)
class Retiring:
    """Each shared key stands for a series: KEY, KEY.1, KEY.2 ... Retired keys stay, for the final reads."""

    writes: int  # that a key gets
    _attempts: Counter[str] = field(default_factory=Counter)

    @staticmethod
    def of(workload: Workload, writes: int) -> Retiring:
        """The one that all clients of the workload share."""
        shared: Retiring = workload.place.shared.setdefault("retiring", Retiring(writes))
        return shared

    def current(self, key: str) -> str:
        generation = self._attempts[key] // self.writes
        return f"{key}.{generation}" if generation else key

    def to_write(self, key: str) -> str:
        """The current key of the series. The write counts, whatever becomes of it."""
        current = self.current(key)
        self._attempts[key] += 1
        return current
