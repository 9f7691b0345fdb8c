"""The relay's server, which forwards an application's connections to the members and records their traffic.

Rules:
1. Each connection of the application is one connection to the member, with the same bytes. The relay answers
   nothing itself, so pings, flow control and time-outs work end to end.
2. A close is passed on as a close. A reset, or a member that cannot be reached, is passed on as a reset.
3. A request is decoded before it is forwarded and a response after, so the recorded times enclose the effect.
4. Whatever goes wrong in decoding, the bytes keep flowing, and the history says that it is incomplete.
5. A fault may hold up, silence or cut the connections of a process (`gate`). A response that it withholds is
   not recorded.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, NamedTuple

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire.closing import close_listeners
from gauntlet.api.wire.frames import PREFACE
from gauntlet.harness.application.connection_faults import Gate, Withheld
from gauntlet.harness.application.relay.decode_http_exchanges import UNREADABLE
from gauntlet.harness.application.relay.http1 import Http1
from gauntlet.harness.application.relay.http2 import Http2
from gauntlet.harness.application.relay.record_calls import Caller, Undecodable
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.transport.tls import Tls
from gauntlet.workloads.client import History

Address = tuple[str, int]
_Socket = tuple[asyncio.StreamReader, asyncio.StreamWriter]

LOST: Final = RpcError(Code.UNAVAILABLE, "the connection to the member was lost")
_PROTOCOLS: Final = ("h2", "http/1.1")
_READ: Final = 1 << 18  # bytes
_LINGER: Final = 0.1  # seconds for a client to take in what it got before a cut


class Route(NamedTuple):
    """The process that opened a connection, how often it has been restarted, and the connection's
    destination.
    """

    process: str
    life: int
    upstream: Address
    member: str = ""  # if that is another than the one that was dialed


class Decoder:
    """Decodes the traffic of one relayed connection into the history.

    The client's first bytes determine whether it is HTTP/1 or HTTP/2, though the member may send first.
    """

    def __init__(self, caller: Caller) -> None:
        self.caller = caller
        self._protocol: Http1 | Http2 | None = None
        self._early = {True: b"", False: b""}
        self._closed = False

    def feed(self, data: bytes, from_client: bool) -> None:
        if self._closed:
            return
        try:
            if self._protocol is not None:
                self._protocol.feed(data, from_client)
                return
            self._early[from_client] += data
            if not PREFACE.startswith(sent := self._early[True]):
                self._protocol = (Http2 if sent.startswith(PREFACE) else Http1)(self.caller)
                self._protocol.feed(sent.removeprefix(PREFACE), True)
                self._protocol.feed(self._early[False], False)
        except Withheld:
            self.caller.gate.cut()
        except Exception as error:  # rule 4
            known = isinstance(error, Undecodable)
            self.caller.undecoded(str(error) if known else f"malformed HTTP ({type(error).__name__})")
            self.close(UNREADABLE)

    def piece(self, data: bytes) -> int:
        """Returns how many bytes of `data`, which came from the member, the proxy should handle next.

        They normally complete at most one message, so that responses are recorded and forwarded one at a
        time.
        """
        return self._protocol.piece(data) if self._protocol and not self._closed else len(data)

    def close(self, error: RpcError | None) -> None:
        """Ends the connection's open calls with `error`, or as cancelled by the application if it is None.
        Only the first close has an effect.
        """
        closed, self._closed = self._closed, True
        if self._protocol is not None and not closed:
            self._protocol.close(error)


class Relay:
    """A recording proxy between an application and a cluster.

    One relay serves all members, because an auth token from one member is also sent to the others.
    """

    def __init__(
        self,
        history: History,
        new_client: Callable[[], int],
        before_compaction: Callable[[int], Awaitable[None]],
    ) -> None:
        """Creates a relay that records calls in `history`. It does not listen yet.

        `new_client` returns an unused client number for the history. `before_compaction(revision)` is awaited
        before a compaction request is forwarded.
        """
        self._history, self._new_client, self._before_compaction = history, new_client, before_compaction
        self._logins: dict[str, dict[str, Any]] = {}
        self._callers: dict[tuple[str, str, int], Caller] = {}
        self._secure: dict[str, dict[str, dict[str, Any]]] = {}  # by member and protocol
        self.gates: dict[str, Gate] = defaultdict(Gate)  # by process
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()
        self._closed = False

    async def listen(
        self,
        member: str,
        address: Address,
        route: Callable[[Address], Awaitable[Route]],
        tls: ssl.SSLContext | None = None,
        upstream_tls: Tls | None = None,
    ) -> None:
        """Starts accepting the connections for `member` at `address`. Raises HarnessError if the address is
        in use.

        `route` is called with the peer address of each connection, and returns where to forward it.
        """
        secure = self._secure[member] = {protocol: {} for protocol in _PROTOCOLS}
        if tls is not None:
            tls.set_alpn_protocols(_PROTOCOLS)
        if upstream_tls is not None:
            for protocol, options in secure.items():
                options.update(ssl=upstream_tls.context(), server_hostname=upstream_tls.server_name)
                options["ssl"].set_alpn_protocols([protocol])

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            session, peer = writer.get_extra_info("ssl_object"), writer.get_extra_info("peername")
            protocol = (session and session.selected_alpn_protocol()) or "http/1.1"
            try:
                if peer is None:  # it has already reset the connection
                    return
                process, life, target, other = await route(peer[:2])
                await self.gates[process].open.wait()
                try:
                    upstream = await asyncio.open_connection(
                        *target, **self._secure[other or member][protocol]
                    )
                except OSError:
                    return
                caller = self._caller(other or member, process, life)
                await self._join((reader, writer), upstream, Decoder(caller))
            finally:
                _reset(writer)

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if self._closed:  # since it was accepted
                _reset(writer)
                return
            self._connections.add(
                task := asyncio.create_task(serve(reader, writer), name=f"relay of {member}")
            )
            task.add_done_callback(self._connections.discard)

        try:
            self._servers.append(await asyncio.start_server(accept, *address, ssl=tls, backlog=1024))
        except OSError as error:
            raise HarnessError(
                f"the relay of {member} cannot listen on port {address[1]}: {error.strerror}"
            ) from error

    async def close(self) -> None:
        """Resets the connections, and records their open calls as cancelled."""
        self._closed = True
        await close_listeners(self._servers)
        await asyncio.sleep(0)  # a task that is cancelled before its start would not close its socket
        await ended(*self._connections)

    def _caller(self, member: str, process: str, life: int) -> Caller:
        about = {"member": member, "process": process, "life": life}
        caller = Caller(self._history, about, self._new_client, self._logins, gate=self.gates[process])
        return self._callers.setdefault((member, process, life), caller)

    async def _join(self, client: _Socket, member: _Socket, decoder: Decoder) -> None:
        gate = decoder.caller.gate
        gate.was_used = True
        if gate.refuses:
            gate.refused += 1
            _reset(member[1])
            return

        def is_silent() -> bool:
            return cut in gate.silent

        requests = asyncio.create_task(self._requests(client[0], member[1], decoder, is_silent))

        def cut() -> None:
            decoder.close(LOST)
            requests.cancel()
            _reset(member[1])

        gate.connections.add(cut)
        try:
            while (data := await member[0].read(_READ)) and cut in gate.connections:
                if client[1].is_closing():
                    decoder.close(None)
                    return
                if is_silent():
                    continue
                while data and gate.withholds:
                    piece, data = data[: (size := decoder.piece(data))], data[size:]
                    decoder.feed(piece, False)
                    if cut in gate.connections:
                        client[1].write(piece)
                    else:
                        data = b""
                client[1].write(data)
                decoder.feed(data, False)
                with suppress(OSError):  # the other direction notices
                    await client[1].drain()
            if is_silent():  # the client does not learn that the member has closed it
                await asyncio.wait([requests])
            if cut not in gate.connections:
                await asyncio.sleep(_LINGER)
                return
            decoder.close(LOST)
            client[1].close()
            member[1].close()
        except OSError:
            if is_silent():
                await asyncio.wait([requests])
            decoder.close(LOST)
        finally:
            gate.connections.discard(cut)
            requests.cancel()
            _reset(member[1])
            decoder.close(None)

    async def _requests(
        self,
        client: asyncio.StreamReader,
        member: asyncio.StreamWriter,
        decoder: Decoder,
        is_silent: Callable[[], bool],
    ) -> None:
        compactions = decoder.caller.compactions
        try:
            while data := await client.read(_READ):
                decoder.feed(data, True)
                if compactions:
                    revision = max(compactions)
                    compactions.clear()
                    await self._before_compaction(revision)
                await decoder.caller.gate.open.wait()
                if is_silent():
                    continue
                if member.is_closing():
                    return
                member.write(data)
                with suppress(OSError):  # the other direction notices
                    await member.drain()
            if member.can_write_eof():
                member.write_eof()
            else:
                member.close()
        except OSError:
            _reset(member)
        decoder.close(None)


def _reset(writer: asyncio.StreamWriter) -> None:
    """Aborts the connection with a TCP reset, unless it is already being closed gracefully."""
    if not writer.is_closing():
        with suppress(OSError):
            if raw := writer.get_extra_info("socket"):
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        writer.transport.abort()
