"""Reads the JSON of etcd's gateway into protobuf messages.

The gateway writes bytes in base64's standard alphabet. protobuf's parser decodes them with the function for
the URL alphabet, which warns of "+" and "/" and is going to discard them. So they are translated first.
"""

from __future__ import annotations

import json
from functools import cache
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message


def parse_json(text: str) -> Any:
    """Parses a JSON text. Raises ValueError if it is malformed, or if an object has a name twice."""
    try:
        return json.loads(text, object_pairs_hook=_without_duplicates)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None


def fill_message(value: Any, message: Message, *, ignore_unknown_fields: bool) -> None:
    """Fills `message` from parsed JSON. Raises ValueError if the value is no such message."""
    if not isinstance(value, dict):
        raise ValueError("a message has to be a JSON object")
    try:
        json_format.ParseDict(_in_url_alphabet(value, message.DESCRIPTOR), message, ignore_unknown_fields)
    except (json_format.ParseError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError(str(error)) from error


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError("a JSON object has a name twice")
    return fields


def _in_url_alphabet(fields: dict[str, Any], descriptor: Any) -> dict[str, Any]:
    """Returns a copy of a message's JSON object in which all bytes are in base64's URL alphabet."""
    known = _fields_by_name(descriptor)
    return {
        name: _translated(value, known[name]) if name in known else value for name, value in fields.items()
    }


@cache
def _fields_by_name(descriptor: Any) -> dict[str, FieldDescriptor]:
    return {name: field for field in descriptor.fields for name in (field.name, field.json_name)}


def _translated(value: Any, field: FieldDescriptor) -> Any:
    if isinstance(value, list):
        return [_translated(item, field) for item in value]
    if isinstance(value, dict) and field.message_type is not None:
        return _in_url_alphabet(value, field.message_type)
    if isinstance(value, str) and field.type == FieldDescriptor.TYPE_BYTES:
        return value.replace("+", "-").replace("/", "_")
    return value
