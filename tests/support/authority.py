"""A certificate authority for tests."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

_ISSUER = "test authority"


@dataclass(frozen=True)
class Certificate:
    cert: Path
    key: Path

    @property
    def server_flags(self) -> list[str]:
        """With these a member shows it to its clients."""
        return [f"--cert-file={self.cert}", f"--key-file={self.key}"]

    @property
    def environment(self) -> dict[str, str]:
        """With these a client shows it."""
        return {"ETCDCTL_CERT": str(self.cert), "ETCDCTL_KEY": str(self.key)}


class Authority:
    """Keeps its own certificate, `cert`, and those that it issues in a new folder."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True)
        self.cert = folder / "ca.crt"
        self._key = ec.generate_private_key(ec.SECP256R1())
        usage = x509.KeyUsage(
            digital_signature=True,
            content_commitment=False,
            key_encipherment=False,
            data_encipherment=False,
            key_agreement=False,
            key_cert_sign=True,
            crl_sign=True,
            encipher_only=False,
            decipher_only=False,
        )
        self._sign(self.cert, _ISSUER, self._key, 365, [x509.BasicConstraints(True, None), usage])

    def issue(self, name: str, hosts: Sequence[str] = (), days: float = 30) -> Certificate:
        """For servers and clients. `name` is the common name, `hosts` are addresses and DNS names. It expires
        in `days`, or has expired if they are negative."""
        issued = Certificate(self.cert.with_name(f"{name}.crt"), self.cert.with_name(f"{name}.key"))
        key = ec.generate_private_key(ec.SECP256R1())
        issued.key.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        extensions: list[x509.ExtensionType] = [
            x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
        ]
        if hosts:
            extensions.append(x509.SubjectAlternativeName(map(_alternative_name, hosts)))
        self._sign(issued.cert, name, key, days, extensions)
        return issued

    def _sign(
        self,
        file: Path,
        name: str,
        key: ec.EllipticCurvePrivateKey,
        days: float,
        extensions: list[x509.ExtensionType],
    ) -> None:
        now = datetime.now(UTC)
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, _ISSUER)]),
            subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]),
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now + timedelta(days=min(days, 0) - 1),
            not_valid_after=now + timedelta(days=days),
        )
        for extension in (x509.SubjectKeyIdentifier.from_public_key(key.public_key()), *extensions):
            builder = builder.add_extension(extension, critical=isinstance(extension, x509.BasicConstraints))
        file.write_bytes(builder.sign(self._key, SHA256()).public_bytes(Encoding.PEM))


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
