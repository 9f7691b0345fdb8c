"""The work of `gauntlet ui`. The page's server is gauntlet.ui, which is looked up by name."""

from __future__ import annotations

import importlib
import ipaddress
import re
import ssl
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.interrupt import answered_by, interrupted

SERVER = "gauntlet.ui.server"


def ui(
    endpoints: str,
    cacert: str | None,
    cert: str | None,
    key: str | None,
    listen: str,
    listen_cert: str | None,
    listen_key: str | None,
    hosts: Sequence[str],
    read_only: bool,
) -> int:
    """Serves until it is interrupted."""
    to_etcd = to_browsers = None
    if cacert or cert or key or "s://" in endpoints:
        to_etcd = _tls(ssl.Purpose.SERVER_AUTH, cacert, cert, key)
    if listen_cert or listen_key:
        to_browsers = _tls(ssl.Purpose.CLIENT_AUTH, None, listen_cert, listen_key)
    with serving(listen, tls=to_browsers, hosts=hosts, read_only=read_only) as server:
        try:
            server.cluster.connect([each.strip() for each in endpoints.split(",")], to_etcd)
        except ValueError as error:
            raise HarnessError(f"--endpoints: {error}") from error
        wait_for_interrupt(f"{server.url} shows {endpoints}; press Ctrl-C to stop")
    return 0


@contextmanager
def serving(listen: str, **options: Any) -> Iterator[Any]:
    """A PageServer with these options at [HOST:]PORT. HarnessError when it cannot listen there."""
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
            print(f"warning: whoever reaches {server.url} reaches the cluster{plain}", file=sys.stderr)
        yield server


def wait_for_interrupt(message: str) -> None:
    with suppress(KeyboardInterrupt), answered_by(interrupted):
        print(message, flush=True)
        while True:
            time.sleep(0.5)  # a signal that another thread receives does not end the sleep


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def _tls(purpose: ssl.Purpose, cacert: str | None, cert: str | None, key: str | None) -> ssl.SSLContext:
    if key and not cert:
        raise HarnessError(f"the key {key} is given without its certificate")
    try:
        context = ssl.create_default_context(purpose, cafile=cacert)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would refuse what etcdctl accepts
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as error:
        raise HarnessError(f"cannot use {', '.join(filter(None, (cacert, cert, key)))}: {error}") from error
    return context
