"""The command `gauntlet ui`, which serves a web page with the keys, leases and members of a cluster."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from gauntlet.harness.cli import text_layout
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.option_types import joined, split
from gauntlet.harness.cli.options import cluster
from gauntlet.harness.errors import HarnessError

if TYPE_CHECKING:
    import ssl


as_etcdctl = partial(cluster, show_envvar=True, metavar="FILE")
page = partial(option, group="Page")


@command()
@as_etcdctl(
    "--endpoints",
    metavar="LIST",
    multiple=True,
    callback=joined,
    envvar="ETCDCTL_ENDPOINTS",
    default="127.0.0.1:2379",
    help="Members as HOST:PORT or URLs, with commas.",
)
@as_etcdctl("--cacert", envvar="ETCDCTL_CACERT", help="Use TLS, and trust this certificate authority.")
@as_etcdctl("--cert", envvar="ETCDCTL_CERT", help="The client certificate to show to members.")
@as_etcdctl("--key", envvar="ETCDCTL_KEY", help="The key of the client certificate.")
@page("--listen", metavar="[HOST:]PORT", default="127.0.0.1:8379", help="Where to serve; 0 is any free port.")
@page("--listen-cert", metavar="FILE", help="Serve HTTPS with this certificate.")
@page("--listen-key", metavar="FILE", help="The key of that certificate.")
@page("--allow-host", "hosts", metavar="NAME", multiple=True, callback=split, help="A DNS name of the page.")
@page("--read-only", is_flag=True, help="Refuse every change.")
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
    """Serve a web page with the keys, leases and members of a cluster.

    Where authentication is on, the page asks for a user and a password.
    """
    import ssl

    from gauntlet.harness.cli.terminal.start_web_ui import serving, wait_for_interrupt
    from gauntlet.harness.transport.load_credentials import NOT_VERIFIED, verifies_members
    from gauntlet.harness.transport.tls import accept_any_server

    to_etcd = to_browsers = None
    if cacert or cert or key or "s://" in endpoints:
        to_etcd = _tls(ssl.Purpose.SERVER_AUTH, cacert, cert, key)
        if not verifies_members():
            accept_any_server(to_etcd)
            text_layout.say(NOT_VERIFIED)
    if listen_cert or listen_key:
        to_browsers = _tls(ssl.Purpose.CLIENT_AUTH, None, listen_cert, listen_key)
    with serving(listen, tls=to_browsers, hosts=hosts, read_only=read_only) as server:
        try:
            server.cluster.connect([each.strip() for each in endpoints.split(",")], to_etcd)
        except ValueError as error:
            raise HarnessError(f"--endpoints: {error}") from error
        wait_for_interrupt(f"{server.url} shows {endpoints}; press Ctrl-C to stop")
    return 0


def _tls(purpose: ssl.Purpose, cacert: str | None, cert: str | None, key: str | None) -> ssl.SSLContext:
    import ssl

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
