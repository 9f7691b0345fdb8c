"""Parses the names of sites (places in etcd's code), such as `sync:wal.WAL.sync+12:storage.storage.Save`."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

from gauntlet.harness.faults.planning.breakpoint_episode import function_of, is_file_site

_SENDING_PACKAGE: Final = "rafthttp"
# A gauge is a closure in a package's initializer, or in a function that sets metrics up.
_OF_METRICS: Final = re.compile(r"metric|^\w+\.(?:init|glob\.)\.func", re.IGNORECASE)


def functions_of(site: str) -> list[str]:
    """Returns the Go functions in the name of a site (a place in etcd's code): the function that contains it
    and, for a file operation, its caller in another package.
    """
    return function_of(site).split(":")[1:]


@cache
def object_of(site: str) -> str:
    """Returns the Go type whose method contains the site, such as `mvcc.store`. Its methods share locks and
    data.
    """
    return ".".join(functions_of(site)[0].split(".")[:2])


def package_of(site: str) -> str:
    return object_of(site).partition(".")[0]


@cache
def is_of_metrics(site: str) -> bool:
    """Returns whether this place in etcd's code only serves metrics, so that no action there can affect
    clients.
    """
    return bool(_OF_METRICS.search(functions_of(site)[0]))


def leaves_a_trace(site: str) -> bool:
    """Returns whether this place in etcd's code operates on a file or sends to a peer, which outlasts a
    crash.
    """
    return is_file_site(site) or package_of(site) == _SENDING_PACKAGE
