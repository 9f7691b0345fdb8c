"""Listeners leave a process the open files that it needs for other things."""

from __future__ import annotations

import resource
import socket
from contextlib import ExitStack

import pytest
from gauntlet.api.wire.listening import open_socket

SPARE = 12


def test_connections_leave_descriptors_to_spare(monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as probes:  # what earlier tests left open may lie between the free ones
        used = max(probes.enter_context(socket.socket()).fileno() for _ in range(SPARE)) - SPARE
    most = 2 * (used + SPARE)
    monkeypatch.setattr(resource, "getrlimit", lambda _: (most, most))
    with ExitStack() as stack:
        listener = stack.enter_context(open_socket("http://127.0.0.1:0", reserve=used + SPARE))
        address = listener.getsockname()
        accepted: list[socket.socket] = []

        def accept() -> None:
            stack.enter_context(socket.create_connection(address, 5))
            accepted.append(stack.enter_context(listener.accept()[0]))

        def accept_many() -> None:
            for _ in range(SPARE):
                accept()

        with pytest.raises(BlockingIOError):
            accept_many()
        served = len(accepted)
        assert 0 < served < SPARE
        # Whoever goes makes room for others: both ends are open here, and other threads may have files.
        stack.enter_context(socket.create_connection(address, 5))
        for gone in accepted:
            gone.close()
        accepted.append(stack.enter_context(listener.accept()[0]))
        assert len(accepted) == served + 1
