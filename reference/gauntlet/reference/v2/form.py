"""Parses and validates the form fields of a /v2/keys request as etcd 3.4 does. Bad input raises KeysError."""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import unquote_to_bytes

from gauntlet.api.go_text import parse_bool
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.errors import Code, KeysError
from gauntlet.reference.v2.tree import SECOND, Change

# A key is stored with all directories above it, so its cost grows with the product of these two.
MAX_KEY_BYTES, MAX_DEPTH = 4096, 128
_SWITCHES = ("recursive", "sorted", "wait", "dir", "quorum", "stream", "noValueOnSuccess")
_NAMES = {*_SWITCHES, "value", "ttl", "refresh", "prevValue", "prevIndex", "prevExist", "waitIndex"}
_BAD_ESCAPE = re.compile(rb"%(?![0-9a-fA-F]{2}).{0,2}", re.DOTALL)
_PIECE = re.compile(rb"(?:[^%]{1,64}|%.{0,2}){1,1000}", re.DOTALL)  # never ends inside an escape


@dataclass(frozen=True, slots=True)
class Form:
    """The parsed parameters of a /v2/keys request.

    `switches` has the names of the boolean parameters that are true. A read uses only the path and
    `recursive` of `change`.
    """

    change: Change
    switches: frozenset[str]
    wait_index: int


def decode(text: bytes) -> Steps[dict[str, str]]:
    """Decodes a URL-encoded form in steps, and returns the first value of each known field.

    Bytes that are not UTF-8 become U+FFFD.
    """
    fields: dict[str, str] = {}
    for field in re.finditer(rb"[^&]+", text):
        if b";" in field[0]:
            raise KeysError(Code.BAD_FORM, "invalid semicolon separator in query")
        left, _, right = field[0].partition(b"=")
        name = yield from _unescape(left)
        value = yield from _unescape(right)
        if name in _NAMES:
            fields.setdefault(name, value)
        yield
    return fields


def _unescape(text: bytes) -> Steps[str]:
    pieces = []
    for piece in _PIECE.finditer(text):
        if bad := _BAD_ESCAPE.search(piece[0]):
            raise KeysError(Code.BAD_FORM, f'invalid URL escape "{bad[0].decode(errors="replace")}"')
        pieces.append(unquote_to_bytes(piece[0].replace(b"+", b" ")))
        yield
    return b"".join(pieces).decode(errors="replace")


def read_form(method: str, path: str, fields: dict[str, str], now: int) -> Form:
    """Validates the fields of a /v2/keys request and returns them as a Form. `now` is in nanoseconds since
    1970.
    """
    if len(path.encode()) > MAX_KEY_BYTES or path.count("/") > MAX_DEPTH:
        raise KeysError(Code.BAD_FIELD, f"a key has at most {MAX_KEY_BYTES} bytes and {MAX_DEPTH} levels")
    prev_index, wait_index = (_number(fields, name, Code.BAD_INDEX) for name in ("prevIndex", "waitIndex"))
    switches = frozenset(name for name in _SWITCHES[:-1] if _switch(fields, name))
    if "wait" in switches and method != "GET":
        raise KeysError(Code.BAD_FIELD, '"wait" can only be used with GET requests')
    if fields.get("prevValue") == "":
        raise KeysError(Code.PREV_VALUE_REQUIRED, '"prevValue" cannot be empty')
    if _switch(fields, "noValueOnSuccess"):  # of several mistakes, etcd tells the first in this order
        switches |= {"noValueOnSuccess"}
    expires = now + _number(fields, "ttl", Code.BAD_TTL) * SECOND if fields.get("ttl") else 0
    change = Change(
        method,
        path,
        value=fields.get("value", ""),
        directory="dir" in switches,
        recursive="recursive" in switches,
        prev_value=fields.get("prevValue", ""),
        prev_index=prev_index,
        prev_exist=_switch(fields, "prevExist"),
        expires=expires if expires < 2**63 else 0,  # after the year 2262: never
        refresh=bool(_switch(fields, "refresh")),
    )
    if change.refresh and change.value:
        raise KeysError(Code.REFRESH_WITH_VALUE, "A value was provided on a refresh")
    if change.refresh and not expires:
        raise KeysError(Code.REFRESH_WITHOUT_TTL, "No TTL value set")
    return Form(change, switches, wait_index)


def _number(fields: dict[str, str], name: str, code: Code) -> int:
    text = fields.get(name, "0")
    if not re.fullmatch(r"[0-9]{1,100}", text) or int(text) >= 2**64:
        raise KeysError(code, f'invalid value for "{name}"')
    return int(text)


def _switch(fields: dict[str, str], name: str) -> bool | None:
    try:
        return parse_bool(fields[name]) if name in fields else None
    except ValueError:
        named = f'"{name}"' if name in _SWITCHES else name
        raise KeysError(Code.BAD_FIELD, f"invalid value for {named}") from None
