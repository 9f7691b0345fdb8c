"""What the injector and the observers need in order to write their records."""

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
    """What a sharp phase does to the load of a run."""

    def paused(self) -> AbstractContextManager[None]: ...

    def probing_fast(self, slow_member: str) -> AbstractContextManager[None]: ...
