"""Reserves loopback ports for the whole of a run.

Rules:
1. Ports come from outside the range that the system gives to outgoing connections, so that a port whose
   listener is down for a while (a disabled proxy, a killed member) is not taken by such a connection.
2. Each port is held by a lock on a small file until the run ends, so that runs side by side on one machine
   never choose the same one. The system drops the lock when the process dies. Where no file can be
   written, as in a read-only container, the ports are not locked.
3. A port is tried by binding it before it is handed out. Between that and the member's own bind, another
   process could still take it; targets notice that and start again with other ports.
"""

from __future__ import annotations

import os
import random
import socket
from pathlib import Path

from gauntlet.harness.tools.home_temp_fallbacks import temporary_folder

_LOWEST, _HIGHEST = 12_000, 32_000


class NoPortLeft(Exception):
    """Every port of the range is taken."""


class PortPool:
    """Hands out ports on one address; `close` gives them back."""

    def __init__(self, host: str = "127.0.0.1", folder: Path | None = None) -> None:
        self._host = host
        if folder is None and (temporary := temporary_folder()):
            folder = temporary / f"gauntlet-ports-{os.getuid()}"
        if folder is not None:
            folder.mkdir(mode=0o700, exist_ok=True)
        self._folder = folder
        self._taken: set[int] = set()
        self._locks: list[int] = []  # file descriptors
        # Not the run's seed: two runs of one seed must not fight over the same ports.
        self._random = random.SystemRandom()

    def take(self) -> int:
        lowest, highest = _range()
        for _ in range(2000):
            port = self._random.randrange(lowest, highest)
            if port not in self._taken and self._lock(port):
                self._taken.add(port)
                return port
        raise NoPortLeft(f"no free port between {lowest} and {highest} on {self._host}")

    def close(self) -> None:
        for descriptor in self._locks:
            os.close(descriptor)
        self._locks.clear()
        self._taken.clear()

    def _lock(self, port: int) -> bool:
        import fcntl  # Windows lacks it, and must be able to import this module.

        if self._folder is None:
            return self._is_free(port)
        descriptor = os.open(self._folder / str(port), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            return False
        if not self._is_free(port):
            os.close(descriptor)
            return False
        self._locks.append(descriptor)
        return True

    def _is_free(self, port: int) -> bool:
        family = socket.AF_INET6 if ":" in self._host else socket.AF_INET
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            try:
                probe.bind((self._host, port))
            except OSError:
                return False
        return True


def _range() -> tuple[int, int]:
    """Returns the range of ports to choose from: below the system's range for outgoing connections, if
    known.
    """
    try:
        text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii")
        first = int(text.split()[0])
    except OSError, ValueError, IndexError:
        return _LOWEST, _HIGHEST
    if first - _LOWEST >= 1000:
        return _LOWEST, min(_HIGHEST, first)
    return _LOWEST, _HIGHEST
