"""Builds TLS contexts from certificate files, for listening and for dialing.

Rules (etcd's transport package):

- Certificates are read again when their files change: open connections keep theirs, new ones get the new.
- A trusted CA, or client-cert-auth, makes client certificates necessary on a listener.
- After the handshake a client's certificate must pass the revocation list (a file, read anew when it
  changes), and its common name or one of its hosts must be allowed where such lists were given.
- A member with auto-TLS makes a self-signed certificate, keeps it in its data directory, and accepts any
  certificate when it dials.
- On the peer port a certificate that names hosts must name the one it comes from (`AddressChecked`).

certificates.py, which loads a large library, is imported only when a certificate must be inspected.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from socket import SOCK_STREAM, getaddrinfo, gethostbyaddr
from typing import Any, NamedTuple, Self
from urllib.parse import urlsplit

from gauntlet.api.wire.http_types import HttpHandler, HttpRequest, HttpResponder
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.host import Worker
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import TlsFiles, TlsSettings

VERSIONS = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}
# OpenSSL's names of the cipher suites that can be chosen, by the names Go gives them.
_TLS13 = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256")
# Go still knows these. They are never offered here.
_OBSOLETE = (
    *(f"TLS_{kind}_WITH_RC4_128_SHA" for kind in ("RSA", "ECDHE_RSA", "ECDHE_ECDSA")),
    *(f"TLS_{kind}_WITH_3DES_EDE_CBC_SHA" for kind in ("RSA", "ECDHE_RSA")),
)
SUITES = {
    **{
        f"TLS_ECDHE_{kind}_WITH_{cipher.replace('-', '_')}": f"ECDHE-{kind}-{openssl}"
        for kind in ("RSA", "ECDSA")
        for cipher, openssl in (
            ("AES-128-GCM-SHA256", "AES128-GCM-SHA256"),
            ("AES-256-GCM-SHA384", "AES256-GCM-SHA384"),
            ("AES-128-CBC-SHA256", "AES128-SHA256"),
            ("AES-128-CBC-SHA", "AES128-SHA"),
            ("AES-256-CBC-SHA", "AES256-SHA"),
            ("CHACHA20-POLY1305-SHA256", "CHACHA20-POLY1305"),
            ("CHACHA20-POLY1305", "CHACHA20-POLY1305"),
        )
    },
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
}


class _Checked(ssl.SSLObject):
    """A TLS connection that checks the peer's certificate against the CRL and allow-lists after the
    handshake.
    """

    def do_handshake(self) -> None:
        context = self.context
        assert isinstance(context, FileContext)
        try:
            super().do_handshake()
            context.check_peer(self)
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise  # goes on when more has arrived
        except ssl.SSLError as error:
            if context.on_rejected is not None:
                context.on_rejected(str(error.args[-1]))
            raise


class FileContext(ssl.SSLContext):
    """A TLS context that reloads its certificate files when they change.

    Created by `server_context` and `client_context`.
    """

    sslobject_class = _Checked
    on_rejected: Callable[[str], None] | None = None
    """A callback that receives the reason when a TLS handshake fails."""
    accepts: Callable[[str], bool] | None = None
    """A callback that gets the path of a changed certificate file, and returns whether to load it."""
    _pair: tuple[str, str] = ("", "")
    _stamp: tuple[int, ...] = ()
    _crl_file = ""
    _allowed_names: tuple[str, ...] = ()
    _allowed_hosts: tuple[str, ...] = ()

    def follow(self, cert_file: str, key_file: str) -> Self:
        """Loads a certificate and key, and arranges to reload them when the files change. Returns the
        context.

        Raises UsageError if the files are unusable now. A later change to unusable files is ignored.
        """
        self._pair = (cert_file, key_file)
        try:
            self.load_cert_chain(cert_file, key_file)
        except (OSError, ssl.SSLError) as error:
            raise UsageError(f"cannot use certificate {cert_file} with key {key_file}: {error}") from None
        self._stamp = file_stamp(self._pair)
        return self

    def check(self, files: TlsFiles) -> Self:
        """Sets the revocation list and the allowed names and hosts for peers' certificates. Returns the
        context.

        These checks come in addition to the verification against the CA.
        """
        self._crl_file = files.crl_file
        self._allowed_names = files.allowed_names
        self._allowed_hosts = files.allowed_hosts
        return self

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Starts a new TLS connection, after reloading the certificate files if they have changed."""
        if self._pair[0]:
            stamp = file_stamp(self._pair)
            if stamp and stamp != self._stamp and (self.accepts is None or self.accepts(self._pair[0])):
                try:
                    self.load_cert_chain(*self._pair)
                    self._stamp = stamp
                except OSError, ssl.SSLError:
                    pass  # half a pair is there: the next connection tries again
        return super().wrap_bio(*args, **kwargs)

    def check_peer(self, connection: ssl.SSLObject) -> None:
        """Checks the peer's certificate against the revocation list and the allowed names and hosts.

        Raises ssl.SSLCertVerificationError, which ends the handshake, if it fails.
        """
        if not (self._crl_file or self._allowed_names or self._allowed_hosts):
            return
        raw = connection.getpeercert(binary_form=True)
        if raw is None:
            if self.verify_mode is ssl.CERT_REQUIRED:
                raise ssl.SSLCertVerificationError("no certificate")
            return
        from gauntlet.reference.server.certificates import check_client, check_revoked

        if self._crl_file:
            check_revoked(connection.get_unverified_chain(), self._crl_file)
        check_client(raw, self._allowed_names, self._allowed_hosts)


