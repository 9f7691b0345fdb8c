"""Creates TLS certificates for one cluster: a CA of its own, and one certificate for this machine.

Members and clients present the same certificate. It has no common name, because a member would take that for
the user of every call that has no token.
"""

from __future__ import annotations

import datetime
import ipaddress
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from gauntlet.harness.transport.tls import Tls

_DAY = datetime.timedelta(days=1)
_HOSTS = ("localhost",)
_ADDRESSES = ("127.0.0.1", "::1")
# Strict clients, such as Python's since 3.13, require this and the key identifiers.
_SIGNS_CERTIFICATES = x509.KeyUsage(
    False,
    False,
    False,
    False,
    False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True, slots=True)
class Certificates:
    """The paths of a cluster's PEM files: the CA certificate, and the shared certificate and its key."""

    authority: Path
    certificate: Path
    key: Path

    @classmethod
    def within(cls, folder: Path) -> Certificates:
        return cls(folder / "ca.pem", folder / "cert.pem", folder / "key.pem")

    def tls(self) -> Tls:
        """Returns the TLS settings with which a client connects using these certificates."""
        return Tls(self.authority.read_bytes(), self.certificate.read_bytes(), self.key.read_bytes())

    def etcd_flags(self) -> list[str]:
        """Returns the etcd flags that turn on mutual TLS with these certificates, for clients and peers."""
        return [
            f"--{prefix}{flag}"
            for prefix in ("", "peer-")
            for flag in (
                f"cert-file={self.certificate}",
                f"key-file={self.key}",
                f"trusted-ca-file={self.authority}",
                "client-cert-auth",
            )
        ]


def make_certificates(folder: Path) -> Certificates:
    """Creates a CA, and a certificate with its key for localhost, as PEM files in the folder.

    They are valid from yesterday for ten years, so that clocks may be wrong.
    """
    folder.mkdir(parents=True, exist_ok=True)
    made = Certificates.within(folder)
    authority_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    authority_name = _named("Gauntlet's authority")
    authority = (
        _unsigned(authority_name, authority_name, authority_key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(authority_key.public_key()), critical=False)
        .add_extension(_SIGNS_CERTIFICATES, critical=True)
        .sign(authority_key, hashes.SHA256())
    )
    names = [*map(x509.DNSName, _HOSTS), *(x509.IPAddress(ipaddress.ip_address(each)) for each in _ADDRESSES)]
    uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    issued_by = x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key())
    certificate = (
        _unsigned(_named("Gauntlet"), authority_name, key)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(issued_by, critical=False)
        .sign(authority_key, hashes.SHA256())
    )
    made.authority.write_bytes(authority.public_bytes(serialization.Encoding.PEM))
    made.certificate.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    made.key.touch(mode=0o600)
    made.key.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return made


def _named(organization: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization)])


def _unsigned(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey
) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _DAY)
        .not_valid_after(now + 3650 * _DAY)
    )
