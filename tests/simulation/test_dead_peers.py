"""How a connection ends when the other machine has lost its power: in the simulator, and on Linux."""

import asyncio
import ctypes
import errno
import itertools
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from gauntlet.simulation.clock import MachineClock
from gauntlet.simulation.dead_peers import KeepAlive
from gauntlet.simulation.loop import Loop
from gauntlet.simulation.net import Conditions, Network
from gauntlet.simulation.world import SECOND, World

ATTACH_FILTER, DETACH_FILTER = 26, 27
DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 0x06, 0, 0, 0))
NEVER = 10**6


def simulated(probes, back, writes, limit):
    """The errno that ends the connection, and the seconds after the loss; (None, limit) if nothing does."""
    world, ended, ends = World(1), [], []
    network = Network(world, Conditions())
    ours, theirs = (network.add_machine(f"m{number}", f"10.0.0.{number}") for number in (1, 2))
    loop = Loop(world, ours, MachineClock(world), pytest.fail, pytest.fail, pytest.fail)

    class End(asyncio.Protocol):
        def connection_made(self, transport):
            ends.append(transport)

        def connection_lost(self, error):
            ended.append((error.errno, world.seconds))

    network.listen(loop, theirs, (theirs.host, 1), asyncio.Protocol)
    loop.call_soon(lambda: loop.create_task(loop.create_connection(End, theirs.host, 1)))
    world.run(SECOND // 100, lambda: False)
    ends[0].keep_alive, theirs.powered = probes, False
    theirs.process_ended()
    if writes:
        ends[0].write(b"x")
    world.after(int(back * SECOND), setattr, theirs, "powered", True)
    world.run(int(limit * SECOND), lambda: ended)
    loop.kill()
    loop.bury()
    return ended[0] if ended else (None, limit)


def real(probes, back, writes, limit):
    """A filter makes the other end deaf. When it is back it has forgotten us, and its reset was lost."""

    def deafen(end):
        end.setsockopt(socket.SOL_SOCKET, ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(DROP_ALL)))

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as ours,
    ):
        theirs, began = listener.accept()[0], time.monotonic()
        with theirs:
            deafen(theirs)
            for name in ("idle", "interval", "count"):
                option = {"idle": socket.TCP_KEEPIDLE, "interval": socket.TCP_KEEPINTVL}.get(
                    name, socket.TCP_KEEPCNT
                )
                ours.setsockopt(socket.IPPROTO_TCP, option, getattr(probes, name))
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, probes.on)
            if writes:
                ours.send(b"x")
            for until in sorted({min(back, limit), limit}):
                ours.settimeout(began + until - time.monotonic())
                try:
                    ours.recv(1)
                except OSError as error:
                    if error.errno:
                        return error.errno, time.monotonic() - began
                if until == back:
                    deafen(ours)
                    theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    theirs.close()
                    time.sleep(0.02)
                    ours.setsockopt(socket.SOL_SOCKET, DETACH_FILTER, 0)
    return None, limit


@pytest.mark.parametrize(
    ("probes", "back", "writes", "error", "seconds"),
    [
        (KeepAlive(), 1, False, None, 2000),
        (KeepAlive(1, 30, 15, 9), 1, False, errno.ECONNRESET, 30),
        (KeepAlive(1, 30, 15, 9), 50, False, errno.ECONNRESET, 60),
        (KeepAlive(1, 30, 15, 9), NEVER, False, errno.ETIMEDOUT, 165),
        (KeepAlive(), 1, True, errno.ECONNRESET, 1.6),
        (KeepAlive(), NEVER, True, errno.ETIMEDOUT, 924.8),
    ],
)
def test_a_dead_connection_ends(probes, back, writes, error, seconds):
    assert simulated(probes, back, writes, 2000) == (error, pytest.approx(seconds, abs=0.05))


@pytest.mark.nightly
@pytest.mark.alone
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_linux_ends_it_in_the_same_way():
    options = itertools.product((0, 1, 1), (1, 2, 3), (1, 2), (1, 2, 3), (0.5, 1.5, 2.5, 4.5, NEVER))
    cases = [(KeepAlive(*probes), back, False, 10.5) for *probes, back in Random(1).sample([*options], 40)]
    cases += [(KeepAlive(), back, True, 10.5) for back in (0.1, 0.3, 0.6, 1.0, 2.3, 4.5, NEVER)]
    with ThreadPoolExecutor(len(cases)) as pool:
        for case, (error, seconds) in zip(cases, pool.map(lambda case: real(*case), cases), strict=True):
            assert simulated(*case) == (error, pytest.approx(seconds, abs=0.6)), case
