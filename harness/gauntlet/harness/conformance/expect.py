"""Assertions for conformance cases. Each raises Mismatch with the expected and the actual value."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from gauntlet.api.errors import RpcError
from google.protobuf import text_format
from google.protobuf.message import Message

_LONGEST = 600


class Mismatch(Exception):
    """Raised when the target's response differs from what a conformance case expects."""

    def __init__(self, what: str, expected: str, got: str) -> None:
        super().__init__(f"{what}: expected {expected}, got {got}")
        self.what = what
        self.expected = expected
        self.got = got


class NotPossible(Exception):
    """Raised to skip a case or a sequence because the target cannot be set up as it needs."""


def words(value: object) -> str:
    """Formats any value for a message, truncated to a few hundred characters."""
    if isinstance(value, RpcError):
        text = f"the error {value.code.name} {value.message!r}"
    elif isinstance(value, Message):
        inner = text_format.MessageToString(value, as_one_line=True)
        text = f"{type(value).__name__}{{{inner}}}"
    else:
        text = repr(value)
    return text if len(text) <= _LONGEST else f"{text[:_LONGEST]}... ({len(text)} characters)"


def expect(what: str, got: object, expected: object) -> None:
    """Raises Mismatch unless `got` equals `expected`. `what` names the value in the message."""
    if got != expected:
        raise Mismatch(what, words(expected), words(got))


def expect_that(what: str, holds: bool, expected: str, got: object) -> None:
    """Raises Mismatch unless `holds` is true. `expected` describes the condition for the message."""
    if not holds:
        raise Mismatch(what, expected, words(got))


def expect_error(what: str, got: object, expected: RpcError) -> None:
    """Raises Mismatch unless `got` is an RpcError with the code and message of `expected`."""
    if not isinstance(got, RpcError) or got != expected:
        raise Mismatch(what, words(expected), words(got))


def expect_unset(message: Message, *fields: str) -> None:
    """Raises Mismatch if any of the named sub-messages is set in `message`."""
    for field in fields:
        if message.HasField(field):
            raise Mismatch(field, "none", words(getattr(message, field)))


def expect_keys(answer: Any, *keys: bytes) -> None:
    """Raises Mismatch unless the range response has exactly these keys, in this order."""
    expect("keys in the response", [kv.key for kv in answer.kvs], list(keys))


def expect_values(answer: Any, *values: bytes) -> None:
    expect("values in the response", [kv.value for kv in answer.kvs], list(values))


def expect_in(what: str, got: object, choices: Iterable[object]) -> None:
    choices = list(choices)
    if got not in choices:
        raise Mismatch(what, f"one of {', '.join(words(choice) for choice in choices)}", words(got))
