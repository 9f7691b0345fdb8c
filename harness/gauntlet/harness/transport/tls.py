"""A client's TLS settings: its own certificate, and the authorities that it trusts."""

from __future__ import annotations

import ctypes
import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from tempfile import NamedTemporaryFile

_OPEN_FILES = "/proc/self/fd"
_MFD_CLOEXEC = 1


@dataclass(frozen=True, slots=True)
class Tls:
    """A client's TLS settings, as PEM bytes.

    `ca` has the trusted authorities (None: the system's roots). `certificate` and `key` identify the client.
    """

    ca: bytes | None = None
    certificate: bytes | None = None
    key: bytes | None = None
    server_name: str | None = None  # expected in the server's certificate instead of the endpoint's host
    verify: bool = True  # if false, any certificate of a server is accepted

    def context(self) -> ssl.SSLContext:
        """Returns an `ssl.SSLContext` with these settings. The client certificate goes through a temporary
        file, because `ssl` loads it only from a file.
        """
        authorities = None if self.ca is None else self.ca.decode("ascii", "ignore")  # comments may be more
        context = ssl.create_default_context(cadata=authorities)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # on since Python 3.13; Go and grpcio ask for less
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as Go, it trusts an intermediate authority
        if not self.verify:
            accept_any_server(context)
        if self.certificate is not None:
            with _as_a_file(self.certificate + b"\n" + (self.key or b"")) as path:
                context.load_cert_chain(path)
        return context


def accept_any_server(context: ssl.SSLContext) -> None:
    """Turns off the checks of a server's certificate: its authority, its dates and its names."""
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE


@contextmanager
def _as_a_file(content: bytes) -> Iterator[str]:
    """Yields the path of a file with this content. On Linux it is in memory, and needs no writable folder."""
    if (descriptor := _new_file_in_memory()) is not None:
        with open(descriptor, "wb") as in_memory:
            in_memory.write(content)
            in_memory.flush()
            yield f"{_OPEN_FILES}/{in_memory.fileno()}"
    else:
        with NamedTemporaryFile() as on_disk:
            on_disk.write(content)
            on_disk.flush()
            yield on_disk.name


def _new_file_in_memory() -> int | None:
    """Returns the descriptor of an empty file in memory, or None if the system offers none.

    It asks the C library, because conda's builds of Python lack `os.memfd_create`.
    """
    if not os.path.isdir(_OPEN_FILES):
        return None
    create = getattr(ctypes.CDLL(None), "memfd_create", None)
    if create is None:
        return None
    descriptor: int = create(b"certificate", _MFD_CLOEXEC)
    return descriptor if descriptor >= 0 else None
