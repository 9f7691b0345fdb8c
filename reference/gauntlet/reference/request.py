"""Encodes and decodes etcd's InternalRaftRequest, the payload of a raft log entry.

One of its fields holds the client's request; `header` names the user who proposed it and gives it an id. So a
request is identified by the name of its field and its body, and an entry is the body with a few bytes around
it.

Unknown protobuf fields are kept out of the log. They may be nested to the limit that can be parsed, and
inside the entry they are one level deeper, so no member could read the entry.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.formats import varint
from gauntlet.reference.formats.varint import decode as read_varint
from gauntlet.reference.formats.varint import encode, field_bytes, field_uint, skip, take
from gauntlet.reference.mvcc.decoded import Txn, decode
from google.protobuf.message import DecodeError, Message

_FIELDS = {
    field.number << 3 | 2: field.name
    for field in pb.InternalRaftRequest.DESCRIPTOR.fields
    if field.message_type is not None and field.name != "header"
}
_TAGS = {name: encode(tag) for tag, name in _FIELDS.items()}
_HEADER = encode(pb.InternalRaftRequest.DESCRIPTOR.fields_by_name["header"].number << 3 | 2)


@dataclass(slots=True)
class Request:
    """A client's request as it is stored in a raft log entry, with the user who made it.

    `name` is the field of InternalRaftRequest that holds `body`. The body of a txn is a decoded `Txn`.
    """

    name: str
    body: Any
    caller: AuthInfo = NOBODY
    short: bool = False  # known not to take steps


def encode_request(name: str, body: Message | Txn, request_id: int, caller: AuthInfo = NOBODY) -> bytes:
    if isinstance(body, Txn):
        body = body.message
    body.DiscardUnknownFields()
    data = body.SerializeToString()
    header = b"\x08" + encode(request_id)
    if caller is not NOBODY:
        header += field_bytes(b"\x12", caller.username.encode()) + field_uint(b"\x18", caller.revision)
    return b"".join((_TAGS[name], encode(len(data)), data, _HEADER, encode(len(header)), header))


def decode_if(name: str, data: bytes) -> Request | None:
    """Decodes a log entry's data if it holds a request of the kind `name`; otherwise returns None.

    The first bytes usually show the kind, so most other entries are not parsed.
    """
    if not data or _FIELDS.get(read_varint(data, 0)[0], name) != name:
        return None
    request = decode_request(data)
    return request if request.name == name else None


def decode_request(data: bytes) -> Request:
    """Decodes a log entry's data. The name is empty for a request that only a later etcd could propose."""
    try:
        parsed = pb.InternalRaftRequest.FromString(data)
    except DecodeError:  # etcd proposes txns that are nested deeper than Python's protobuf reads at once
        parsed = _read_by_levels(data)
    name = _FIELDS.get(read_varint(data, 0)[0]) or next(
        (field.name for field, _ in parsed.ListFields() if field.name in _TAGS), ""
    )
    header = parsed.header
    user, revision = header.username, header.auth_revision
    body = decode(parsed.txn) if name == "txn" else getattr(parsed, name, None)
    caller = AuthInfo(user, revision) if user or revision else NOBODY
    return Request(name, body, caller, name == "put" or (isinstance(body, Txn) and body.short))


def _read_by_levels(data: bytes) -> pb.InternalRaftRequest:
    """Parses a deeply nested InternalRaftRequest one level at a time. Raises DecodeError if it is invalid."""
    parsed = pb.InternalRaftRequest()
    try:
        _merge_by_levels(parsed, data)
    except (IndexError, RecursionError, varint.DecodeError) as error:
        raise DecodeError(f"no request: {error}") from error
    return parsed


def _merge_by_levels(message: Any, data: bytes) -> None:
    message.SetInParent()
    end = 0
    while (begin := end) < len(data):
        tag, value = read_varint(data, begin)
        field = message.DESCRIPTOR.fields_by_number.get(tag >> 3)
        if field is not None and field.message_type is not None and tag & 7 == 2:
            inner, end = take(data, value)
            there = getattr(message, field.name)
            _merge_by_levels(there.add() if field.is_repeated else there, inner)
        else:
            end = skip(data, value, tag)
            message.MergeFromString(data[begin:end])
