"""The switchboard: a TCP relay that routes each peer connection to the proxy of its directed link.

All members of a cluster must agree on each member's advertised peer URL, so a proxy in front of a member
cannot tell who dials. The switchboard listens on the advertised addresses instead. Per connection:

1. accept, and forward nothing yet;
2. find the dialing member (socket_owner.py); a dialer that is not a member is disconnected;
3. connect to the Toxiproxy proxy of the link (dialer, target); if that refuses, reset the dialer;
4. forward bytes both ways, counting them, until either end closes; a reset is passed on as a reset.

Each member has an address of its own for a backend, so step 2 is left out there, and the switchboard only
counts.

It runs as a process of its own, so the harness's event loop never delays a heartbeat:

    python -m gauntlet.harness.targets.network.peer_switchboard CONTROL_FD

The control descriptor carries JSON lines. The first is the configuration, in which links maps a dialer to the
address of its link: `{"members": {"m1": {"listen": ["127.0.0.1", 1], "links": {"m2": ["127.0.0.1", 2]}}}}`.
Under `own` it may list addresses with a single dialer, each as `[dialer, target, listen, proxy]`.
Then come requests, `{"id": 1, "op": "pids", "pids": {"m1": 123}}` and `{"id": 2, "op": "stats"}`, each
answered under its id. End of file ends the process.
"""

from __future__ import annotations

import asyncio
import functools
import json
import math
import socket
import struct
import sys
import time
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Any, cast

from gauntlet.harness.targets.network.socket_owner import Address, DialerLookup

_NO_LINGER = struct.pack("ii", 1, 0)
_PATIENCE = 2.0  # seconds to wait for the pid of a member that dials before the harness has told it
_HIGH_WATER = 256 * 1024


@dataclass(slots=True)
class LinkStats:
    """Counters of one directed link: connections opened, active and refused, and bytes from (`up`) and to
    (`down`) the dialer. `used_at` is when the last bytes passed, on the clock of `time.monotonic`.
    """

    opened: int = 0
    active: int = 0
    refused: int = 0
    up: int = 0
    down: int = 0
    used_at: float = -math.inf

    def as_json(self) -> dict[str, float]:
        counts = asdict(self)
        counts["silent"] = time.monotonic() - counts.pop("used_at")
        return counts


@dataclass(slots=True)
class LookupStats:
    count: int = 0
    strangers: int = 0
    total_us: int = 0
    max_us: int = 0


class Switchboard:
    def __init__(self, config: dict[str, Any]) -> None:
        self._listen: dict[tuple[str | None, str], Address] = {}  # by the dialer, if known, and the target
        self._routes: dict[tuple[str, str], Address] = {}
        self.links: dict[tuple[str, str], LinkStats] = {}
        for target, member in config["members"].items():
            self._listen[None, target] = (member["listen"][0], member["listen"][1])
            for dialer, address in member["links"].items():
                self._routes[dialer, target] = (address[0], address[1])
                self.links[dialer, target] = LinkStats()
        for dialer, target, listen, proxy in config.get("own", ()):
            self._listen[dialer, target] = (listen[0], listen[1])
            self._routes[dialer, target] = (proxy[0], proxy[1])
            self.links[dialer, target] = LinkStats()
        self.lookups = LookupStats()
        self._pids: dict[str, int] = {}
        self._pids_changed = asyncio.Event()
        self._lookup = DialerLookup()
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        loop = asyncio.get_running_loop()
        for (dialer, target), (host, port) in self._listen.items():
            new_end = functools.partial(_End, self, target, dialer)
            self._servers.append(await loop.create_server(new_end, host, port, backlog=256))

    def set_pids(self, pids: dict[str, int]) -> None:
        self._pids = dict(pids)
        self._pids_changed.set()
        self._pids_changed.clear()

    def stats(self) -> dict[str, Any]:
        return {
            "links": {
                f"{dialer}>{target}": stats.as_json() for (dialer, target), stats in self.links.items()
            },
            "lookups": asdict(self.lookups),
        }

    def accepted(self, end: _End) -> None:
        task = asyncio.get_running_loop().create_task(self._connect(end))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, end: _End) -> None:
        dialer = end.dialer or await self._identify(end)
        if dialer is None or (dialer, end.target) not in self._routes:
            self.lookups.strangers += 1
            end.reset()
            return
        stats = self.links[dialer, end.target]
        host, port = self._routes[dialer, end.target]
        try:
            _, far = await asyncio.get_running_loop().create_connection(lambda: _End(None, ""), host, port)
        except OSError:
            stats.refused += 1
            end.reset()
            return
        if end.gone or far.gone:
            far.close()
            end.close()
            return
        stats.opened += 1
        stats.active += 1
        end.splice(far, stats)

    async def _identify(self, end: _End) -> str | None:
        """Returns the member that opened the connection, or None if no member did.

        A member may dial before the harness has sent its process ID, so this waits for new IDs. It does not
        poll: repeated look-ups for dialers that have timed out would make the next dialers time out too.
        """
        if dialer := self._look_up(end, end.created):
            return dialer
        missed = time.monotonic()
        await asyncio.sleep(0.02)  # A list that changed while it was read may have lacked the connection.
        with suppress(TimeoutError):
            async with asyncio.timeout(_PATIENCE):
                while not end.gone:
                    if dialer := self._look_up(end, missed):
                        return dialer
                    await self._pids_changed.wait()
        return None

    def _look_up(self, end: _End, since: float) -> str | None:
        begin = time.perf_counter_ns()
        dialer = self._lookup.find(end.peer, end.ours, self._pids, since)
        spent = (time.perf_counter_ns() - begin) // 1000
        self.lookups.count += 1
        self.lookups.total_us += spent
        self.lookups.max_us = max(self.lookups.max_us, spent)
        return dialer


