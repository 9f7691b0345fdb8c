"""The controls with which a fault disturbs an application process's connections at the relay."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class Withheld(Exception):
    """Raised in the relay to drop a response: it is neither forwarded nor recorded, and all connections of
    the receiving process are cut.
    """


class Gate:
    """The controls with which faults hold, redirect or cut one application process's connections at the
    relay.

    - `withholds`: called with the RPC, the request and each response before forwarding; True drops the
      response.
    - `notices`: called with the RPC and each request before forwarding.
    - `open`: while this event is clear, requests and new connections wait.
    - `member`: if set, all new connections go to this member, whichever they are meant for.
    - `connections`: for each open connection, a function that cuts it.
    - `silent`: the connections that drop all bytes in both directions.
    - `refuses`: while true, new connections are reset, and counted in `refused`.
    """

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
