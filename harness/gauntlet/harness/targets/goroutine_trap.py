"""A trap stops one goroutine of a member at a site of its code, until it is released or the member ends."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod


class Trap(ABC):
    """States: idle -> armed (arm) -> sprung -> idle (release or fail). An armed trap survives restarts.

    `visits`: how often each site was visited since `arm`, in the life that visited it most. `stack`: of the
    goroutine that sprang it, as `FUNCTION FILE:LINE`, the innermost first."""

    def __init__(self) -> None:
        self.visits: dict[str, int] = {}
        self.stack: list[str] = []
        self.sprung = asyncio.Event()
        self.released = asyncio.Event()

    @property
    def holds(self) -> bool:
        """Whether a goroutine stands in it now."""
        return self.sprung.is_set() and not self.released.is_set()

    @abstractmethod
    def arm(self, site: str = "", visit: int = 1) -> None:
        """For that visit of the site, from 1 on. Without a site it only counts visits."""

    @abstractmethod
    def release(self) -> None:
        """Disarms it, and lets the goroutine go on."""

    @abstractmethod
    def fail(self, error: int) -> None:
        """Releases the goroutine that it holds, whose file operation fails with this errno. The member's
        present process may then exit without counting as crashed."""
