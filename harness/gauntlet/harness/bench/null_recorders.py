"""What recording clients and faults write to during a benchmark."""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from typing import Any


class NoRecords:
    """Takes the place of a run's history and files, which a benchmark does not keep."""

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
