"""Packets that the system drops at one end of a connection, and that arrive all the same."""

from __future__ import annotations

import errno
import os
import socket

import pytest
import support
from gauntlet.harness.targets.network.packet_loss import (
    End,
    Sender,
    lose,
    lose_none,
    missing_for_packet_loss,
    senders,
)

pytestmark = pytest.mark.skipif(
    missing_for_packet_loss() is not None, reason="sockets may not be given a filter here"
)


@pytest.mark.parametrize("accepted", [True, False])
def test_what_is_lost_at_one_end_arrives_when_that_is_over(accepted: bool) -> None:
    ours = [os.getpid()]
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as dialled,
        server.accept()[0] as taken,
    ):
        sender, receiver = (dialled, taken) if accepted else (taken, dialled)
        end = End(server.getsockname(), accepted)

        def sent() -> Sender:
            (one,) = senders(ours, [end.other]).values()
            return one

        lose(ours, [end], 100)
        assert sent() == Sender(lost=0, waits=False)
        sender.sendall(b"whole")
        support.wait_until(lambda: sent().waits)
        with pytest.raises(BlockingIOError):
            receiver.recv(5, socket.MSG_DONTWAIT)
        lose_none(ours, [end, end.other])
        receiver.settimeout(support.DEADLINE)
        assert receiver.recv(5) == b"whole"
        support.wait_until(lambda: not sent().waits)
        assert sent().lost > 0


def test_sockets_that_cannot_be_had_are_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """Or a filter would stay, and nobody be told."""

    def full(**_: int) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    with socket.socket(), monkeypatch.context() as patch:
        patch.setattr(socket, "socket", full)
        with pytest.raises(OSError, match="Too many open files"):
            lose_none([os.getpid()], [])
