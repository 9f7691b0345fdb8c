"""Messages as the gateway writes them: proto field names, 64-bit integers as strings, bytes as base64, enums
by name, fields with their default left out, no white space."""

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
    """The fields in their order; a long list of messages in steps."""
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
    """A message of a stream; `rest` is the text of its last fields."""
    own = message_text(message)
    comma = b"," if len(own) > 2 and len(rest) > 2 else b""
    return b"".join((b'{"result":', own[:-1], comma, rest[1:], b"}\n"))


def error_body(error: RpcError) -> bytes:
    return _text(_status(error))


def error_line(error: RpcError) -> bytes:
    """The error that ends a stream."""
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
