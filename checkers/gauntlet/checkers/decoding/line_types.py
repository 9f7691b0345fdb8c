"""Validates the field types in a history's lines, so that a damaged line causes an error, never a verdict.

In etcd's API a field's name almost determines its type, so one table serves all requests and another all
responses. A test compares the tables with the protobuf descriptors. Fields of a newer API are ignored.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

_Bytes = str | dict[str, str]
_Enum = str | int


def _struct(name: str, *groups: tuple[Any, str]) -> Any:
    """Defines a msgspec struct whose fields are all optional. Each group is a type and the space-separated
    names of the fields with that type.
    """
    fields = [(each, kind, None) for kind, names in groups for each in names.split()]
    return msgspec.defstruct(name, fields, module=__name__, gc=False)


_Header = _struct("_Header", (int, "cluster_id member_id revision raft_term"))
_Pair = _struct("_Pair", (_Bytes, "key value"), (int, "create_revision mod_revision version lease"))
_Request = _struct(
    "_Request",
    (int, "ID TTL lease limit revision start_revision watch_id memberID targetID create_revision"),
    (int, "mod_revision min_mod_revision max_mod_revision min_create_revision max_create_revision rev"),
    (bool, "serializable keys_only count_only prev_kv ignore_value ignore_lease physical keys fragment"),
    (bool, "progress_notify isLearner linearizable no_password"),
    (str, "user role password hashedPassword service"),
    (_Bytes, "key range_end value name"),
    (_Enum, "sort_order sort_target result target action alarm permType version"),
    (list[_Enum], "filters"),
    (list[str], "peerURLs"),
    ("_Request", "request_range request_put request_delete_range request_txn leader perm options"),
    ("_Request", "create_request cancel_request progress_request"),
    ("list[_Request]", "compare success failure"),
)
_Response = _struct(
    "_Response",
    (_Header, "header"),
    (_Pair, "kv prev_kv"),
    ("list[_Pair]", "kvs prev_kvs"),
    (int, "count deleted watch_id compact_revision ID TTL grantedTTL memberID hash hash_revision rev lease"),
    (int, "dbSize dbSizeInUse dbSizeQuota raftIndex raftTerm raftAppliedIndex remaining_bytes authRevision"),
    (int, "blob_bytes"),
    (bool, "more succeeded created canceled fragment isLearner enabled"),
    (str, "cancel_reason error version storageVersion targetVersion token sha256_before"),
    (_Bytes, "key range_end name blob"),
    (_Enum, "type alarm permType status"),
    (list[_Bytes], "keys"),
    (list[str], "peerURLs clientURLs errors roles users"),
    ("int | _Response", "leader"),
    ("_Response", "response_range response_put response_delete_range response_txn range_response"),
    ("_Response", "member downgradeInfo"),
    ("list[_Response]", "responses events leases members alarms perm"),
)
_Status = _struct("_Status", (str, "code message"))
_Line = _struct(
    "_Line",
    (int, "id call_ns at_ns life"),
    (int | None, "return_ns token"),
    (int | str, "client stream"),
    (str, "rpc outcome process undecoded"),
    (str | None, "member user"),
    (bool | None, "gateway websocket hurried closed"),
    (_Request, "request"),
    (_Response | None, "response"),
    (_Status | None, "error ended"),
)


def check_types(line: Mapping[str, Any]) -> None:
    """Validates the field types in the history line of a call or stream message. Raises ValueError, naming
    the field, if one is wrong.
    """
    try:
        msgspec.convert(line, _Line)
    except msgspec.ValidationError as error:
        raise ValueError(f"a field has the wrong type: {error}") from error
