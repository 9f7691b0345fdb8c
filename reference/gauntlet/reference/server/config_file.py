"""Reads the YAML file of --config-file and converts it to flag values.

Rules (etcd's embed package): with a file, flags and environment are ignored. Keys are the flags' names; TLS
is in the maps client-transport-security and peer-transport-security, sockets in socket-options, discovery in
discovery-config, whose map `client` has the maps `secure` and `auth`. Lists stand for comma-separated text,
durations are nanoseconds (texts like `10s` are taken, too). Letter case in keys does not matter. Unknown keys
are ignored with a warning.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

import yaml
from gauntlet.reference.server.config_yaml import Value, read_document
from gauntlet.reference.server.flags import (
    CLIENT_NAMES,
    FLAGS,
    V2_GROUP,
    Flag,
    Items,
    UsageError,
    check,
    parse_int,
)

_SECURITY: Final = {
    "cert-file": "cert-file",
    "key-file": "key-file",
    "client-cert-file": "client-cert-file",
    "client-key-file": "client-key-file",
    "client-cert-auth": "client-cert-auth",
    "trusted-ca-file": "trusted-ca-file",
    "auto-tls": "auto-tls",
}
_MAPS: Final[dict[str, dict[str, str]]] = {
    "client-transport-security": {
        **_SECURITY,
        "allowed-cn": CLIENT_NAMES.name,
        "allowed-hostname": "client-cert-allowed-hostname",
    },
    "peer-transport-security": {
        **{key: f"peer-{flag}" for key, flag in _SECURITY.items()},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"},
    "clienttlsinfo": {"crlfile": "client-crl-file"},
    "peertlsinfo": {"crlfile": "peer-crl-file"},
    "discovery-config": {
        "token": "discovery-token",
        "client.endpoints": "discovery-endpoints",
        "client.request-timeout": "discovery-request-timeout",
        "client.dial-timeout": "discovery-dial-timeout",
        "client.keepalive-time": "discovery-keepalive-time",
        "client.keepalive-timeout": "discovery-keepalive-timeout",
        "client.secure.cert": "discovery-cert",
        "client.secure.key": "discovery-key",
        "client.secure.cacert": "discovery-cacert",
        "client.secure.insecure-transport": "discovery-insecure-transport",
        "client.secure.insecure-skip-tls-verify": "discovery-insecure-skip-tls-verify",
        "client.auth.username": "discovery-user",
        "client.auth.password": "discovery-password",
    },
}
_NESTED: Final = {f"{outer}.{key}": flag for outer, keys in _MAPS.items() for key, flag in keys.items()}
_PARENTS: Final = {key.rpartition(".")[0] for key in _NESTED}
# Flags that are no keys of etcd's file. The node takes them as keys too; an invalid optional one is skipped.
_OPTIONAL_KEYS: Final = {
    *(flag.name for flag in FLAGS.values() if flag.group == V2_GROUP),
    *("raft-read-timeout", "raft-write-timeout", "discovery-fallback"),
}
_OWN_KEYS: Final = {*_OPTIONAL_KEYS, *_NESTED.values()}
# The last would turn off a check that etcd keeps.
_NO_KEYS: Final = ("version", "help", "config-file", "peer-skip-client-san-verification")
# etcd also reads fields of its Go structure by name. These decide who has access, so they cannot be ignored.
_GO_FIELDS: Final = re.compile(r"(client|peer)tlsinfo\..*|hostwhitelist|(listen|advertise)[a-z]+urls")
_BOOLEANS: Final = {
    **dict.fromkeys(("y", "yes", "on", "true"), "true"),
    **dict.fromkeys(("n", "no", "off", "false"), "false"),
}
# Without quotes, YAML reads these as a number or boolean that is spelled differently.
_NEEDS_QUOTES: Final = re.compile(
    r"[-+]?(0[0-7]+|0x[0-9a-fA-F]+|0b[01]+|\d+_[\d_]*|\d+\.\d+0)|\+\d+|"
    r"[Yy]es|YES|[Nn]o|NO|[Oo]n|ON|[Oo]ff|OFF|True|TRUE|False|FALSE"
)


def read_config_file(path: str, warn: Callable[[str], None] = lambda _: None) -> dict[str, str]:
    """Returns the settings in a YAML config file as flag values by flag name.

    Raises UsageError, with a one-line message, if the file is unreadable or invalid.
    """
    try:
        settings = dict(_settings(read_document(path)))
    except OSError as error:
        raise UsageError(f"cannot read config file {path}: {error.strerror}") from None
    except yaml.reader.ReaderError as error:
        raise UsageError(
            f"config file {path} is not text in UTF-8, or in UTF-16 with a byte order mark: "
            f"{error.reason} at byte {error.position}"
        ) from None
    except yaml.YAMLError as error:
        words = " ".join(str(error).replace('in "<byte string>",', "at").split())
        raise UsageError(f"config file {path} is not YAML: {words}") from None
    except ValueError as error:
        raise UsageError(f"config file {path}: {error}") from None
    return _flags(settings, path, warn)


def _flags(settings: dict[str, Value], path: str, warn: Callable[[str], None]) -> dict[str, str]:
    # Required on a command line, but not here.
    given = {"advertise-client-urls": FLAGS["advertise-client-urls"].default}
    nested = {_NESTED[key]: key for key in settings if key in _NESTED}
    for key, value in settings.items():
        name = _NESTED.get(key, key)
        flag = CLIENT_NAMES if name == CLIENT_NAMES.name else FLAGS.get(name)
        if _GO_FIELDS.fullmatch(key) and flag is None:
            raise UsageError(f"config file {path}: {key!r} is not supported: use the name of its flag")
        if key in nested:
            warn(f"{key} in the config file is overridden by {nested[key]}")
        elif flag is None or key in _NO_KEYS:
            warn(f"{key!r} in the config file has no effect, as in etcd")
        elif key == "discovery-fallback" and "discovery" not in given:  # which sorts before it
            warn("discovery-fallback in the config file has no effect without discovery")
        else:
            try:
                text = _text(flag, value, f"{key} in config file {path}")
            except UsageError as error:
                if key not in _OPTIONAL_KEYS:
                    raise
                warn(f"{error}; ignored, as in etcd")
                continue
            if text is not None:
                given[name] = text
                if key in _OWN_KEYS and text != flag.default:
                    warn(f"{key} in the config file takes effect here, but etcd ignores it")
    if given.get("self-signed-cert-validity") == "0":
        del given["self-signed-cert-validity"]
    return given


def _settings(content: Value, parent: str = "") -> Iterator[tuple[str, Value]]:
    """Yields the non-empty settings of a YAML map as (key, value).

    Keys are lower case, nested ones dotted.
    """
    if content is None:
        return
    if not isinstance(content, dict):
        raise ValueError(f"invalid {parent or 'content'}: a map of settings is expected")
    for name, value in sorted(content.items()):  # etcd's order: `name` overrides `Name`
        key = repr(name) if "." in name else name.casefold()  # a dot in a key is no nesting
        key = f"{parent}.{key}" if parent else key
        if key in _PARENTS:
            yield from _settings(value, key)
        elif value:
            yield key, value


def _text(flag: Flag, value: Value, origin: str) -> str | None:
    """Converts a YAML value to the text that the flag takes on a command line. None means the default."""
    if isinstance(value, list):
        return check(flag, Items([_scalar(flag, item, origin) for item in value]), origin)
    text = _scalar(flag, value, origin)
    if not text and flag.name not in ("name", "initial-cluster-token", "auth-token"):
        return None
    return check(flag, text, origin)


def _scalar(flag: Flag, value: Value, origin: str) -> str:
    if value is None:
        return ""
    if not isinstance(value, yaml.ScalarEvent):
        raise UsageError(f"invalid value for {origin}: a map or list where a single value is expected")
    text: str = value.value
    if value.tag == "tag:yaml.org,2002:binary":
        try:
            text = b64decode(text).decode()
        except ValueError:
            raise UsageError(f"invalid value for {origin}: not text in base64") from None
    if flag.name == "proxy":  # tools that rewrite YAML turn on and off into booleans
        return {"true": "on", "false": "off"}.get(text, text)
    if flag.kind == "bool":
        return _BOOLEANS.get(text.lower(), text)
    if flag.kind in ("int", "signed", "duration"):
        with suppress(ValueError):
            return f"{_number(text)}{'ns' if flag.kind == 'duration' else ''}"
    elif value.implicit[0] and _NEEDS_QUOTES.fullmatch(text):
        raise UsageError(
            f"invalid value {text} for {origin}: YAML does not read it as text; put it in quotes"
        )
    return text


def _number(text: str) -> int:
    """Parses an integer, or raises ValueError. Accepts whole floats, which templates often produce."""
    text = text.replace("_", "")
    try:
        return parse_int(text)
    except ValueError:
        if not float(text).is_integer():
            raise
        return int(float(text))
