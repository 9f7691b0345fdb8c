"""Encodes protobuf messages as the gateway's JSON.

It uses proto field names, 64-bit integers as strings, bytes as base64 and enums by name. Fields with their
default value are left out, and there is no white space.
"""

from __future__ import annotations

import json
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.reference.steps import Steps
from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

ITEMS_A_STEP = 32


def to_json(message: Message) -> Steps[bytes]:
    """Encodes a message as JSON, with the fields in order. Yields between chunks of a long repeated field."""
    fields = message.ListFields()
    lists = {field.name for field, value in fields if _is_long(field, value)}
    if not lists:
        return _text(_fields(message))
    others = type(message)()
    for field, value in fields:
        if field.name in lists:
            continue
        if field.is_repeated or field.message_type is not None:
            getattr(others, field.name).MergeFrom(value)
        else:
            setattr(others, field.name, value)
    short = _fields(others)
    parts = [b"{"]
    for field, value in fields:
        parts.append(b'"%b":' % field.name.encode())
        if field.name not in lists:
            parts += (_text(short[field.name]), b",")
            continue
        parts.append(b"[")
        for start in range(0, len(value), ITEMS_A_STEP):
            for item in value[start : start + ITEMS_A_STEP]:
                parts += (_text(_fields(item)), b",")
            yield
        parts[-1] = b"],"
    parts[-1] = parts[-1].removesuffix(b",") + b"}"
    return b"".join(parts)


def _is_long(field: FieldDescriptor, value: Any) -> bool:
    return field.is_repeated and field.message_type is not None and len(value) > ITEMS_A_STEP


def message_text(message: Message) -> bytes:
    return _text(_fields(message))


def result_line(message: Message, rest: bytes = b"{}") -> bytes:
    """Encodes one response of a stream as the JSON line `{"result": ...}`.

    `rest` is a JSON object, already encoded, whose fields are appended to the message's.
    """
    own = message_text(message)
    comma = b"," if len(own) > 2 and len(rest) > 2 else b""
    return b"".join((b'{"result":', own[:-1], comma, rest[1:], b"}\n"))


def error_body(error: RpcError) -> bytes:
    return _text(_status(error))


def error_line(error: RpcError) -> bytes:
    """Encodes the error that ends a stream as the JSON line `{"error": ...}`."""
    return _text({"error": _status(error)}) + b"\n"


def _fields(message: Message) -> dict[str, Any]:
    return json_format.MessageToDict(message, preserving_proto_field_name=True)


def _status(error: RpcError) -> dict[str, object]:
    body: dict[str, object] = {}
    if error.code:
        body["code"] = int(error.code)
    if error.message:
        body["message"] = error.message
    return body


def _text(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()
