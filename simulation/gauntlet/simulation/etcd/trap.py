"""The simulator's side of traps, which are breakpoints in simulated etcd. The Go side is
go/hooks/traps.go.
"""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.harness.targets.goroutine_breakpoint import Trap
from gauntlet.harness.text.member_log_parser import OPERATION_FAILED, PROCESS_ENDED
from gauntlet.simulation.etcd.sockets import Send


class EtcdTrap(Trap):
    def __init__(self, log: Callable[[str], object] = lambda _line: None) -> None:
        """Creates a trap (a breakpoint in etcd) that is not armed yet. `log` writes to the member's log."""
        super().__init__()
        self._log = log
        self.handlers: dict[bytes, Callable[[int, int, bytes], object]] = {
            b"n": self._visited,
            b"P": self._stands,
        }
        self._send: Send | None = None
        self._armed: tuple[int, bytes] | None = None
        self._waiting = 0  # the ID that lets the goroutine go on
        self.has_failed = False  # a file operation of this life

    def life_began(self, send: Send) -> None:
        self._send = send
        if self._armed:
            send(b"a", 0, *self._armed)

    def life_ended(self) -> None:
        if self.has_failed:
            self._log(f"{PROCESS_ENDED}\n")
        self._send, self._waiting, self.has_failed = None, 0, False
        self.released.set()

    def arm(self, site: str = "", visit: int = 1) -> None:
        self.visits, self.stack, self._armed = {}, [], (visit, site.encode())
        self.sprung.clear()
        if self._send:
            self._send(b"a", 0, *self._armed)

    def release(self) -> None:
        if self._send and self._armed:
            self._send(b"a", 0, 0, b"")
        if self._send and self._waiting:
            self._send(b"s", self._waiting, 0, b"")
        self._armed, self._waiting = None, 0
        self.released.set()

    def fail(self, error: int) -> None:
        assert self._send is not None
        self._log(f"{OPERATION_FAILED}\n")
        self._send(b"s", self._waiting, error, b"")
        self._waiting, self.has_failed = 0, True
        self.released.set()

    def _visited(self, _id: int, visits: int, name: bytes) -> None:
        if self._armed and visits > self.visits.get(site := name.decode(), 0):
            self.visits[site] = visits

    def _stands(self, id: int, _number: int, stack: bytes) -> None:
        self._armed, self._waiting, self.stack = None, id, stack.decode().splitlines()
        self.released.clear()
        self.sprung.set()
