"""Finds the process that opened a loopback connection. It needs no privileges for processes of the same user.

psutil lists the connections of a process on every system. On Linux it parses the table of all the machine's
sockets for that, which takes about a hundred times as long as asking netlink for the inode of one socket. No
message between members passes the switchboard during a look-up, so netlink is used where the kernel has it.
"""

from __future__ import annotations

import math
import os
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import cache
from ipaddress import ip_address
from itertools import chain, zip_longest
from typing import Literal

import psutil
from gauntlet.harness.tools.process_info import sessions

_RECENT = 32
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
    """Finds which process opened a connection that this process has accepted. It is thread-safe."""

    def __init__(self) -> None:
        self._netlink = _open_netlink()
        self._connections = _Connections()
        self._lock = threading.Lock()
        self._recent: deque[tuple[int, str]] = deque(maxlen=_RECENT)  # descriptors that dialers have had

    def close(self) -> None:
        if self._netlink is not None:
            self._netlink.close()

    def find(
        self, dialer: Address, ours: Address, members: Mapping[str, int], since: float = math.inf
    ) -> str | None:
        """Returns the name of the member that dialed, or None. `members` maps names to process IDs.

        `since` is a time.monotonic() at which the connection existed. Lists of the processes' connections
        that were read after that time are reused, so a burst of connections costs no more than one.
        """
        names = {pid: name for name, pid in members.items()}
        if pid := self.holder(dialer, ours, names, since):
            return names[pid]
        # A member that is started by a wrapper dials from a child; members lead sessions of their own.
        children = {
            pid: names[leader] for pid, leader in sessions().items() if leader in names and pid != leader
        }
        return children.get(self.holder(dialer, ours, children, since))

    def holder(self, dialer: Address, ours: Address, pids: Collection[int], since: float = math.inf) -> int:
        """Returns the one of these processes that holds the dialer's end of the connection, or 0."""
        with self._lock:
            if self._netlink is None:
                if self._connections.created <= since:
                    self._connections = _Connections()
                return self._connections.holder(pids, dialer, ours)
            inode = _ask_kernel(self._netlink, dialer, ours)
        if inode is None:
            return 0
        return self._holder_by_inode(pids, inode)

    def _holder_by_inode(self, pids: Collection[int], inode: int) -> int:
        """Returns which of the processes holds the socket with this inode, or 0.

        A member that dials repeatedly gets the same few descriptors, so those are tried first. The rest are
        tried one per process in turn, because a process may hold thousands.
        """
        recent = [(pid, path) for pid, path in tuple(self._recent) if pid in pids]
        in_turn = chain.from_iterable(zip_longest(*map(_descriptors, pids)))
        for pid, path in chain(recent, filter(None, in_turn)):
            with suppress(OSError):
                if os.readlink(path) == f"socket:[{inode}]":
                    if (pid, path) not in recent:
                        self._recent.appendleft((pid, path))
                    return int(pid)
        return 0


class _Connections:
    """The TCP connections of processes. psutil is asked once for each process, when that is first needed."""

    def __init__(self) -> None:
        self.created = time.monotonic()
        self._listed = cache(_list_connections)

    def holder(self, pids: Collection[int], local: Address, remote: Address) -> int:
        for kind in ("tcp4", "tcp6"):
            for pid in pids:
                for listed_local, listed_remote in self._listed(pid, kind):
                    if _same_address(listed_local, local) and _same_address(listed_remote, remote):
                        return pid
        return 0


def _list_connections(pid: int, kind: Literal["tcp4", "tcp6"]) -> list[tuple[Address, Address]]:
    """Returns the local and the remote address of each connected socket."""
    try:
        connections = psutil.Process(pid).net_connections(kind)
    except psutil.Error, OSError:
        return []
    return [(connection.laddr, connection.raddr) for connection in connections if connection.raddr]


def _same_address(listed: Address, wanted: Address) -> bool:
    """Returns whether a socket's listed address is the wanted one, also in its IPv4-mapped form.

    gRPC and Java dial IPv4 addresses from IPv6 sockets, which have them in their last four bytes.
    """
    if listed[1] != wanted[1]:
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
    except OSError, AttributeError:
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


def _descriptors(pid: int) -> Iterator[tuple[int, str]]:
    """Yields the process ID with the path of each descriptor. The highest, likely the newest, comes first."""
    with suppress(OSError):
        for name in reversed(os.listdir(f"/proc/{pid}/fd")):
            yield pid, f"/proc/{pid}/fd/{name}"
