"""Objects as Kubernetes stores them, decoded to what `kubectl get -o yaml` shows.

Custom resources are JSON. Built-in kinds are MAGIC and a protobuf envelope, with the API version and kind in
field 1 and the object in field 2. kubernetes.json names the fields; scripts/generate_kubernetes.py writes and
describes it. A field that it does not know is shown by its number.
"""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from datetime import datetime, timedelta
from functools import cache
from importlib.resources import files
from typing import Any

import yaml
from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

MAGIC = b"k8s\0"
_ANY_KIND = {"1": "metadata meta/v1.ObjectMeta"}
_DEEPEST = 100  # levels of nesting
_MOST_INDENTS = 2_000_000  # in all lines of the YAML together
# What a value raises that only looks like an object.
_MALFORMED = (DecodeError, ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError)


def as_yaml(value: bytes) -> str | None:
    """Decodes a stored Kubernetes object to YAML.

    Returns None for other values, or if the YAML would be huge.
    """
    with suppress(*_MALFORMED):
        if (found := decode(value)) and _indents(found) <= _MOST_INDENTS:
            dumper = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
            return yaml.dump(found, Dumper=dumper, sort_keys=False, allow_unicode=True, width=1 << 30)
    return None


def _indents(item: object, depth: int = 0) -> int:
    """Estimates the total indentation of `item` as YAML, in levels summed over all lines.

    A string is assumed to break at every line separator.
    """
    if isinstance(item, dict):
        return depth + sum(_indents(key, depth) + _indents(each, depth + 1) for key, each in item.items())
    if isinstance(item, list):
        return depth + sum(_indents(each, depth + 1) for each in item)
    return depth * (max(len(item.splitlines()), 1) if isinstance(item, str) else 1)


def decode(value: bytes) -> dict[str, Any] | None:
    """Decodes a stored Kubernetes object, protobuf or JSON, to a dict with the structure of its JSON form.

    Returns None if the value is not a Kubernetes object.
    """
    if not value.startswith(MAGIC):
        found = json.loads(value) if value.startswith(b"{") else {}
        return found if {"apiVersion", "kind", "metadata"} <= found.keys() else None
    envelope = dict(_fields(value[len(MAGIC) :]))
    head = _message(envelope[1], {"1": "apiVersion string", "2": "kind string"})
    return head | _message(envelope[2], _schema().get(f"{head['apiVersion']}.{head['kind']}", _ANY_KIND))


@cache
def _schema() -> dict[str, dict[str, str]]:
    return dict(json.loads((files(__package__) / "kubernetes.json").read_bytes())["messages"])


def _fields(data: bytes) -> list[tuple[int, Any]]:
    """Parses a protobuf message without a schema into (field number, value) pairs.

    Values are integers or bytes.
    """
    unknown: Any = UnknownFieldSet(Empty.FromString(data))
    fields = [(each.field_number, each.data) for each in unknown]
    if not all(isinstance(raw, int | bytes) for _, raw in fields):
        raise DecodeError("Kubernetes uses no groups")
    return fields


def _message(data: bytes, schema: dict[str, str], depth: int = 0) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for number, raw in _fields(data):
        if str(number) not in schema:
            found.setdefault(f"field {number}", []).append(_guess(raw, depth + 1))
            continue
        name, kind, *form = schema[str(number)].split()
        if form == ["map"]:
            entry = dict(_fields(raw))
            found.setdefault(name, {})[entry[1].decode()] = _value(entry.get(2, b""), kind)
            continue
        value = _value(raw, kind)
        if form == ["list"]:
            found.setdefault(name, []).append(value)
        elif form == ["inline"]:
            found |= value
        elif value or form != ["omitempty"]:
            found[name] = value
    return found


def _value(raw: Any, kind: str) -> Any:
    match kind.rpartition(".")[2]:
        case "string":
            return raw.decode(errors="replace")
        case "bytes":
            return base64.b64encode(raw).decode()
        case "bool":
            return bool(raw)
        case "int32" | "int64":
            return raw - (1 << 64) if raw >> 63 else raw
        # The messages that have a form of their own in JSON.
        case "Time" | "MicroTime" as name:
            parts = _message(raw, {"1": "seconds int64", "2": "nanos int32"})
            since = timedelta(seconds=parts.get("seconds", 0), microseconds=parts.get("nanos", 0) // 1000)
            precision = "seconds" if name == "Time" else "microseconds"
            return (datetime(1970, 1, 1) + since).isoformat(timespec=precision) + "Z" if parts else None
        case "Quantity":
            return dict(_fields(raw))[1].decode()
        case "IntOrString":
            parts = _message(raw, {"1": "is_text bool", "2": "number int32", "3": "text string"})
            return parts.get("text", "") if parts.get("is_text") else parts.get("number", 0)
        case "FieldsV1" | "RawExtension":
            return json.loads(dict(_fields(raw)).get(1) or b"null")
        case "ExtraValue":
            return [item.decode() for _, item in _fields(raw)]
    return _message(raw, _schema()[kind])


def _guess(raw: int | bytes, depth: int) -> Any:
    """Decodes a protobuf field of unknown type as an integer, printable text, a nested message or else
    base64.

    This is a guess, because text and messages look alike on the wire.
    """
    if isinstance(raw, int):
        return raw
    text = raw.decode(errors="surrogateescape")
    if text.isprintable():
        return text
    if depth < _DEEPEST:
        with suppress(DecodeError):
            return _message(raw, {}, depth)
    return base64.b64encode(raw).decode()
