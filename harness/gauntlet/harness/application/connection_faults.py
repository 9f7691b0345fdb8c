"""What a fault can do to the connections of one process at the relay."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class Withheld(Exception):
    """A response is neither forwarded nor recorded, and all connections of its process are cut."""


class Gate:
    """`withholds` gets the RPC, the request and each response, and `notices` the RPC and each request,
    before they are forwarded. While `open` is clear, requests and new connections wait. `member`: where new
    connections go, whichever they are meant for. `connections`: how to cut each. Those in `silent` lose all
    bytes in both directions. While it `refuses`, new connections are reset, and counted in `refused`."""

    def __init__(self) -> None:
        self.open = asyncio.Event()
        self.was_used = False
        self.connections: set[Callable[[], None]] = set()
        self.silent: set[Callable[[], None]] = set()
        self.restore()

    def restore(self) -> None:
        self.withholds: Callable[[str, Any, Any], bool] | None = None
        self.notices: Callable[[str, Any], None] | None = None
        self.member = ""
        self.refuses, self.refused = False, 0
        for cut in self.silent & self.connections:  # they have lost bytes, so they cannot go on
            self.connections.remove(cut)
            cut()
        self.silent.clear()
        self.open.set()

    def cut(self) -> None:
        while self.connections:
            self.connections.pop()()
