"""Which requests trigger a known bug that crashes or corrupts a cluster."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb


def _inner(txn: Any) -> Iterator[Any]:
    """Yields all operations of a txn, including those of nested txns."""
    for operation in (*txn.success, *txn.failure):
        if operation.HasField("request_txn"):
            yield from _inner(operation.request_txn)
        else:
            yield operation


def changes_a_key_twice(rpc: str, request: Any) -> bool:
    """Returns whether the request is a txn that puts and deletes the same key in a way that etcd fails to
    reject.

    There are two such ways: a delete of all keys from some key on, and a delete in a later nested txn.
    """
    if rpc != "KV/Txn" or len(operations := list(_inner(request))) < 2:
        return False
    ends = [
        each.request_delete_range.key
        for each in operations
        if each.HasField("request_delete_range") and each.request_delete_range.range_end == b"\0"
    ]
    puts = [each.request_put.key for each in operations if each.HasField("request_put")]
    return any(key >= begin for begin in ends for key in puts) or _deletes_what_was_put(request)


def _deletes_what_was_put(txn: Any) -> bool:
    for way in (txn.success, txn.failure):
        put: set[bytes] = set()  # by the inner txns so far
        for inner in (each.request_txn for each in way if each.HasField("request_txn")):
            if _deletes_what_was_put(inner):
                return True
            operations = list(_inner(inner))
            deletes = [
                each.request_delete_range for each in operations if each.HasField("request_delete_range")
            ]
            if any(key == each.key or each.key <= key < each.range_end for each in deletes for key in put):
                return True
            put.update(each.request_put.key for each in operations if each.HasField("request_put"))
    return False


def writes_and_reads_the_past(rpc: str, request: Any) -> bool:
    """Returns whether the request is a txn that both writes and reads at an explicit revision.

    Members on which no client waits skip the reads, and so do not refuse their revision.
    """
    if rpc != "KV/Txn":
        return False
    operations = list(_inner(request))
    return any(each.HasField("request_range") and each.request_range.revision for each in operations) and any(
        not each.HasField("request_range") for each in operations
    )


def writes_and_reads(rpc: str, request: Any) -> bool:
    """Returns whether the request is a txn that both writes and reads.

    Members on which no client waits skip the reads, and so do not check the permission to read.
    """
    operations = list(_inner(request)) if rpc == "KV/Txn" else []
    return len({each.HasField("request_range") for each in operations}) == 2


def takes_urls_away(rpc: str, request: Any) -> bool:
    return rpc == "Cluster/MemberUpdate" and not are_peer_urls(request.peerURLs)


def are_peer_urls(urls: Sequence[str]) -> bool:
    return bool(urls) and all(re.fullmatch(r"https?://[^/:]+:\d+", url) for url in urls)


LONGEST_KEY: Final = 32768  # bytes: etcd's database takes no longer ones


def names_too_long(rpc: str, request: Any) -> bool:
    return rpc.startswith("Auth/") and any(
        len(str(getattr(request, name, "")).encode()) > LONGEST_KEY for name in ("name", "role", "user")
    )


def unknown_alarm_action(rpc: str, request: Any) -> bool:
    return rpc == "Maintenance/Alarm" and request.action not in request.AlarmAction.values()


def unknown_alarm(rpc: str, request: Any) -> bool:
    return rpc == "Maintenance/Alarm" and request.alarm not in pb.AlarmType.values()


def unknown_type_in_the_log(rpc: str, request: Any) -> bool:
    """Returns whether the request would put an unknown permission type or alarm type into the WAL.

    etcd's scan of the WAL (`visitMessage`) does not look into lists, so the enums of a txn do not matter.
    """
    if rpc == "Auth/RoleGrantPermission":
        return request.perm.permType not in request.perm.Type.values()
    return unknown_alarm(rpc, request)


def raises_no_alarm(rpc: str, request: Any) -> bool:
    """Returns whether the request activates an alarm of type NONE for member 0.

    etcd stores an alarm under its own encoding as the key, and this alarm's encoding is empty.
    """
    return rpc == "Maintenance/Alarm" and request == pb.AlarmRequest(action=request.ACTIVATE)


def raises_corrupt(rpc: str, request: Any) -> bool:
    """Returns whether the request activates the CORRUPT alarm.

    Of the two alarms, only this one can be avoided: members raise NOSPACE by themselves.
    """
    return rpc == "Maintenance/Alarm" and (request.action, request.alarm) == (request.ACTIVATE, pb.CORRUPT)
