"""Binds all of a member's listen addresses before any other step of startup.

A port in use is thus detected before a directory is created or a cluster is contacted, and no other process
can take the port while the member joins. Clients that connect before the member serves wait in the socket's
queue.
"""

from __future__ import annotations

import socket

from gauntlet.reference.server.config import Config
from gauntlet.reference.server.host import OpenSocket

RESERVED_FILES = 150
"""The number of file descriptors that client connections may not use up, the same as in etcd.

They are reserved for the log, snapshots and peers.
"""


def secure_twin(url: str) -> str:
    """Returns `url` with the TLS form of its scheme, such as `https://a:1` for `http://a:1`.

    A member that listens for clients on both forms of a URL serves them on one socket.
    """
    return url.replace("://", "s://", 1)


class Listeners:
    """The listening sockets for all of a member's URLs, held until its servers take them.

    If an address cannot be bound, the constructor closes the others and raises an OSError that names it.
    """

    def __init__(self, config: Config, open_socket: OpenSocket) -> None:
        clients = config.listen_client_urls
        urls = [*config.listen_peer_urls, *(url for url in clients if secure_twin(url) not in clients)]
        urls += [*config.web.http_urls, *config.listen_metrics_urls]
        self._sockets: list[tuple[str, socket.socket]] = []
        try:
            for url in urls:
                reserve = 0 if url in config.listen_peer_urls else RESERVED_FILES
                held = open_socket(url, reuse_port=config.sockets.reuse_port, reserve=reserve)
                self._sockets.append((url, held))
        except OSError:
            self.close()
            raise

    def take(self, url: str) -> socket.socket:
        """Removes and returns the socket for `url`. The caller owns it from then on."""
        at = next(number for number, (known, _) in enumerate(self._sockets) if known == url)
        return self._sockets.pop(at)[1]

    def close(self) -> None:
        """Closes the sockets that have not been taken."""
        for _, held in self._sockets:
            held.close()
        self._sockets.clear()
