"""Reads the credentials for an external cluster: certificates, user and password. They are never recorded.

They come from etcdctl's environment variables, or from a TOML file with the names in brackets. The file takes
precedence, and its paths are relative to it:

    ETCDCTL_CACERT (cacert)      PEM file of the trusted CAs; else the system's
    ETCDCTL_CERT (cert), ETCDCTL_KEY (key)      PEM files of our own certificate
    ETCDCTL_USER (user)          NAME, or NAME:PASSWORD
    ETCDCTL_PASSWORD (password)

With ETCDCTL_INSECURE_SKIP_TLS_VERIFY, any certificate of a member is accepted, as by etcdctl.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Self

from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.settings.pyproject_table import path_from, read_toml
from gauntlet.harness.text.redaction import remember
from gauntlet.harness.transport.tls import Tls

NAMES: Final = ("cacert", "cert", "key", "user", "password")
SKIP_VERIFY: Final = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY"
NOT_VERIFIED: Final = f"warning: the members' certificates are not verified, because {SKIP_VERIFY} is set"
_TRUE: Final = ("1", "t", "T", "true", "True", "TRUE")  # for Go's strconv.ParseBool


class CredentialsError(HarnessError):
    """The credentials cannot be read, or are inconsistent. The message never contains them."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """The TLS settings, user and password for a cluster. `tls` is None if no CA or certificate is given."""

    tls: Tls | None = None
    user: str = ""
    password: str = field(default="", repr=False)

    @classmethod
    def read(cls, file: str = "", environment: Mapping[str, str] = os.environ) -> Self:
        """Reads the credentials from etcdctl's variables and, with precedence, from the TOML `file` if
        given.
        """
        given = {name: environment.get(f"ETCDCTL_{name.upper()}", "") for name in NAMES}
        if file:
            given |= _read_file(Path(os.path.expanduser(file)))
        if bool(given["cert"]) != bool(given["key"]):
            raise CredentialsError("a certificate goes with its key: one of the two is missing")
        user, colon, password = given["user"].partition(":")
        ca, certificate, key = (_read_pem(name, given[name]) for name in ("cacert", "cert", "key"))
        tls = Tls(ca, certificate, key, verify=verifies_members(environment)) if ca or certificate else None
        remember(password, given["password"], *re.findall(r"[\w+/]{40,}", (key or b"").decode("latin-1")))
        return cls(tls, user, password if colon else given["password"])


def verifies_members(environment: Mapping[str, str] = os.environ) -> bool:
    """Returns whether the members' certificates have to be checked."""
    return environment.get(SKIP_VERIFY) not in _TRUE


def _read_file(path: Path) -> dict[str, str]:
    try:
        found = read_toml(path, secret=True)
    except OSError as error:
        raise CredentialsError(f"{path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise CredentialsError(f"{path}: {error}") from None
    for name, value in found.items():
        if name not in NAMES:
            raise CredentialsError(f"{path}: {unknown('name', name, NAMES)}")
        if not isinstance(value, str):
            raise CredentialsError(f"{path}: {name} takes text in quotes")
    return found | {name: path_from(path.parent, found[name]) for name in found.keys() & NAMES[:3]}


def _read_pem(name: str, path: str) -> bytes | None:
    if not path:
        return None
    try:
        return Path(os.path.expanduser(path)).read_bytes()
    except OSError as error:
        what = "it takes the name of a file, not PEM" if "-----" in path else f"{path} cannot be read"
        raise CredentialsError(f"{name}: {what}: {error.strerror}") from None
