"""Starts and controls the switchboard, the process that routes peer connections to their links' proxies."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.process_info import missing_for_inspecting
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.spawn import Child, spawn, tail

Address = tuple[str, int]


class SwitchboardError(ToolError):
    """The switchboard, the process that relays connections between members, could not start or is gone."""


@dataclass(frozen=True, slots=True)
class LinkCount:
    """The connections and bytes that have gone through one directed link since the start.

    `up` counts bytes from the dialer. `silent` is the number of seconds since members last sent bytes over
    it.
    """

    opened: int
    active: int
    refused: int
    up: int
    down: int
    silent: float = field(default=math.inf, compare=False)


class OwnAddress(NamedTuple):
    """An address of the switchboard relay that only the member `dialer` is given.

    Connections that arrive at `listen` are forwarded to `proxy`, the proxy of the link to `target`.
    """

    dialer: str
    target: str
    listen: Address
    proxy: Address


class SwitchboardClient:
    def __init__(self, log: Path) -> None:
        self._log = log
        self._child: Child | None = None
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None
        self._next = 0
        self._lock = asyncio.Lock()

    async def start(
        self,
        members: Mapping[str, Address],
        links: Mapping[tuple[str, str], Address],
        own: Sequence[OwnAddress] = (),
    ) -> int:
        """Starts the process that relays connections between members, and returns its process ID.

        It listens on each member's advertised address, from `members`. `links` maps (connecting member,
        target member) to the proxy to which their traffic is forwarded. `own` are further addresses to listen
        on, each used by only one member.
        """
        if links and (missing := missing_for_inspecting()):
            raise SwitchboardError(f"a cluster of local processes needs {missing}")
        config = {
            "members": {
                name: {
                    "listen": list(address),
                    "links": {d: list(where) for (d, target), where in links.items() if target == name},
                }
                for name, address in members.items()
            },
            "own": own,
        }
        ours, theirs = socket.socketpair()
        with theirs:
            command = python_command(
                "-m", "gauntlet.harness.targets.network.peer_switchboard", str(theirs.fileno())
            )
            self._child = spawn(command, self._log, pass_fds=[theirs.fileno()])
        self._reader, self._writer = await asyncio.open_connection(sock=ours, limit=1 << 22)
        answer = await self._exchange(config, timeout=60.0)
        if "error" in answer:
            raise SwitchboardError(f"the switchboard could not start: {answer['error']}")
        return self._child.pid

    async def set_pids(self, pids: Mapping[str, int]) -> None:
        await self._request("pids", pids=dict(pids))

    async def counts(self) -> dict[tuple[str, str], LinkCount]:
        answer = await self._request("stats")
        counts = {}
        for name, values in answer["links"].items():
            dialer, _, target = name.partition(">")
            counts[dialer, target] = LinkCount(**values)
        return counts

    async def lookups(self) -> dict[str, int]:
        """Returns statistics on the relay's look-ups of which member opened an incoming connection: their
        number, how many found no member, and the total and longest time in microseconds.
        """
        answer = await self._request("stats")
        return dict(answer["lookups"])

    async def stop(self) -> None:
        if self._writer is not None:
            self._writer.close()
            with contextlib.suppress(OSError):
                await self._writer.wait_closed()
            self._writer = None
        if self._child is not None:
            await self._child.stop(grace=1.0)

    async def _request(self, op: str, **more: Any) -> dict[str, Any]:
        async with self._lock:
            self._next += 1
            answer = await self._exchange({"id": self._next, "op": op, **more}, timeout=10.0)
            while answer.get("id") != self._next:  # to somebody who was cancelled before it came
                answer = await self._answer(timeout=10.0)
            return answer

    async def _exchange(self, message: dict[str, Any], timeout: float) -> dict[str, Any]:
        if self._reader is None or self._writer is None:
            raise SwitchboardError("the switchboard is not running")
        self._writer.write(json.dumps(message).encode() + b"\n")
        return await self._answer(timeout)

    async def _answer(self, timeout: float) -> dict[str, Any]:
        assert self._reader is not None
        try:
            line = await asyncio.wait_for(self._reader.readline(), timeout)
        except TimeoutError as error:
            raise SwitchboardError(f"the switchboard did not respond within {timeout:.0f} s") from error
        except ConnectionError as error:
            raise SwitchboardError(f"the switchboard is gone: {error}") from error
        if not line:
            last = " | ".join(tail(self._log, 5)) or "no output"
            raise SwitchboardError(f"the switchboard ended: {last}")
        answer = json.loads(line)
        assert isinstance(answer, dict)
        return answer
