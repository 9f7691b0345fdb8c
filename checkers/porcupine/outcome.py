"""An alias of `porcupine.search_result`."""

from porcupine.search_result import (
    BYTES_PER_CONFIGURATION,
    STUCK_KEPT,
    Budget,
    Clock,
    DeadEnd,
    Stats,
    Verdict,
)
from porcupine.search_result import SearchResult as Outcome

__all__ = [
    "BYTES_PER_CONFIGURATION",
    "STUCK_KEPT",
    "Budget",
    "Clock",
    "DeadEnd",
    "Outcome",
    "Stats",
    "Verdict",
]
