"""The simulated network: machines, TCP connections between them, and the links that faults break.

Rules:
1. A connection delivers what was written in order, after a delay. Data that the reader has not consumed
   blocks the writer, as the buffers of two sockets would.
2. A process that ends closes its connections. A machine without power sends nothing: writes and dials to it
   wait until the machine is back and resets unknown connections, or until TCP times out (dead_peers.py).
3. The first packet of a dial may be lost, and is sent again after a second. It may also arrive twice, and
   then the listener sees a connection that never sends anything.
4. A link connects one dialer to one listener (targets/links.py), and treats its connections as Toxiproxy's
   toxics do: `latency`, whose removal releases the data that it still holds back; `bandwidth`; `timeout`,
   which drops everything from some point on, and whose removal ends the connection; `slicer`, which gives
   readers a few bytes at a time.
5. A dial of an address without a machine is refused after one round trip, however often it is repeated. Such
   an address can be among the leader's peer URLs, and a follower then dials it for each request that it
   forwards, so a late refusal would delay clients.
"""

from __future__ import annotations

import asyncio
import errno
import math
import os
import socket
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any
from urllib.parse import urlsplit

from gauntlet.harness.targets.links import HELD_MS
from gauntlet.harness.toxiproxy.client import ToxicState
from gauntlet.simulation.dead_peers import RETRANSMISSIONS, KeepAlive
from gauntlet.simulation.world import SECOND, World

Address = tuple[str, int]
Factory = Callable[[], asyncio.Protocol]

BUFFER = 200_000  # bytes that two sockets hold between a writer and a reader
LARGEST_READ = 256 << 10
DIAL_AGAIN = SECOND
TURN = SECOND // 1000  # between two connections that a process reads in turn
_EOF, _RESET = "eof", "reset"


@dataclass(frozen=True, slots=True)
class Conditions:
    """The simulated network's latency and loss while no fault is active. Times are in ns, chances from 0 to
    1.
    """

    latency: tuple[int, int] = (200_000, 1_000_000)
    grid: int = 0  # what arrives does so at multiples of this: so more things meet in one turn
    loss: float = 0.0  # of a packet, which then comes when it is sent again
    lost_dials: float = 0.0
    doubled_dials: float = 0.0


LOOPBACK = Conditions(latency=(50_000, 250_000))
"""Conditions for a simulated network with low latency and no loss, like a loopback interface.

Arrival times are not rounded to multiples of a fixed interval, as other conditions can request.
"""


class ListeningSocket:
    """A stand-in for a bound server socket on the simulated network, which has little more than its
    address.
    """

    family = socket.AF_INET

    def __init__(self, machine: Machine, address: Address) -> None:
        self._machine = machine
        self._address = address

    def getsockname(self) -> Address:
        return self._address

    def close(self) -> None:
        self._machine.bound.discard(self._address)


class Machine:
    """A host on the simulated network, with its address, its power state and its open sockets."""

    def __init__(self, network: Network, name: str, host: str) -> None:
        self.network = network
        self.name = name
        self.host = host
        self.powered = True
        self.bound: set[Address] = set()
        self.connections: dict[Transport, None] = {}  # the ends that are open here
        self.sends_left: float = math.inf
        self.on_silence: Callable[[], None] = lambda: None  # in place of each send that is one too many

    @property
    def silenced(self) -> bool:
        return self.sends_left < 0

    def process_ended(self) -> None:
        """Closes the listeners and connections of the machine's process, which has ended.

        The peers are notified only if the machine still has power.
        """
        self.sends_left = math.inf
        for address in list(self.bound):
            self.network.listeners.pop(address, None)
        self.bound.clear()
        connections, self.connections = self.connections, {}
        for connection in connections:
            connection.process_ended()

    def read_in_turn(self, random: Random) -> None:
        """Makes the machine's process read its pending input one connection after the other, in random
        order.
        """
        waiting = [end for end in self.connections if end.has_input]
        for turn, end in enumerate(random.sample(waiting, len(waiting))):
            end.unread_until = self.network.world.now + turn * TURN

    def open_socket(self, url: str, /, *, reuse_port: bool = False, reserve: int = 0) -> ListeningSocket:
        """Binds a simulated socket to the address in `url`. `reserve` is ignored, as open files are not
        limited.
        """
        parts = urlsplit(url)
        address = (parts.hostname or self.host, parts.port or 0)
        if address in self.bound and not reuse_port:
            raise OSError(errno.EADDRINUSE, f"cannot listen on {url}: Address already in use")
        self.bound.add(address)
        return ListeningSocket(self, address)


