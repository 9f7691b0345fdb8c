"""The `proxy:` in front of a --target, for those who need to know what is behind it."""

from __future__ import annotations

import re

PROXY = re.compile(r"^proxy:(?:(?P<kind>grpc|gateway)(?:@(?P<program>[^:,]+))?:)?")


def without_proxy(spec: str) -> str:
    """The target that has the members: `etcd:3.7.4` for itself and for `proxy:gateway:etcd:3.7.4`."""
    return PROXY.sub("", spec)


def is_external(spec: str) -> bool:
    """Is it a cluster that Gauntlet does not start?"""
    return without_proxy(spec).startswith("endpoints:")


def takes_flags(spec: str) -> bool:
    """Can its members be given etcd's flags? Any program can say so, by `{flags}`."""
    return not without_proxy(spec).startswith("command:") or "{flags}" in spec
