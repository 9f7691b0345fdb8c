"""The interface of a trap: a breakpoint that holds one goroutine of a member at a place in etcd's code, until
it is released or the member exits.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod


class Trap(ABC):
    """A breakpoint that holds a goroutine of a simulated etcd member at a site (a place in etcd's code).

    States: idle -> armed (arm) -> sprung -> idle (release or fail). An armed trap survives restarts.

    `visits` says how often each site was reached since `arm`, by the member's process that reached it most.
    `stack` is that of the trapped goroutine, as `FUNCTION FILE:LINE`, innermost first.
    """

    def __init__(self) -> None:
        self.visits: dict[str, int] = {}
        self.stack: list[str] = []
        self.sprung = asyncio.Event()
        self.released = asyncio.Event()

    @property
    def holds(self) -> bool:
        """Whether a goroutine is currently stopped at this breakpoint."""
        return self.sprung.is_set() and not self.released.is_set()

    @abstractmethod
    def arm(self, site: str = "", visit: int = 1) -> None:
        """Sets the breakpoint to stop the goroutine that makes the `visit`-th pass (from 1) through `site`.

        Without a site, the trap only counts the visits to each site.
        """

    @abstractmethod
    def release(self) -> None:
        """Disarms the breakpoint, and lets the stopped goroutine continue."""

    @abstractmethod
    def fail(self, error: int) -> None:
        """Releases the stopped goroutine, and makes its file operation fail with this errno.

        The member's current process may then exit without counting as crashed.
        """
