"""Opens listening sockets separately from the servers that accept on them.

A process can thus bind all its addresses before it does anything else, and serve on them when it is ready: a
client that connects early waits in the accept queue.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import sys
from typing import Any
from urllib.parse import urlsplit

from gauntlet.api.wire.origin import unix_path

BACKLOG = 4096
SCHEMES = ("http", "https", "unix", "unixs")


class _Reserved(socket.socket):
    """A listening socket that closes new connections while the process has few file descriptors left.

    The system gives every file the lowest free number, so an accepted socket's number shows how many
    descriptors are in use, including files and unfinished handshakes.
    """

    most = 0

    def listen(self, backlog: int = BACKLOG, /) -> None:
        """Listens with an accept queue of at least BACKLOG.

        asyncio passes the number of connections that it accepts per turn, which must not shorten the queue.
        """
        super().listen(max(backlog, BACKLOG))

    def accept(self) -> tuple[socket.socket, Any]:
        connection, address = super().accept()
        if connection.fileno() < self.most:
            return connection, address
        connection.close()
        raise BlockingIOError(errno.EAGAIN, "no descriptors to spare")


def open_socket(
    url: str, *, reuse_port: bool = False, reserve: int = 0, backlog: int = BACKLOG
) -> socket.socket:
    """Opens a listening socket for `http://host:port`, `https://host:port`, `unix://path` or `unixs://path`.

    A host that has several addresses gets its first, IPv4 before IPv6; an empty host means all addresses.
    `reuse_port` lets several sockets listen on the port (SO_REUSEPORT). `reserve` file descriptors, but never
    more than half of all, are kept free of connections to this socket. Raises OSError, with the URL in its
    text, or ValueError for any other kind of URL.
    """
    import resource  # Windows lacks it, and must be able to import this module.

    parts = urlsplit(url)
    if parts.scheme not in SCHEMES:
        raise ValueError(f"cannot listen on {url!r}: unknown scheme")
    try:
        if parts.scheme.startswith("unix"):
            listener = _unix(unix_path(url), backlog)
        else:
            listener = _tcp(parts.hostname or "", parts.port or 0, reuse_port, backlog)
    except OSError as error:
        # A name that nobody knows has a text of its own; Python adds the address to the others'.
        number = error.errno or 0
        words = os.strerror(number) if number > 0 else error.strerror
        raise OSError(error.errno, f"cannot listen on {url}: {words}") from error
    if reserve:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        listener = _Reserved(fileno=listener.detach())
        if limit != resource.RLIM_INFINITY:
            listener.most = max(limit - reserve, limit // 2)
        else:
            listener.most = sys.maxsize
    return listener


def _tcp(host: str, port: int, reuse_port: bool, backlog: int) -> socket.socket:
    if host:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        found.sort(key=lambda item: item[0] != socket.AF_INET)
        family, _, _, _, address = found[0]
        dual = False
    else:
        dual = socket.has_dualstack_ipv6()
        family, address = socket.AF_INET6 if dual else socket.AF_INET, ("", port)
    listener = socket.create_server(
        address, family=family, backlog=backlog, reuse_port=reuse_port, dualstack_ipv6=dual
    )
    # Accepted sockets inherit it. asyncio sets it only on sockets that know their protocol's number, and
    # these don't: the second of two small writes would wait 40 ms for the client's delayed acknowledgement.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


def _unix(path: str, backlog: int) -> socket.socket:
    remove_stale(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        listener.bind(path)
        listener.listen(backlog)
    except OSError:
        listener.close()
        raise
    return listener


def remove_stale(path: str) -> None:
    """Remove the socket a dead server left behind, as etcd does before it listens."""
    try:
        if stat.S_ISSOCK(os.stat(path).st_mode):
            os.unlink(path)
    except FileNotFoundError:
        pass
