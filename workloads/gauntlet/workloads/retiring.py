"""Replaces keys whose values grow with new ones, so that operations cost the same throughout a run."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from gauntlet.workloads.workload import Workload


@dataclass(slots=True)
class Retiring:
    """Maps each shared key to the current key of a series, KEY, KEY.1, KEY.2 ..., advancing after `writes`
    writes.

    Retired keys stay in the store for the final reads.
    """

    writes: int  # that a key gets
    _attempts: Counter[str] = field(default_factory=Counter)

    @staticmethod
    def of(workload: Workload, writes: int) -> Retiring:
        """Returns the object that replaces each key with a fresh one after `writes` writes, so that values
        stay small.

        All clients of `workload` share it. It is created on first use.
        """
        shared: Retiring = workload.place.shared.setdefault("retiring", Retiring(writes))
        return shared

    def current(self, key: str) -> str:
        generation = self._attempts[key] // self.writes
        return f"{key}.{generation}" if generation else key

    def to_write(self, key: str) -> str:
        """Returns the key to write in place of `key`: KEY at first, then KEY.1, KEY.2 and so on, as each gets
        its share of writes.

        The call counts as one write, whatever that write's outcome.
        """
        current = self.current(key)
        self._attempts[key] += 1
        return current