def server_context(files: TlsFiles, settings: TlsSettings) -> FileContext:
    """Returns the TLS context for a listener. Raises UsageError if files are missing or unusable."""
    context = FileContext(ssl.PROTOCOL_TLS_SERVER)
    _bounds(context, settings)
    context.follow(files.cert_file, files.key_file)
    if files.trusted_ca_file or files.client_cert_auth:
        context.verify_mode = ssl.CERT_REQUIRED
        if files.trusted_ca_file:
            _trust(context, files.trusted_ca_file)
        else:
            context.load_default_certs(ssl.Purpose.CLIENT_AUTH)
    return context.check(files)


def client_context(files: TlsFiles, settings: TlsSettings) -> FileContext:
    """Returns the TLS context for dialing a port whose listener is configured with the same settings."""
    context = FileContext(ssl.PROTOCOL_TLS_CLIENT)
    _bounds(context, settings)
    if files.auto and not files.trusted_ca_file:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif files.trusted_ca_file:
        _trust(context, files.trusted_ca_file)
    else:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    cert, key = files.client_cert_file or files.cert_file, files.client_key_file or files.key_file
    if cert:
        context.follow(cert, key)
    return context


def _bounds(context: ssl.SSLContext, settings: TlsSettings) -> None:
    context.minimum_version = VERSIONS.get(settings.min_version, ssl.TLSVersion.TLSv1_2)
    if settings.max_version:
        context.maximum_version = VERSIONS[settings.max_version]
    chosen = []
    for suite in settings.cipher_suites:
        if suite in _TLS13 or suite in _OBSOLETE:
            continue  # TLS 1.3's are not a choice, in Go neither
        if suite not in SUITES:
            raise UsageError(f'unexpected TLS cipher suite "{suite}"')
        chosen.append(SUITES[suite])
    if chosen:
        context.set_ciphers(":".join(chosen))
    elif settings.cipher_suites:
        if settings.max_version == "TLS1.2":
            raise UsageError("--cipher-suites names no supported suite of TLS 1.2")
        context.minimum_version = ssl.TLSVersion.TLSv1_3


def _trust(context: ssl.SSLContext, path: str) -> None:
    try:
        context.load_verify_locations(path)
    except (OSError, ssl.SSLError) as error:
        raise UsageError(f"cannot use trusted CA file {path}: {error}") from None


def file_stamp(paths: Sequence[str]) -> tuple[int, ...]:
    """Returns the files' modification times, inodes and sizes, to detect changes.

    Empty if a file is missing.
    """
    try:
        found = [os.stat(path) for path in paths]
    except OSError:
        return ()
    return tuple(number for one in found for number in (one.st_mtime_ns, one.st_ino, one.st_size))


class Contexts:
    """A member's TLS contexts for its client port, its peer port and dialing; each is None without TLS.

    The constructor raises UsageError for unusable files.
    """

    def __init__(self, config: Config, log: Logger) -> None:
        settings = config.tls
        own = Path(config.data_dir, "fixtures")
        client = _prepared(
            settings.client, own / "client", config.listen_client_urls, settings.validity_years
        )
        peer = _prepared(settings.peer, own / "peer", config.listen_peer_urls, settings.validity_years)
        self.clients = server_context(client, settings) if client.given else None
        self.peers = server_context(peer, settings) if peer.given else None
        for context, side in ((self.clients, "client"), (self.peers, "peer")):
            if context is not None:
                context.on_rejected = partial(_rejected, log, side)
        needs_dialing = peer.given or peer.trusted_ca_file or peer.client_cert_file
        self.dial: FileContext | None = client_context(peer, settings) if needs_dialing else None


