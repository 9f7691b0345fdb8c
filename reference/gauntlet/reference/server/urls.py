"""Decides whether two lists of peer URLs denote the same addresses, even under different host names.

Rules (etcd's netutil): URLs are sorted and compared as text, with IP addresses in their shortest form. If
they differ, each host name is resolved to its first address and they are compared again. `localhost` is never
resolved.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from ipaddress import ip_address
from urllib.parse import SplitResult, urlsplit


class UrlComparison:
    """Compares lists of peer URLs. `lookup` (host.lookup) resolves host names, and is called once for
    each.
    """

    def __init__(self, lookup: Callable[[str], str]) -> None:
        self._lookup = lookup
        self._known: dict[str, str] = {}

    def same(self, one: Sequence[str], other: Sequence[str]) -> bool:
        return self.difference(one, other) is None

    def difference(self, one: Sequence[str], other: Sequence[str]) -> str | None:
        """Returns a message that says how the two URL lists differ, or None if they denote the same
        addresses.
        """
        if len(one) != len(other):
            return f"{len(one)} URLs are not {len(other)}"
        parts = [[urlsplit(url) for url in sorted(urls)] for urls in (one, other)]
        if _normal(parts[0]) == _normal(parts[1]):
            return None
        try:
            resolved = [sorted(_normal([self._resolve(url) for url in urls])) for urls in parts]
        except OSError as error:
            return str(error)
        for ours, theirs in zip(*resolved, strict=True):
            if ours != theirs:
                return f'resolved urls: "{ours}" != "{theirs}"'
        return None

    def _resolve(self, url: SplitResult) -> SplitResult:
        host = url.hostname or ""
        if url.scheme not in ("http", "https") or host == "localhost":
            return url
        address = self._address(host)
        return url._replace(netloc=f"{f'[{address}]' if ':' in address else address}:{url.port}")

    def _address(self, host: str) -> str:
        if host not in self._known:
            try:
                self._known[host] = self._lookup(host)
            except OSError as error:
                raise OSError(f"lookup {host}: {error.strerror or error}") from None
        return self._known[host]


def _normal(urls: Sequence[SplitResult]) -> list[str]:
    return [f"{url.scheme}://{_normal_host(url)}{url.path}" for url in urls]


def _normal_host(url: SplitResult) -> str:
    try:
        address = str(ip_address(url.hostname or ""))
    except ValueError:
        return url.netloc
    return f"{f'[{address}]' if ':' in address else address}:{url.port}"
