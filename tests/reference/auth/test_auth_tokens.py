from __future__ import annotations

from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from gauntlet.api.errors import RpcError
from gauntlet.reference.auth.signed import INVALID_KEY, VERIFY_ONLY, SignedTokens
from gauntlet.reference.auth.tokens import AuthInfo, SimpleTokens
from gauntlet.reference.server.signed_tokens import signed_tokens

HAS_KEY_CLASS = hasattr(jwt, "Key")
needs_key_class = pytest.mark.skipif(
    not HAS_KEY_CLASS, reason="earlier releases of PyJWT judge keys otherwise"
)


def made(ttl: float = 300.0) -> SimpleTokens:
    tokens = SimpleTokens(ttl)
    tokens.enable()
    return tokens


def test_a_token_names_its_user_until_it_has_not_been_used_for_its_time() -> None:
    tokens = made(10)
    token = tokens.assign("alice", 3, "abc", 17, 0.0)
    assert token == "abc.17"
    assert tokens.info(token, 3, 9.0) == AuthInfo("alice", 3)
    # The revision is the present one, whatever it was when the token was made.
    assert tokens.info(token, 5, 18.0) == AuthInfo("alice", 5)
    assert tokens.info(token, 5, 28.5) is None
    assert len(tokens) == 0


def test_using_one_token_keeps_no_other_alive() -> None:
    tokens = made(10)
    first, second = tokens.assign("a", 1, "p", 1, 0.0), tokens.assign("b", 1, "q", 2, 1.0)
    assert tokens.info(first, 1, 9.0) is not None
    assert tokens.info(second, 1, 12.0) is None
    assert tokens.info(first, 1, 12.0) is not None


def test_what_ends_tokens_early() -> None:
    tokens = made()
    alice, bob = tokens.assign("alice", 1, "p", 1, 0.0), tokens.assign("bob", 1, "p", 2, 0.0)
    tokens.invalidate_user("alice")
    assert tokens.info(alice, 1, 0.0) is None
    assert tokens.info(bob, 1, 0.0) is not None
    tokens.disable()
    assert tokens.info(bob, 1, 0.0) is None
    tokens.enable()
    assert tokens.info(bob, 1, 0.0) is None


def test_tokens_made_while_switched_off_are_not_kept() -> None:
    tokens = SimpleTokens()
    assert tokens.assign("root", 1, "p", 4, 0.0) == "p.4"
    assert len(tokens) == 0


@pytest.mark.parametrize(
    ("token", "index"),
    [
        ("abc.12", 13),
        (".0", 1),
        ("abc", None),
        ("a.b", None),
        ("a.1.2", None),
        ("a.-1", None),
        ("a.+1", None),
        ("", None),
        ("a.18446744073709551615", 18446744073709551616),
        ("a.18446744073709551616", None),
        ("a." + "9" * 5000, None),
    ],
)
def test_what_looks_like_a_token(token: str, index: int | None) -> None:
    assert SimpleTokens().needs_index(token) == index


class Wall:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


def signed(revision, key, method):
    prepared = jwt.Key.load(key, method) if HAS_KEY_CLASS else key
    return jwt.encode({"username": "a", "revision": revision}, prepared, method)


def key_file(folder, curve):
    path = folder / "key.pem"
    key = ec.generate_private_key(curve)
    path.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    return str(path)


@needs_key_class
def test_a_pem_file_serves_as_an_hmac_secret(tmp_path):
    tokens = signed_tokens({"sign-method": "HS256", "priv-key": key_file(tmp_path, ec.SECP256R1())}, Wall())
    assert tokens.info(tokens.assign("alice", 7, "", 0, 0.0), 7, 0.0) == AuthInfo("alice", 7)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("method", ["HS256", "ES256"])
def test_tokens_work_with_a_pyjwt_that_takes_only_raw_keys(method, tmp_path, monkeypatch):
    monkeypatch.delattr(jwt, "Key", raising=False)
    path = key_file(tmp_path, ec.SECP256R1())
    if method == "HS256":
        Path(path).write_text("k" * 64)
    tokens = signed_tokens({"sign-method": method, "priv-key": path}, Wall())
    assert tokens.info(tokens.assign("alice", 7, "", 0, 0.0), 7, 0.0) == AuthInfo("alice", 7)


@needs_key_class
def test_a_key_on_another_curve_fails_only_when_it_is_used(tmp_path):
    tokens = signed_tokens({"sign-method": "ES256", "priv-key": key_file(tmp_path, ec.SECP384R1())}, Wall())
    with pytest.raises(RpcError) as failure:
        tokens.assign("alice", 7, "", 0, 0.0)
    assert failure.value == INVALID_KEY
    assert tokens.info(signed(1, ec.generate_private_key(ec.SECP256R1()), "ES256"), 1, 0.0) is None


def test_signed_tokens_end_by_the_clock() -> None:
    wall = Wall()
    key = ec.generate_private_key(ec.SECP256R1())
    tokens = SignedTokens("ES256", key.public_key(), key, 60, wall)
    token = tokens.assign("alice", 7, "", 0, 0.0)
    assert tokens.info(token, 99, 0.0) == AuthInfo("alice", 7)
    wall.now = 1060.0
    assert tokens.info(token, 99, 0.0) is None


def test_without_a_signing_key_none_are_made() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    tokens = SignedTokens("ES256", key.public_key(), None, 60, Wall())
    with pytest.raises(RpcError) as failure:
        tokens.assign("alice", 7, "", 0, 0.0)
    assert failure.value == VERIFY_ONLY
    assert tokens.info(signed(1, key, "ES256"), 1, 0.0) == AuthInfo("a", 1)


def test_a_token_signed_in_another_way_is_refused() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    tokens = SignedTokens("ES256", key.public_key(), key, 60, Wall())
    other = signed(1, "k" * 64, "HS256")
    unsigned = jwt.encode({"username": "a", "revision": 1}, "", "none")
    assert tokens.info(other, 1, 0.0) is None
    assert tokens.info(unsigned, 1, 0.0) is None


@pytest.mark.parametrize("revision", [float("inf"), float("nan"), 1e300, -1, True, "1"])
def test_a_signed_token_without_a_revision_that_can_be_is_refused(revision: object) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    tokens = SignedTokens("ES256", key.public_key(), key, 60, Wall())
    assert tokens.info(signed(revision, key, "ES256"), 1, 0.0) is None
