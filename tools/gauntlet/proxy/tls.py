"""Builds SSL contexts from the gRPC proxy's TLS flags, with a member's TLS code.

Bad flags raise UsageError.
"""

from __future__ import annotations

import ssl
from pathlib import Path

from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues, TlsFiles, tls_settings
from gauntlet.reference.server.tls import client_context, server_context, with_own_certificate

_AS_FOR_A_MEMBER = (
    *("cert-file", "key-file", "trusted-ca-file", "client-crl-file"),
    *("auto-tls", "self-signed-cert-validity", "tls-min-version", "tls-max-version"),
)


def for_clients(flags: FlagValues, log: Logger) -> ssl.SSLContext | None:
    """Returns the SSL context with which the proxy serves clients, or None if they are served without TLS."""
    given = {name: flags.text(name) for name in _AS_FOR_A_MEMBER}
    settings = tls_settings(FlagValues(given | {"cipher-suites": flags.text("listen-cipher-suites")}))
    files = settings.client
    if files.crl_file and not files.trusted_ca_file:
        raise UsageError("--client-crl-file needs --trusted-ca-file")
    if not files.given:
        if files.trusted_ca_file:
            raise UsageError("--trusted-ca-file needs --cert-file and --key-file, or --auto-tls")
        return None
    if not files.cert_file:
        folder, url = (
            Path(flags.text("data-dir"), "fixtures", "proxy"),
            f"https://{flags.text('listen-addr')}",
        )
        files = with_own_certificate(files, folder, [url], settings.validity_years)
    context = server_context(files, settings)
    context.on_rejected = lambda reason: log.warn("rejected connection", error=reason)
    return context


def for_members(flags: FlagValues) -> ssl.SSLContext | None:
    """Returns the SSL context for the proxy's connections to members, or None if no flag asks for TLS."""
    cert, key, authority = flags.text("cert"), flags.text("key"), flags.text("cacert")
    unverified = flags.truth("insecure-skip-tls-verify")
    if bool(cert) != bool(key):
        raise UsageError("--cert and --key must be given together")
    if not (cert or authority or unverified):
        return None
    files = TlsFiles(cert, key, trusted_ca_file="" if unverified else authority, auto=unverified)
    context = client_context(files, tls_settings(FlagValues({})))
    context.accepts = _has_no_name
    if cert and not _has_no_name(cert):
        raise UsageError(f"--cert: {cert} has a common name; members would take every client for that user")
    return context


def _has_no_name(cert_file: str) -> bool:
    from cryptography import x509  # a large library
    from gauntlet.reference.server.certificates import common_name

    try:
        return not common_name(x509.load_pem_x509_certificate(Path(cert_file).read_bytes()))
    except OSError, ValueError:
        return False
