"""Reads and writes etcd calls as JSON lines in the old history file format (format 1).

It is kept for programs that were written for Gauntlet's release 00ec67c.
`gauntlet.checkers.compat.format1.calls` describes the lines.
"""

from __future__ import annotations

import base64
from collections.abc import Hashable, Iterable
from typing import Any

from gauntlet.checkers.compat.format1.calls import OPS as OPS
from gauntlet.checkers.compat.format1.calls import decode_answer as decode_answer
from gauntlet.checkers.compat.format1.calls import decode_call as decode_call
from gauntlet.checkers.compat.format1.calls import refused as refused
from gauntlet.checkers.etcd import calls as c
from porcupine.history import Operation
from porcupine.jsonl import Record, read_operations


def decode(record: Record) -> tuple[Hashable, Hashable]:
    """Decodes a history line into (call, response). Raises ValueError, TypeError or KeyError if the line is
    malformed.
    """
    call = decode_call(record)
    response = record.get("response")
    return call, None if response is None else decode_answer(call, response)


def encode_bytes(value: bytes) -> str | dict[str, str]:
    """Returns the bytes as text if they are valid UTF-8, and otherwise as ``{"base64": text}``."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(value).decode()}


_NAMES: dict[type, str] = {
    c.Range: "range",
    c.Put: "put",
    c.Delete: "delete_range",
    c.Txn: "txn",
    c.Grant: "lease_grant",
    c.Revoke: "lease_revoke",
    c.KeepAlive: "lease_keep_alive",
    c.TimeToLive: "lease_time_to_live",
    c.Leases: "lease_leases",
    c.Compact: "compact",
    c.Expire: "lease_expire",
}


def encode_call(call: c.Call) -> dict[str, Any]:
    """Encodes a call as the JSON object ``{"op", "key", "args"}``. It is the inverse of `decode_call`."""
    if isinstance(call, c.Txn):
        args: dict[str, Any] = {
            "compare": [_plain(compare._asdict()) for compare in call.compare],
            "success": [encode_call(each) for each in call.success],
            "failure": [encode_call(each) for each in call.failure],
        }
        return {"op": "txn", "key": None, "args": args}
    defaults = getattr(call, "_field_defaults", {})
    args = _plain({name: value for name, value in call._asdict().items() if value != defaults.get(name)})
    return {"op": _NAMES[type(call)], "key": args.pop("key", None), "args": args}


def encode_answer(answer: c.Answer) -> dict[str, Any]:
    """Encodes a response as a JSON object. It is the inverse of `decode_answer`."""
    fields = answer._asdict()
    if isinstance(answer, c.TxnAnswer):
        inner = fields.pop("answers")
        fields["responses"] = None if inner is None else [encode_answer(each) for each in inner]
    plain: dict[str, Any] = _plain({name: value for name, value in fields.items() if value is not None})
    return plain


def _plain(value: Any) -> Any:
    if isinstance(value, bytes):
        return encode_bytes(value)
    if isinstance(value, c.KV):
        value = {name: field for name, field in value._asdict().items() if field is not None}
    if isinstance(value, dict):
        return {name: _plain(field) for name, field in value.items()}
    return [_plain(each) for each in value] if isinstance(value, (tuple, list)) else value


def read(lines: Iterable[str]) -> list[Operation]:
    """Parses a history file in the old format (format 1) into operations on keys and leases, sorted by call
    time. Raises HistoryError with the number of a malformed line.
    """
    operations = [refused(operation) for operation in read_operations(lines, decode)]
    return sorted(operations, key=lambda operation: operation.call_time_ns)


def thaw(value: Any) -> Any:
    """Converts a value that `porcupine.jsonl.frozen` made hashable back to JSON lists and dicts. An empty
    object comes back as an empty list.
    """
    if not isinstance(value, tuple):
        return value
    pairs = all(isinstance(each, tuple) and len(each) == 2 and isinstance(each[0], str) for each in value)
    if value and pairs:
        return {name: thaw(each) for name, each in value}
    return [thaw(each) for each in value]
