"""Credentials from a file and from the environment."""

from pathlib import Path

import pytest
from gauntlet.harness.transport.load_credentials import Credentials, CredentialsError


def test_credentials(tmp_path: Path) -> None:
    """A file comes before the environment; nothing shows the password."""
    (tmp_path / "ca").write_text("PEM")
    environment = {"ETCDCTL_USER": "alice:secret", "ETCDCTL_CACERT": str(tmp_path / "ca")}
    found = Credentials.read("", environment)
    assert (found.user, found.password) == ("alice", "secret")
    assert found.tls is not None
    assert found.tls.ca == b"PEM"
    file = tmp_path / "credentials.toml"
    file.write_text('user = "bob"\npassword = "hidden"\n')
    found = Credentials.read(str(file), environment)
    assert (found.user, found.password) == ("bob", "hidden")
    assert "hidden" not in repr(found)


@pytest.mark.parametrize("text", ["password: hidden", 'pasword = "hidden"', "password = 7", 'cert = "x"'])
def test_bad_credentials_are_not_repeated(tmp_path: Path, text: str) -> None:
    file = tmp_path / "credentials.toml"
    file.write_text(text)
    with pytest.raises(CredentialsError) as caught:
        Credentials.read(str(file), {})
    assert "hidden" not in str(caught.value)


@pytest.mark.parametrize(
    "line",
    [b"password: hidden\n", b'password = "hidden', b"password = 'hidden\n", b'password = "hidden\xe9"'],
)
def test_a_syntax_error_has_its_line_and_not_its_text(tmp_path: Path, line: bytes) -> None:
    file = tmp_path / "credentials.toml"
    file.write_bytes(b'user = "bob"\r\n' + line)
    with pytest.raises(CredentialsError, match="line 2: ") as caught:
        Credentials.read(str(file), {})
    assert "hidden" not in str(caught.value)


def test_no_credentials() -> None:
    assert Credentials.read("", {}) == Credentials()
