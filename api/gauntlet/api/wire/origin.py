"""Parses a server's URL into scheme, host, port and base path."""

from __future__ import annotations

from typing import NamedTuple
from urllib.parse import urlsplit


def unix_path(url: str) -> str:
    parts = urlsplit(url)
    return parts.netloc + parts.path


class Origin(NamedTuple):
    """Scheme, host and port of a URL; `base` is its path without a slash at the end.

    With the schemes unix and unixs the host is the path of a socket, often one that looks like host:port.
    """

    scheme: str
    host: str
    port: int
    base: str = ""

    @classmethod
    def parse(cls, url: str) -> Origin:
        """Parses an http, https, unix or unixs URL. Raises ValueError for any other URL."""
        parts = urlsplit(url)
        if parts.scheme in ("unix", "unixs") and (path := unix_path(url)):
            return cls(parts.scheme, path, 0)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"not an HTTP URL: {url!r}")
        port = parts.port if parts.port is not None else (443 if parts.scheme == "https" else 80)
        return cls(parts.scheme, parts.hostname, port, parts.path.rstrip("/"))

    @property
    def authority(self) -> str:
        if self.scheme.startswith("unix"):
            return "localhost" if "/" in self.host else self.host
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
