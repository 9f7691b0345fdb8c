"""Messages as plain values, for JSON: every field that is set, by its name in the protocol.

    plain(pb.PutRequest(key=b"a", lease=7))             {"key": "a", "lease": 7}
    filled(pb.PutRequest, {"key": "a", "lease": 7})     the message again

A field that has its zero value is left out, as on the wire. Bytes are text where they are UTF-8, and
otherwise ``{"base64": text}``. An enum is its name, or a number that this version does not know.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

Form = Callable[[Any], Any]

_FORMS: dict[type[Message], Callable[[Message], dict[str, Any]]] = {}


def plain(message: Message) -> dict[str, Any]:
    """Converts a protobuf message, with all nested messages, to a JSON-ready dict of its set fields."""
    form = _FORMS.get(type(message))
    if form is None:
        form = _FORMS[type(message)] = _form(message)
    return form(message)


def plain_bytes(value: bytes) -> str | dict[str, str]:
    """Returns the bytes as text if they are valid UTF-8, and otherwise as ``{"base64": text}``."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


def filled[M: Message](kind: type[M], value: Mapping[str, Any]) -> M:
    """Builds a protobuf message of type `kind` from the dict `value`. It is the inverse of `plain`.

    Raises KeyError for a field that the message does not have.
    """
    message = kind()
    _fill(message, value)
    return message


def _fill(message: Message, value: Mapping[str, Any]) -> None:
    message.SetInParent()
    for name, held in value.items():
        field = message.DESCRIPTOR.fields_by_name[name]
        there = getattr(message, name)
        if field.message_type is None:
            if field.is_repeated:
                there.extend(_value(field, each) for each in held)
            else:
                setattr(message, name, _value(field, held))
        elif field.is_repeated:
            for each in held:
                _fill(there.add(), each)
        else:
            _fill(there, held)


def _value(field: Any, held: Any) -> Any:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return held.encode() if isinstance(held, str) else base64.b64decode(held["base64"])
    if field.enum_type is not None and isinstance(held, str):
        return field.enum_type.values_by_name[held].number
    return held


def _form(message: Message) -> Callable[[Message], dict[str, Any]]:
    """Returns a function that converts protobuf messages of this type to dicts. It is built once per type."""
    singles: list[tuple[str, Form | None]] = []
    messages: list[str] = []
    lists: list[tuple[str, Form | None]] = []
    for field in message.DESCRIPTOR.fields:
        if field.is_repeated:
            lists.append((field.name, _single(field)))
        elif field.message_type is not None:
            messages.append(field.name)
        else:
            singles.append((field.name, _single(field)))

    def read(value: Message) -> dict[str, Any]:
        found: dict[str, Any] = {}
        for name in messages:
            if value.HasField(name):
                found[name] = plain(getattr(value, name))
        for name, form in singles:
            held = getattr(value, name)
            if held:
                found[name] = held if form is None else form(held)
        for name, form in lists:
            held = getattr(value, name)
            if held:
                found[name] = list(held) if form is None else [form(each) for each in held]
        return found

    return read


def _single(field: Any) -> Form | None:
    """Returns the function that converts one value of a protobuf field for JSON, or None if none is
    needed.
    """
    if field.message_type is not None:
        return plain
    if field.type == FieldDescriptor.TYPE_BYTES:
        return plain_bytes
    if field.enum_type is not None:
        names = {value.number: value.name for value in field.enum_type.values}
        return lambda number: names.get(number, number)
    return None
