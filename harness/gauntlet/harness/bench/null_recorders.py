"""A recorder that discards what clients and faults would record, for use in benchmarks."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Any


class NoRecords:
    """A no-op replacement for a run's history and record files, which a benchmark does not keep."""

    def __init__(self) -> None:
        self._numbers = itertools.count()

    def now(self) -> int:
        return 0

    def number(self) -> int:
        return next(self._numbers)

    def write(self, value: Mapping[str, Any]) -> None:
        pass

    def flush(self) -> None:
        pass