@contextmanager
def provisional_certificates(config: Config) -> Iterator[None]:
    """Deletes the files that --auto-tls and --peer-auto-tls created in the block, if the block raises."""
    paths: set[Path] = set()
    for side, files in (("client", config.tls.client), ("peer", config.tls.peer)):
        if files.auto:
            directory = Path(config.data_dir, "fixtures", side)
            paths |= {directory / "cert.pem", directory / "key.pem", directory, *directory.parents}
    new = sorted((path for path in paths if not os.path.lexists(path)), reverse=True)
    try:
        yield
    except Exception:
        for path in new:
            with suppress(OSError):
                (path.rmdir if path.is_dir() else path.unlink)()
        raise


def _rejected(log: Logger, side: str, reason: str) -> None:
    log.warn(f"rejected connection on {side} endpoint", error=reason)


def _prepared(files: TlsFiles, directory: Path, urls: Sequence[str], years: int) -> TlsFiles:
    if files.auto and not files.cert_file:
        return with_own_certificate(files, directory, urls, years)
    return files


class AddressChecked:
    """Wraps an HTTP handler, and rejects clients whose certificate names hosts but not the client's own.

    If the certificate lacks the client's IP address, DNS is queried on `worker`, because that may be slow.
    Either a name of the address must be in the certificate (wildcards count), or one of the certificate's
    names must resolve to the address. Only successes are cached, since a name may become known later.
    """

    def __init__(self, handler: HttpHandler, worker: Worker, names: Names | None = None) -> None:
        self._handler = handler
        self._worker = worker
        self._names = names or Names(names_of, addresses_of)
        self._passed: set[tuple[bytes, str]] = set()

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        connection = request.transport_info("ssl_object")
        raw = connection.getpeercert(binary_form=True) if connection is not None else None
        address = request.peer.rpartition(":")[0].strip("[]")
        if raw is None or (raw, address) in self._passed:
            self._handler(request, responder)
            return
        from gauntlet.reference.server.certificates import hosts_of

        hosts, addresses = hosts_of(raw)
        if address in addresses or not (hosts or addresses):
            self._handler(request, responder)
            return
        found: list[bool] = []

        def go_on() -> None:
            if not found[0]:
                responder.abort()
                return
            if len(self._passed) >= MOST_PASSED:
                self._passed.clear()
            self._passed.add((raw, address))
            self._handler(request, responder)
            request.resume()

        request.pause()
        self._worker.submit(lambda: found.append(self._names.belong(hosts, address)), go_on)


MOST_PASSED = 1000


class Names(NamedTuple):
    """A pair of DNS lookup functions: from an address to its names, and from a name to its addresses."""

    of_address: Callable[[str], list[str]]
    addresses: Callable[[str], list[str]]

    def belong(self, hosts: Sequence[str], address: str) -> bool:
        """Returns whether DNS maps the IP `address` to one of a certificate's `hosts`, or the reverse."""
        endings = [host[1:] for host in hosts if host.startswith("*.")]
        plain = [host for host in hosts if not host.startswith("*.")]
        for name in self.of_address(address):
            if name in plain or any(name.endswith(ending) for ending in endings):
                return True
        return any(address in self.addresses(host) for host in plain)


def names_of(address: str) -> list[str]:
    """Returns the host names of an IP address by reverse lookup, or an empty list if the lookup fails."""
    try:
        name, aliases, _ = gethostbyaddr(address)
    except OSError:
        return []
    return [known.rstrip(".") for known in (name, *aliases)]


def addresses_of(name: str) -> list[str]:
    """Returns the IP addresses of a host name, or an empty list if the lookup fails."""
    try:
        return [str(found[4][0]) for found in getaddrinfo(name, None, type=SOCK_STREAM)]
    except OSError:
        return []


def with_own_certificate(files: TlsFiles, directory: Path, urls: Sequence[str], years: int) -> TlsFiles:
    """Returns a copy of `files` that uses the self-signed certificate and key in `directory`.

    If they are missing, they are first created for the hosts in `urls`.
    """
    cert, key = directory / "cert.pem", directory / "key.pem"
    if not (cert.exists() and key.exists()):
        for made in reversed((directory, *directory.parents)):
            made.mkdir(mode=0o700, exist_ok=True)  # the data directory is among them
        from gauntlet.reference.server.certificates import make

        make(cert, key, [urlsplit(url).hostname or "" for url in urls], years)
    return replace(
        files,
        cert_file=str(cert),
        key_file=str(key),
        client_cert_file=str(cert),
        client_key_file=str(key),
    )
