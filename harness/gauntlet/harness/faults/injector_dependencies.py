"""The interfaces (clock, writer, load control) that the fault injector and the observers depend on."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any, Protocol


class Clock(Protocol):
    def ns(self) -> int:
        """Nanoseconds since the run began."""


class Writer(Protocol):
    def write(self, value: dict[str, Any]) -> None: ...

    def flush(self) -> None: ...


class SharpLoad(Protocol):
    """Controls a run's load during a sharp phase: pauses the workloads, and probes one slow member
    rapidly.
    """

    def paused(self) -> AbstractContextManager[None]: ...

    def probing_fast(self, slow_member: str) -> AbstractContextManager[None]: ...
