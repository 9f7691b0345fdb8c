"""A member on 0.0.0.0 advertises the machine's address in place of the default URL, as etcd does."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from pathlib import Path
from urllib.parse import urlsplit

from gauntlet.reference.server.config import split_urls
from gauntlet.reference.server.flags import FLAGS

_SIOCGIFADDR = 0x8915


def default_host() -> str | None:
    """The IPv4 address of the default route's interface, if there is one."""
    import fcntl  # Windows lacks it, and must be able to import this module.

    try:
        for route in Path("/proc/net/route").read_bytes().splitlines():
            interface, destination, *_ = route.split()
            if destination == b"00000000":
                with socket.socket() as handle:
                    request = fcntl.ioctl(handle, _SIOCGIFADDR, interface.ljust(40, b"\0"))
                return socket.inet_ntoa(request[20:24])
    except OSError:
        pass
    return None


def with_default_host(
    given: Mapping[str, str], find: Callable[[], str | None] = default_host
) -> dict[str, str]:
    """Returns a copy of the flags in which default advertise URLs use the machine's IP address.

    As in etcd, a URL is changed only if the matching listen URL is on 0.0.0.0.
    """
    changed = dict(given)
    for listen, advertise, assumed in (
        ("listen-client-urls", "advertise-client-urls", False),  # a command line must name it
        ("listen-peer-urls", "initial-advertise-peer-urls", True),
    ):
        default = FLAGS[advertise].default
        unchanged = given[advertise] == default if advertise in given else assumed
        if unchanged and default not in given.get("initial-cluster", ""):
            first = urlsplit(min(split_urls(listen, given.get(listen, "")), default=""))
            if first.hostname == "0.0.0.0" and (host := find()):
                changed[advertise] = f"http://{host}:{first.port}"
    return changed
