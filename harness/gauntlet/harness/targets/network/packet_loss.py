"""Injects packet loss: the kernel drops a share of what arrives at a TCP socket, and TCP retransmits it.

A filter on the socket itself does that (socket(7)), so no firewall is changed, and nothing outlives the
connection. The sockets belong to our own processes, and are borrowed briefly with pidfd_getfd(2).

The packet loss toxic of Toxiproxy 2.13 is not used. It removes bytes from a TCP stream, which could alter
unencrypted requests and cause false violations.

Rules:
1. A borrowed socket is closed at once: while it is held, its owner cannot close the connection.
2. Listening sockets are left alone. Connections that they accept would inherit the filter, and could be
   missed.
"""

from __future__ import annotations

import ctypes
import errno
import os
import socket
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache
from typing import Final, NamedTuple

from gauntlet.harness.targets.network.socket_owner import Address
from gauntlet.harness.tools.process_info import missing_for_inspecting

_PIDFD_OPEN, _PIDFD_GETFD = 434, 438  # system calls
_ATTACH_FILTER, _DETACH_FILTER = 26, 27  # options of sockets
_LOAD, _JUMP_UNLESS_BELOW, _RETURN = 0x20, 0x35, 0x06  # instructions of filters
_RANDOM: Final = 0xFFFFF038  # the place from which they load 32 random bits
_INSTRUCTION: Final = struct.Struct("HBBI")
# In TCP_INFO: how often the oldest packet that is not acknowledged has been sent again; how many were sent
# again in all; and how many of those the other end had already.
_INFO: Final = struct.Struct("=2xB97xI112xI")
_GONE: Final = (errno.ENOENT, errno.ESRCH, errno.EBADF, errno.ENOTSOCK)


class End(NamedTuple):
    """One side of all TCP connections to an address: the sockets that accepted them, or those that dialed."""

    address: Address
    accepted: bool

    @property
    def other(self) -> End:
        return End(self.address, not self.accepted)


class Sender(NamedTuple):
    """The retransmission statistics of one TCP socket."""

    lost: int  # in its life: they had to be sent again
    waits: bool  # to send one again; TCP waits twice as long after each loss


def lose(processes: Iterable[int], ends: Collection[End], percent: float) -> None:
    """Drops `percent` of the packets that arrive at these connection ends in the given processes.

    Only existing connections are affected. Like the other functions of this module, it raises OSError if the
    sockets cannot be accessed.
    """
    for each in _sockets(processes, ends):
        _filter(each, percent)


def lose_none(processes: Iterable[int], ends: Collection[End]) -> None:
    for each in _sockets(processes, ends):
        with suppress(FileNotFoundError):  # it has no filter
            each.setsockopt(socket.SOL_SOCKET, _DETACH_FILTER, 0)


def senders(processes: Iterable[int], ends: Collection[End]) -> dict[int, Sender]:
    """Returns the retransmission statistics of the processes' sockets at these connection ends, by inode."""
    found = {}
    for each in _sockets(processes, ends):
        waits, again, needless = _INFO.unpack(
            each.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size)
        )
        found[os.fstat(each.fileno()).st_ino] = Sender(again - needless, waits > 0)
    return found


@cache
def missing_for_packet_loss() -> str | None:
    """Returns what this machine lacks to drop packets, or None.

    It tries on a socket of its own: newer kernels let only root filter TCP, and a container may forbid
    pidfd_getfd(2).
    """
    if sys.platform != "linux":
        return "Linux"
    if missing := missing_for_inspecting():
        return missing
    try:
        with socket.socket() as tried, _borrowed(os.getpid(), tried.fileno()) as again:
            _filter(again, 0)
    except OSError:
        return "permission to filter TCP"
    return None


def _filter(where: socket.socket, percent: float) -> None:
    below = min(round(percent / 100 * 2**32), 2**32 - 1)
    keep, drop = (_RETURN, 0, 0, 2**32 - 1), (_RETURN, 0, 0, 0)
    program = (_LOAD, 0, 0, _RANDOM), (_JUMP_UNLESS_BELOW, 0, 1, below), keep, drop
    code = ctypes.create_string_buffer(b"".join(_INSTRUCTION.pack(*each) for each in program))
    where.setsockopt(
        socket.SOL_SOCKET, _ATTACH_FILTER, struct.pack("HP", len(program), ctypes.addressof(code))
    )


def _sockets(processes: Iterable[int], ends: Collection[End]) -> Iterator[socket.socket]:
    for pid in processes:
        for name in os.listdir(f"/proc/{pid}/fd"):
            try:
                if not os.readlink(f"/proc/{pid}/fd/{name}").startswith("socket:"):
                    continue
                each = _borrowed(pid, int(name))
            except OSError as error:
                if error.errno not in _GONE:
                    raise
                continue
            with each:
                if any(end in ends for end in _could_be(each)):
                    yield each


def _could_be(connected: socket.socket) -> tuple[End, ...]:
    """Returns the `End`s that a TCP socket may be: accepted at its own address, or dialed to its peer's.

    IPv4-mapped addresses are converted, because gRPC reaches IPv4 addresses from IPv6 sockets.
    """
    if connected.family not in (socket.AF_INET, socket.AF_INET6):
        return ()
    try:
        names = {True: connected.getsockname(), False: connected.getpeername()}
    except OSError:  # it listens, or has ended
        return ()
    return tuple(End((name[0].removeprefix("::ffff:"), name[1]), own) for own, name in names.items())


def _borrowed(pid: int, descriptor: int) -> socket.socket:
    process = _call(_PIDFD_OPEN, pid, 0)
    try:
        ours = _call(_PIDFD_GETFD, process, descriptor, 0)
    finally:
        os.close(process)
    try:
        return socket.socket(fileno=ours)
    except OSError:  # the number is a file's by now
        os.close(ours)
        raise


def _call(*arguments: int) -> int:
    result: int = _libc().syscall(*map(ctypes.c_long, arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)