class _End(asyncio.Protocol):
    """One side of a connection; what it reads goes straight to the transport of the other."""

    def __init__(self, board: Switchboard | None, target: str, dialer: str | None = None) -> None:
        self.target = target
        self.dialer = dialer
        self.created = time.monotonic()
        self.gone = False
        self.peer: Address = ("", 0)
        self.ours: Address = ("", 0)
        self._board = board  # None on the side that we dialed
        self._transport: asyncio.Transport | None = None
        self._other: asyncio.Transport | None = None
        self._stats: LinkStats | None = None
        self._counts_up = board is not None
        self._early = b""  # what it has read before it had another side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = self._transport = cast(asyncio.Transport, transport)  # uvloop's is no subclass of it
        transport.set_write_buffer_limits(high=_HIGH_WATER)
        raw: socket.socket = transport.get_extra_info("socket")
        with suppress(OSError):  # macOS refuses options once the other end has reset the connection
            raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._board is not None:
            peer, ours = transport.get_extra_info("peername"), transport.get_extra_info("sockname")
            if peer is None or ours is None:  # the dialer has reset the connection already
                transport.abort()
                return
            self.peer, self.ours = peer[:2], ours[:2]
            self._board.accepted(self)

    def splice(self, far: _End, stats: LinkStats) -> None:
        assert self._transport is not None
        assert far._transport is not None
        self._other, far._other = far._transport, self._transport
        self._stats = far._stats = stats
        for side in (self, far):
            side._pass_early_data()

    def _pass_early_data(self) -> None:
        assert self._transport is not None
        if early := self._early:
            self._early = b""
            self._transport.resume_reading()
            self.data_received(early)

    def data_received(self, data: bytes) -> None:
        if self._other is None:
            assert self._transport is not None
            self._early += data
            self._transport.pause_reading()
            return
        if self._other.is_closing():  # uvloop would raise
            return
        assert self._stats is not None
        if self._counts_up:
            self._stats.up += len(data)
        else:
            self._stats.down += len(data)
        self._stats.used_at = time.monotonic()
        self._other.write(data)

    def pause_writing(self) -> None:
        if self._other is not None and not self._other.is_closing():
            self._other.pause_reading()

    def resume_writing(self) -> None:
        if self._other is not None and not self._other.is_closing():
            self._other.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self.gone = True
        if self._stats is not None and self._counts_up:
            self._stats.active -= 1
        if self._other is None or self._other.is_closing():
            return
        if error is not None:
            _reset(self._other)
        else:
            self._other.close()

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()

    def reset(self) -> None:
        if self._transport is not None and not self.gone:
            _reset(self._transport)


def _reset(transport: asyncio.Transport) -> None:
    raw: socket.socket = transport.get_extra_info("socket")
    with suppress(OSError):  # the other end has reset it already
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
    transport.abort()


async def serve(control: socket.socket) -> None:
    reader, writer = await asyncio.open_connection(sock=control)
    board = Switchboard(json.loads(await reader.readline()))
    try:
        await board.start()
    except OSError as error:
        writer.write(json.dumps({"error": str(error)}).encode() + b"\n")
        await writer.drain()
        return
    writer.write(b'{"ready":true}\n')
    while line := await reader.readline():
        request = json.loads(line)
        answer: dict[str, Any] = {"id": request["id"]}
        if request["op"] == "pids":
            board.set_pids(request["pids"])
        elif request["op"] == "stats":
            answer |= board.stats()
        writer.write(json.dumps(answer).encode() + b"\n")
        await writer.drain()


def main() -> None:
    """Runs the switchboard process. It uses uvloop, which needs less CPU per message than asyncio, because
    all messages between members pass through it.
    """
    import uvloop  # which Windows lacks, where this module may still be imported

    uvloop.run(serve(socket.socket(fileno=int(sys.argv[1]))))


if __name__ == "__main__":
    main()
