"""Serves the web page of `ui` and `run --ui`. Its server is gauntlet.ui, which is looked up by name."""

from __future__ import annotations

import importlib
import ipaddress
import re
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, TextIO

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.tools.interrupt import answered_by, interrupted

SERVER = "gauntlet.ui.server"


@contextmanager
def serving(listen: str, **options: Any) -> Iterator[Any]:
    """Runs a PageServer with these options at `listen`, which is [HOST:]PORT, and yields it.

    Raises HarnessError if it cannot listen there.
    """
    address = re.fullmatch(r"(?:([\w.-]+|\[[\w:.]+\]):)?(\d+)", listen)
    if address is None or int(address[2]) > 65535:
        raise HarnessError(f"cannot listen on {listen!r}: give PORT or HOST:PORT")
    host = address[1] or "127.0.0.1"
    server = importlib.import_module(SERVER).PageServer(f"{host}:{address[2]}", **options)
    with ExitStack() as stack:
        try:
            stack.enter_context(server)
        except OSError as error:
            raise HarnessError(error.strerror or str(error)) from error
        if not _is_loopback(host):
            plain = "" if options.get("tls") else ", and passwords are not encrypted on the way"
            print(f"warning: anyone who can reach {server.url} can reach the cluster{plain}", file=sys.stderr)
        yield server


def wait_for_interrupt(message: str, file: TextIO | None = None) -> None:
    with suppress(KeyboardInterrupt), answered_by(interrupted):
        print(message, file=file, flush=True)
        while True:
            time.sleep(0.5)  # a signal that another thread receives does not end the sleep


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"