class Listener:
    """A server that listens on the simulated network. The simulated loop's `create_server` returns one."""

    def __init__(
        self, network: Network, loop: Any, machine: Machine, address: Address, factory: Factory
    ) -> None:
        self.loop = loop
        self.machine = machine
        self.factory = factory
        self._network = network
        self._address = address

    def close(self) -> None:
        if self._network.listeners.get(self._address) is self:
            del self._network.listeners[self._address]
        self.machine.bound.discard(self._address)


class LinkState:
    """The state of one directed link of the simulated network: its toxics, connections and traffic
    counters.
    """

    def __init__(self, world: World, name: str, dialer: str, listen: Address, upstream: Address) -> None:
        self.name = name
        self.dialer = dialer
        self.listen = listen
        self.upstream = upstream
        self.enabled = True
        self.toxics: dict[str, ToxicState] = {}
        self.opened = 0
        # As at a switchboard, the next three are only about connections that the dialer has opened.
        self.refused = 0
        self.bytes = {"upstream": 0, "downstream": 0}
        self.used_at = -math.inf  # ns
        self._world = world
        self._random = world.random(f"link {name}")
        self._free = {"upstream": 0, "downstream": 0}  # when a narrow link has sent what it holds
        self._ends: dict[Transport, None] = {}  # the dialers' ends
        self._held: list[tuple[Transport, Any]] = []

    @property
    def active(self) -> int:
        return len(self._ends)

    def joined(self, end: Transport) -> None:
        self.opened += 1
        self._ends[end] = None

    def left(self, end: Transport) -> None:
        """Removes a connection from the link's active ones. Call it only once both ends know that it is
        closed.
        """
        self._ends.pop(end, None)

    def reset(self) -> None:
        """Resets all connections on this link, and drops the packets that it holds back."""
        self._held.clear()
        ends, self._ends = self._ends, {}
        for end in ends:
            end.fail()
            end.peer.fail()

    @property
    def limited(self) -> bool:
        return any(toxic.type == "bandwidth" for toxic in self.toxics.values())

    def slices(self, stream: str) -> tuple[int, int] | None:
        """Returns (bytes per read, ns between reads) of the `slicer` toxic in the direction `stream`, or None
        if none.
        """
        for toxic in self.toxics.values():
            if toxic.type == "slicer" and toxic.stream == stream:
                return toxic.attributes["average_size"], toxic.attributes["delay"] * 1000
        return None

    def delay(self, end: Transport, packet: Any, size: int) -> int | None:
        """Returns the delay in ns that the link's toxics add to a packet, or None if it is held back or
        dropped.
        """
        delay = 0
        for toxic in self.toxics.values():
            if toxic.stream != end.stream:
                continue
            if toxic.type == "timeout":
                return None
            if toxic.type == "latency" and toxic.attributes["latency"] >= HELD_MS:
                self._held.append((end, packet))
                return None
            if toxic.type == "latency":
                jitter = toxic.attributes["jitter"]
                delay += int((toxic.attributes["latency"] + self._random.uniform(-jitter, jitter)) * 1e6)
            elif toxic.type == "bandwidth":
                free = (
                    max(self._free[end.stream], self._world.now)
                    + size * 1_000_000 // toxic.attributes["rate"]
                )
                self._free[end.stream] = free
                delay += free - self._world.now
        return delay

    def add(self, toxic: ToxicState) -> None:
        self.toxics[toxic.name] = toxic

    def remove(self, name: str) -> None:
        toxic = self.toxics.pop(name)
        if toxic.type == "timeout":
            self.reset()
        elif toxic.type == "bandwidth":
            self._free[toxic.stream] = 0
            for end in self._ends:
                (end if end.stream == toxic.stream else end.peer).hurry()
        elif toxic.type == "latency":
            held, self._held = self._held, []
            for end, packet in held:
                end.depart(packet)


