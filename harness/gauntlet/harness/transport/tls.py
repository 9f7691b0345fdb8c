"""What a client shows, and whom it trusts."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from tempfile import NamedTemporaryFile


@dataclass(frozen=True, slots=True)
class Tls:
    """PEM bytes. ca: whom to trust (None: the system's roots). certificate and key: who we are."""

    ca: bytes | None = None
    certificate: bytes | None = None
    key: bytes | None = None
    server_name: str | None = None  # expected in the server's certificate instead of the endpoint's host

    def context(self) -> ssl.SSLContext:
        """The same for Python's ssl, which takes our own certificate from a file only."""
        authorities = None if self.ca is None else self.ca.decode("ascii", "ignore")  # comments may be more
        context = ssl.create_default_context(cadata=authorities)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # on since Python 3.13; Go and grpcio ask for less
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as Go, it trusts an intermediate authority
        if self.certificate is not None:
            with NamedTemporaryFile() as file:
                file.write(self.certificate + b"\n" + (self.key or b""))
                file.flush()
                context.load_cert_chain(file.name)
        return context
