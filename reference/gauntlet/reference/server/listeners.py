"""Every address of a member, claimed before anything else is done.

A port in use is so known at once, before a directory is made or a cluster is asked, and nobody can take the
port while the member joins. Clients that come before the member serves wait in the queue of the socket.
"""

from __future__ import annotations

import socket

from gauntlet.reference.server.config import Config
from gauntlet.reference.server.host import OpenSocket

RESERVED_FILES = 150
"""Open files that clients cannot use up: the log, snapshots and the peers need some (etcd keeps as many)."""


def secure_twin(url: str) -> str:
    """The same address with TLS. A member that has both for its clients serves both on one socket."""
    return url.replace("://", "s://", 1)


class Listeners:
    """OSError names the first address that cannot be had; then none is kept."""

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
        """The socket of the URL, which is the caller's from now on."""
        at = next(number for number, (known, _) in enumerate(self._sockets) if known == url)
        return self._sockets.pop(at)[1]

    def close(self) -> None:
        """Gives up what nobody has taken."""
        for _, held in self._sockets:
            held.close()
        self._sockets.clear()
