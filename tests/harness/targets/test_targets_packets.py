"""Packets that the system drops at one end of a connection, and that arrive all the same."""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable

import pytest
import support
from gauntlet.harness.targets.packets import End, can_lose_packets, lose, lose_none, sending_again

pytestmark = pytest.mark.skipif(not can_lose_packets(), reason="sockets may not be given a filter here")


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + support.DEADLINE
    while not condition():
        assert time.monotonic() < deadline
        os.sched_yield()


@pytest.mark.parametrize("accepted", [True, False])
def test_what_is_lost_at_one_end_arrives_when_that_is_over(accepted: bool) -> None:
    ours = [os.getpid()]
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as dialled,
        server.accept()[0] as taken,
    ):
        sender, receiver = (dialled, taken) if accepted else (taken, dialled)
        here, there = [End(server.getsockname(), accepted)], [End(server.getsockname(), not accepted)]
        assert list(lose(ours, here, 100).values()) == [0]
        sender.sendall(b"whole")
        until(lambda: sending_again(ours, there))
        assert all(lose(ours, here, 100).values())
        with pytest.raises(BlockingIOError):
            receiver.recv(5, socket.MSG_DONTWAIT)
        lose_none(ours, [*here, *there])
        receiver.settimeout(support.DEADLINE)
        assert receiver.recv(5) == b"whole"
        until(lambda: not sending_again(ours, there))
