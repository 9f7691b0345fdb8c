"""--write-out=json: the structs of etcd's Go client as Go marshals them, which is not protobuf's JSON.

Fields keep their declared names and order, and are left out when empty. Numbers and enums are numbers. For
leases and watches the client has structs of its own, with other names and with all their fields.
"""

from __future__ import annotations

from base64 import b64encode
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from google.protobuf.message import Message

HEADER_INLINE = (
    pb.LeaseGrantResponse,
    pb.LeaseKeepAliveResponse,
    pb.LeaseTimeToLiveResponse,
    pb.LeaseLeasesResponse,
)
"""The response types whose struct in etcd's Go client embeds the response header.

Their JSON output begins with the header's fields, and their protobuf output has only the header.
"""


def as_json(result: Any, in_hex: bool) -> Any:
    """Converts a response to plain lists, dicts and values, in the form of etcdctl's JSON output.

    `in_hex` writes IDs in hexadecimal, but only in responses about members.
    """
    plain = _plain(result)
    if isinstance(result, HEADER_INLINE):
        return _plain(result.header) | plain
    if in_hex and hasattr(result, "members"):
        for owner in (plain["header"], plain.get("member", {}), *plain.setdefault("members", [])):
            owner.update(
                {name: f"{owner[name]:x}" for name in owner.keys() & {"cluster_id", "member_id", "ID"}}
            )
    return plain


def _plain(value: Any) -> Any:
    match value:
        case int() | str():
            return value
        case bytes():
            return b64encode(value).decode()
        case dict():
            return {name: _plain(each) for name, each in value.items()}
        case pb.LeaseGrantResponse():
            return {"ID": value.ID, "TTL": value.TTL, "Error": value.error}
        case pb.LeaseKeepAliveResponse():
            return {"ID": value.ID, "TTL": value.TTL}
        case pb.LeaseTimeToLiveResponse():
            return {
                "id": value.ID,
                "ttl": value.TTL,
                "granted-ttl": value.grantedTTL,
                "keys": _plain(value.keys),
            }
        case pb.LeaseLeasesResponse():
            return {"leases": [{"id": lease.ID} for lease in value.leases]}
        case pb.WatchResponse():
            return {
                "Header": _plain(value.header),
                "Events": _plain(value.events),
                "CompactRevision": value.compact_revision,
                "Canceled": value.canceled,
                "Created": value.created,
                "CancelReason": value.cancel_reason,
            }
        case Message():
            fields = {field.name: _plain(each) for field, each in value.ListFields()}
            return {"Response": fields} if isinstance(value, pb.ResponseOp) else fields
    return [_plain(each) for each in value] or None
