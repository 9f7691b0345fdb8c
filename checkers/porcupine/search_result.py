"""The types of a search's limits and results: budget, verdict, cost, and the order or dead end found."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from porcupine.history import Operation

Clock = Callable[[], float]

STUCK_KEPT = 8  # dead ends
BYTES_PER_CONFIGURATION = 320  # also per state; against tracemalloc the sum was 0.7 to 1.3 of what was held


class Verdict(StrEnum):
    """Whether a history is correct. UNKNOWN means undecided, and is not a pass."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Budget:
    """The limits at which a search gives up with the verdict UNKNOWN. `seconds` needs a clock; None means no
    bound."""

    configurations: int | None = None
    seconds: float | None = None
    memory_bytes: int | None = 2 << 30


@dataclass(slots=True)
class Stats:
    """What the search cost. `configurations` were visited, `steps` are calls of the model's step."""

    configurations: int = 0
    steps: int = 0
    peak_configurations: int = 0
    width: int = 0
    operations: int = 0
    peak_bytes: int = 0
    """An estimate of the search's peak memory use in bytes, not counting the history itself."""
    kernel: str = "python"
    """The implementation that ran the search: "python", or "native" with its version."""

    def add(self, other: Stats) -> None:
        if not self.operations:
            self.kernel = other.kernel
        elif other.kernel not in self.kernel:
            self.kernel += f" and {other.kernel}"
        self.configurations += other.configurations
        self.steps += other.steps
        self.peak_configurations = max(self.peak_configurations, other.peak_configurations)
        self.width = max(self.width, other.width)
        self.operations += other.operations
        self.peak_bytes = max(self.peak_bytes, other.peak_bytes)


@dataclass(slots=True)
class DeadEnd:
    """A point at which the search got stuck, furthest into the history.

    It has the model's state there, and the operations that could have come next.
    """

    state: Any
    pending: tuple[Operation, ...]


@dataclass(slots=True)
class SearchResult:
    """What the search found. `order` is a whole order (valid) or the longest prefix that was reached."""

    verdict: Verdict
    order: list[Operation]
    stats: Stats
    dead_ends: list[DeadEnd] = field(default_factory=list)
    frontier: Operation | None = None
    """The operation at which the search got stuck: it could not be linearized before its return."""
    reason: str = ""
    contradiction: tuple[Operation, ...] = ()
    crowded: tuple[Operation, ...] = ()
    """If the search gave up, the concurrent operations at the point with the most configurations."""