class Network:
    def __init__(self, world: World, conditions: Conditions) -> None:
        self.world = world
        self.conditions = conditions
        self.random = world.random("network")
        self.listeners: dict[Address, Listener] = {}
        self.machines: dict[str, Machine] = {}  # by host
        self.links: dict[str, LinkState] = {}
        self.tell: Callable[[str, str], None] = lambda _link, _what: None  # where a story is told
        self._ports = 32768
        self._numbers = 0

    def add_machine(self, name: str, host: str) -> Machine:
        machine = self.machines[host] = Machine(self, name, host)
        return machine

    def latency(self) -> int:
        """Returns a random latency for one packet, in ns."""
        conditions, random = self.conditions, self.random
        low, high = conditions.latency
        delay = low + int(random.random() * (high - low))
        if conditions.loss and random.random() < conditions.loss:
            delay += SECOND // 5
        return delay

    def listen(self, loop: Any, machine: Machine, address: Address, factory: Factory) -> Listener:
        listener = self.listeners[address] = Listener(self, loop, machine, address, factory)
        return listener

    def link_for(self, machine: Machine, address: Address) -> LinkState | None:
        """Returns the link that a connection from `machine` to `address` goes through, or None.

        Members dial each other's own addresses, while all other machines dial a link's listening address.
        """
        for link in self.links.values():
            if address == link.listen or (link.dialer == machine.name and address == link.upstream):
                return link
        return None

    def knows(self, host: str) -> bool:
        return host in self.machines

    async def connect(
        self, loop: Any, machine: Machine, factory: Factory, host: str, port: int
    ) -> tuple[Transport, asyncio.Protocol]:
        """Opens a simulated connection from `machine` to `host` and `port`, like asyncio's
        `create_connection`.
        """
        asked = (host, port)
        link = self.link_for(machine, asked)
        address = asked if link is None else link.upstream
        conditions, random = self.conditions, self.random
        lost = random.random() < conditions.lost_dials
        # A link stands beside its dialer: one that refuses does so at once.
        while (link is None or link.enabled) and (lost or not self._answers(address[0])):
            lost = False
            await asyncio.sleep(DIAL_AGAIN / SECOND)
        await asyncio.sleep(self.latency() * 2 / SECOND)
        listener = self.listeners.get(address)
        if listener is None or (link is not None and not link.enabled):
            if link is not None and link.dialer == machine.name:
                link.refused += 1
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"Connect call failed {asked}")
        self._ports += 1
        ours = (machine.host, self._ports)
        if random.random() < conditions.doubled_dials:
            self._pair(loop, listener, ours, address, None, asyncio.Protocol())
        protocol = factory()
        return self._pair(loop, listener, ours, address, link, protocol), protocol

    def _answers(self, host: str) -> bool:
        machine = self.machines.get(host)
        return machine is None or machine.powered

    def _pair(
        self,
        loop: Any,
        listener: Listener,
        ours: Address,
        address: Address,
        link: LinkState | None,
        protocol: asyncio.Protocol,
    ) -> Transport:
        self._numbers += 1
        near = Transport(self, loop, self.machines[ours[0]], link, "upstream", self._numbers, ours, address)
        far = Transport(
            self, listener.loop, listener.machine, link, "downstream", self._numbers, address, ours
        )
        near.peer, far.peer = far, near
        if link is not None:
            link.joined(near)
        near.set_protocol(protocol)
        listener.loop.call_soon(far.accepted, listener.factory)
        protocol.connection_made(near)
        return near


