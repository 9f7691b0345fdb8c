"""What a fault can do to the connections of one process at the relay."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class Withheld(Exception):
    """A response is neither forwarded nor recorded, and all connections of its process are cut."""


class Gate:
    """`withholds` gets the RPC, the request and each response, and `notices` the RPC and each unary request,
    before they are forwarded. While `open` is clear, requests and new connections wait. `member`: where new
    connections go, whichever they are meant for. `connections`: how to cut each."""

    def __init__(self) -> None:
        self.open = asyncio.Event()
        self.connections: set[Callable[[], None]] = set()
        self.restore()

    def restore(self) -> None:
        self.withholds: Callable[[str, Any, Any], bool] | None = None
        self.notices: Callable[[str, Any], None] | None = None
        self.member = ""
        self.open.set()

    def cut(self) -> None:
        while self.connections:
            self.connections.pop()()
