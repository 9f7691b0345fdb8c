"""Whose connection it is, where Gauntlet started no command."""

import asyncio
import socket
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest
from gauntlet.harness.application.per_process_links import Dialers

pytestmark = pytest.mark.integration

CLIENT = """
import os, socket, sys
first = socket.create_connection(("127.0.0.1", int(sys.argv[1])))
first.recv(1)
if not os.fork():
    second = socket.create_connection(first.getpeername())
sys.stdin.read()
"""


def test_a_clients_child_acts_for_it_but_the_tests_children_do_not():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        closing(Dialers([])) as dialers,
        ExitStack() as stack,
    ):
        address = server.getsockname()

        def next_name():
            connection, peer = server.accept()
            stack.enter_context(connection)
            name = asyncio.run(dialers.name(peer, address))
            connection.send(b".")
            return name

        stack.enter_context(socket.create_connection(address))
        ours = next_name()
        with subprocess.Popen(
            [sys.executable, "-c", CLIENT, str(address[1])], stdin=subprocess.PIPE
        ) as client:
            assert next_name() == next_name() == f"pid{client.pid}" != ours