class Transport(asyncio.Transport):
    """One end of a connection; `stream` is the direction of what it sends, as Toxiproxy names it."""

    peer: Transport

    def __init__(
        self,
        network: Network,
        loop: Any,
        machine: Machine,
        link: LinkState | None,
        stream: str,
        number: int,
        local: Address,
        remote: Address,
    ) -> None:
        super().__init__({"sockname": local, "peername": remote})
        self.loop = loop
        self.machine = machine
        self.stream = stream
        self.keep_alive = KeepAlive()
        self.unread_until = 0  # ns
        self._network = network
        self._world = network.world
        self._heard = network.world.now  # of the other end, last
        self._retransmits = False
        self._link = link
        self._name = b"%d%c" % (number, ord(stream[0]))
        self._protocol: Any = None
        self._closing = self._lost = self._sent_end = False
        self._reading_paused = self._writing_paused = self._reading = False
        self._inbox: deque[bytes | str] = deque()
        self._under_way: deque[list[bytes | str]] = deque()
        self._packet: list[bytes | str] = []  # the last one sent
        self._departed = -1  # when it was
        self._arrives = 0  # when it does; the next one comes no sooner
        self._unread = 0  # bytes that we sent and the other end has not read
        self._high, self._low = 64 << 10, 16 << 10
        machine.connections[self] = None

    # What asyncio's protocols call.

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        protocol: asyncio.BaseProtocol = self._protocol
        return protocol

    def is_closing(self) -> bool:
        return self._closing

    def can_write_eof(self) -> bool:
        return True

    def get_write_buffer_size(self) -> int:
        return max(0, self._unread - BUFFER)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = (64 << 10 if low is None else 4 * low) if high is None else high
        self._low = self._high // 4 if low is None else low

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._closing or self._sent_end or not data:
            return
        self.machine.sends_left -= 1
        if self.machine.sends_left < 0:
            self.machine.on_silence()
            return
        data = bytes(data)
        self._unread += len(data)
        self._send(data, len(data))
        if not self._writing_paused and self._unread - BUFFER > self._high:
            self._writing_paused = True
            self._protocol.pause_writing()

    def write_eof(self) -> None:
        if not self._sent_end:
            self._sent_end = True
            self._send(_EOF, 0)

    def close(self) -> None:
        if not self._closing:
            self.write_eof()
            self._closing = True
            self.loop.call_soon(self._lose, None)

    def abort(self) -> None:
        if not self._lost:
            self._sent_end = self._closing = True
            self._send(_RESET, 0)
            self.loop.call_soon(self._lose, None)

    def is_reading(self) -> bool:
        return not self._reading_paused

    def pause_reading(self) -> None:
        self._reading_paused = True

    def resume_reading(self) -> None:
        if self._reading_paused:
            self._reading_paused = False
            self._read_soon()

    # What the network does.

    @property
    def has_input(self) -> bool:
        return bool(self._inbox)

    def accepted(self, factory: Factory) -> None:
        """Attaches a new protocol from `factory` to this incoming connection, unless it has already been
        lost.
        """
        if not self._lost:
            self._protocol = factory()
            self._protocol.connection_made(self)
            self._read_soon()

    def process_ended(self) -> None:
        if not self._lost:
            if not self._sent_end and self.machine.powered:
                self._send(_RESET if self._inbox else _EOF, 0)
            elif not self.machine.powered:
                self.peer.probe()
            self._over()

    def fail(self, error: int = errno.ECONNRESET) -> None:
        """Makes this end of the connection fail with the errno `error`, unless it is already closed."""
        if not self._lost:
            self.loop.call_soon(self._lose, OSError(error, os.strerror(error)))

    def probe(self) -> None:
        """Schedules TCP keep-alive probes, if they are on, after the other end has silently lost power.

        The timing assumes that the other end has answered every probe so far.
        """
        if probes := self.keep_alive.probes:
            since = self._world.now - (self._world.now - self._heard) % probes[0]
            self._try_at([since + after for after in probes])

    def _try_at(self, moments: Sequence[int]) -> None:
        """Schedules a packet to the dead peer at each of `moments` except the last, when the connection times
        out.
        """
        if not self._lost:
            self._world.at(moments[0], self._tried, moments[1:])

    def _tried(self, later: Sequence[int]) -> None:
        if not later:
            self.fail(errno.ETIMEDOUT)
        elif self.peer.machine.powered:
            self.fail()
        else:
            self._try_at(later)

    def retransmit(self) -> None:
        if not self._retransmits:
            self._retransmits = True
            self._try_at([self._world.now + after for after in RETRANSMISSIONS])

    def _send(self, piece: bytes | str, size: int) -> None:
        """Sends data, an EOF or a reset to the other end.

        Pieces written at the same moment share one packet, unless the link has a bandwidth limit.
        """
        now = self._world.now
        dialing_end = self if self.stream == "upstream" else self.peer
        if size and self._link is not None and self._link.dialer == dialing_end.machine.name:
            self._link.bytes[self.stream] += size
            self._link.used_at = now
        if now == self._departed and not (self._link is not None and self._link.limited):
            self._packet.append(piece)
            return
        self._departed = now
        self._packet = [piece]
        self.depart(self._packet, size)

    def depart(self, packet: list[bytes | str], size: int = 0) -> None:
        now = self._world.now
        moment = now + self._network.latency()
        if self._link is not None and self._link.toxics:
            delay = self._link.delay(self, packet, size)
            if delay is None:
                return
            moment += delay
        grid = self._network.conditions.grid
        if grid:
            moment += -moment % grid
        moment = self._arrives = max(moment, self._arrives)
        self._under_way.append(packet)
        self._world.at(moment, self._deliver, packet)

    def _deliver(self, packet: list[bytes | str]) -> None:
        if self._under_way and self._under_way[0] is packet:  # else it was hurried
            self.peer.arrive(self._under_way.popleft())

    def hurry(self) -> None:
        """Immediately delivers all packets that are in flight from this end."""
        self._arrives, self._departed = 0, -1
        while self._under_way:
            self.peer.arrive(self._under_way.popleft())

    def arrive(self, packet: list[bytes | str]) -> None:
        if not self.machine.powered:
            self.peer.retransmit()
            return
        self._heard = self._world.now
        if self._lost:
            if isinstance(packet[0], bytes):
                self.peer.fail()
            return
        for piece in packet:
            self._world.note(self._name + (piece if isinstance(piece, bytes) else piece.encode()))
        self._inbox.extend(packet)
        self._read_soon()

    def _read_soon(self) -> None:
        if self._inbox and not (self._reading or self._reading_paused) and self._protocol is not None:
            self._reading = True
            self.loop.call_soon(self._read)

    def _read(self) -> None:
        if self._world.now < self.unread_until:
            self._world.at(self.unread_until, self.loop.call_soon, self._read)
            return
        self._reading = False
        inbox = self._inbox
        slices = self._link.slices(self.peer.stream) if self._link is not None and self._link.toxics else None
        while inbox and not (self._reading_paused or self._lost):
            piece = inbox.popleft()
            if isinstance(piece, bytes):
                if slices is not None:
                    piece = self._slice(piece, *slices)
                elif inbox and isinstance(inbox[0], bytes):
                    piece = self._join(piece)
                self.peer.taken(len(piece))
                if not self._closing:
                    self._protocol.data_received(piece)
                if slices is not None:
                    return
            elif piece is _RESET:
                self._lose(ConnectionResetError(errno.ECONNRESET, "Connection reset by peer"))
            elif not self._closing and not self._protocol.eof_received():
                self.close()

    def _slice(self, piece: bytes, size: int, pause: int) -> bytes:
        """Returns the first `size` bytes of `piece`, and schedules the rest of the input to be read after
        `pause` ns.
        """
        if len(piece) > size:
            self._inbox.appendleft(piece[size:])
        if self._inbox:
            self._reading = True
            self._world.after(pause, self.loop.call_soon, self._read)
        return piece[:size]

    def _join(self, first: bytes) -> bytes:
        """Returns `first` joined with the received data that follows it, up to about the size of one read."""
        inbox, pieces, size = self._inbox, [first], len(first)
        while inbox and size < LARGEST_READ:
            piece = inbox[0]
            if not isinstance(piece, bytes):
                break
            pieces.append(piece)
            size += len(piece)
            inbox.popleft()
        return b"".join(pieces)

    def taken(self, size: int) -> None:
        """Records that the other end has read `size` bytes, and resumes writing if the buffer has drained
        enough.
        """
        self._unread -= size
        if self._writing_paused and self._unread - BUFFER <= self._low:
            self._writing_paused = False
            self.loop.call_soon(self._go_on)

    def _go_on(self) -> None:
        if not self._lost:
            self._protocol.resume_writing()

    def _lose(self, error: Exception | None) -> None:
        if not self._lost:
            self._over()
            if self._protocol is not None:
                self._protocol.connection_lost(error)

    def _over(self) -> None:
        self._closing = self._lost = self._sent_end = True
        self.machine.connections.pop(self, None)
        if self._link is not None and self.peer._lost:
            self._link.left(self if self.stream == "upstream" else self.peer)
