"""Finds the process that opened a loopback connection. It needs no privileges for processes of the same user.

psutil lists the connections of a process on every system. On Linux it parses the table of all the machine's
sockets for that, which takes about a hundred times as long as asking netlink for the inode of one socket. No
message between members passes the switchboard during a look-up, so netlink is used where the kernel has it.
"""

from __future__ import annotations

import os
import socket
import struct
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from itertools import zip_longest

import psutil
from gauntlet.harness.targets.proc import sessions

_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_NLMSG_ERROR = 2
_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port id
_REQUEST = struct.Struct("=BBBxI")  # family, protocol, extensions, states
_PORTS = struct.Struct("!HH")
_REPLY = struct.Struct(
    "=BBBB48sIIIII"
)  # family, state, timer, retrans, id, expires, rqueue, wqueue, uid, inode

Address = tuple[str, int]


class DialerLookup:
    """Looks up connections that this process has accepted. Several threads may use it at once."""

    def __init__(self) -> None:
        self._netlink = _open_netlink()
        self._lock = threading.Lock()

    def close(self) -> None:
        if self._netlink is not None:
            self._netlink.close()

    def find(self, dialer: Address, ours: Address, members: Mapping[str, int]) -> str | None:
        """Returns the name of the member that dialed, or None. `members` maps names to process IDs."""
        names = {pid: name for name, pid in members.items()}
        if pid := self.holder(dialer, ours, names):
            return names[pid]
        # A member that is started by a wrapper dials from a child; members lead sessions of their own.
        children = {
            pid: names[leader] for pid, leader in sessions().items() if leader in names and pid != leader
        }
        return children.get(self.holder(dialer, ours, children))

    def holder(self, dialer: Address, ours: Address, pids: Collection[int]) -> int:
        """Returns the one of these processes that holds the dialer's end of the connection, or 0."""
        if self._netlink is None:
            return _holder_by_address(pids, dialer, ours)
        with self._lock:
            inode = _ask_kernel(self._netlink, dialer, ours)
        if inode is None:
            return 0
        return _holder_by_inode(pids, inode)


def _holder_by_address(pids: Collection[int], local: Address, remote: Address) -> int:
    for kind in ("tcp4", "tcp6"):
        for pid in pids:
            with suppress(psutil.Error, OSError):
                for connection in psutil.Process(pid).net_connections(kind):
                    if _same_address(connection.laddr, local) and _same_address(connection.raddr, remote):
                        return pid
    return 0


def _same_address(listed: Address | tuple[()], wanted: Address) -> bool:
    """gRPC and Java dial IPv4 addresses from IPv6 sockets, which have them in their last four bytes."""
    if not listed or listed[1] != wanted[1]:
        return False
    return ip_address(listed[0]).packed.endswith(ip_address(wanted[0]).packed)


def _ask_kernel(netlink: socket.socket, local: Address, remote: Address) -> int | None:
    source = socket.inet_aton(local[0]).ljust(16, b"\0")
    target = socket.inet_aton(remote[0]).ljust(16, b"\0")
    body = _REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, 0, 0xFFFFFFFF)
    body += _PORTS.pack(local[1], remote[1]) + source + target
    body += struct.pack("=I", 0) + b"\xff" * 8  # any interface, no cookie
    try:
        netlink.send(
            _HEADER.pack(_HEADER.size + len(body), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST, 1, 0) + body
        )
        answer = netlink.recv(4096)
    except OSError:
        return None
    kind = _HEADER.unpack_from(answer)[1]
    if kind == _NLMSG_ERROR or len(answer) < _HEADER.size + _REPLY.size:
        return None
    inode = int(_REPLY.unpack_from(answer, _HEADER.size)[9])
    return inode or None


def _open_netlink() -> socket.socket | None:
    try:
        netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
    except (OSError, AttributeError):
        return None
    netlink.settimeout(0.2)
    # A kernel without the module for it says "no such socket" of all.
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as own,
    ):
        if _ask_kernel(netlink, own.getsockname(), own.getpeername()):
            return netlink
    netlink.close()
    return None


def _holder_by_inode(pids: Iterable[int], inode: int) -> int:
    """Takes one descriptor of each process in turn, because one of the processes may hold thousands."""
    wanted = f"socket:[{inode}]"
    for turn in zip_longest(*map(_descriptors, pids)):
        for pid, path in filter(None, turn):
            with suppress(OSError):
                if os.readlink(path) == wanted:
                    return int(pid)
    return 0


def _descriptors(pid: int) -> Iterator[tuple[int, str]]:
    """Yields the process ID with the path of each descriptor. The highest, likely the newest, comes first."""
    with suppress(OSError):
        for name in reversed(os.listdir(f"/proc/{pid}/fd")):
            yield pid, f"/proc/{pid}/fd/{name}"
