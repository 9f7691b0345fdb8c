"""The settings of connections between members: TLS, local address and timeouts."""

from __future__ import annotations

import ssl
from dataclasses import dataclass

from gauntlet.reference.server.settings import LEAST_TIMEOUT


@dataclass(frozen=True, slots=True)
class Links:
    """The settings of a member's connections to its peers.

    `tls` is the context for dialing, `local_host` the address to dial from (empty: the system chooses). A
    connection is dropped if the peer sends nothing, not even a heartbeat, for `read_timeout` seconds, or
    accepts no data for `write_timeout` seconds.
    """

    tls: ssl.SSLContext | None = None
    local_host: str = ""
    read_timeout: float = LEAST_TIMEOUT
    write_timeout: float = LEAST_TIMEOUT

    @property
    def heartbeat(self) -> float:
        """Seconds between two heartbeats on a stream."""
        return self.read_timeout / 3
