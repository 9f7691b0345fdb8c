"""Closing a transport that may be closed already."""

from __future__ import annotations

from asyncio import BaseTransport


def close_once(transport: BaseTransport) -> None:
    """A second `close` detaches asyncio's TLS transport from its connection. `abort` then does nothing or, in
    Python 3.11.2 (Debian 12), raises AttributeError."""
    if not transport.is_closing():
        transport.close()
