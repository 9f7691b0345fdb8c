"""The permissions that a request needs, and ranges of keys."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields

READ, WRITE = "READ", "WRITE"

ONLY_ROOT: Final = frozenset(
    {
        *("Auth/UserAdd", "Auth/UserDelete", "Auth/UserChangePassword", "Auth/UserGrantRole"),
        *("Auth/UserRevokeRole", "Auth/RoleAdd", "Auth/RoleDelete", "Auth/RoleGrantPermission"),
        *("Auth/RoleRevokePermission", "Auth/UserList", "Auth/RoleList"),
        *("Auth/AuthEnable", "Auth/AuthDisable"),
        *("Cluster/MemberAdd", "Cluster/MemberRemove", "Cluster/MemberUpdate", "Cluster/MemberPromote"),
        *("Maintenance/Defragment", "Maintenance/Hash", "Maintenance/HashKV", "Maintenance/MoveLeader"),
    }
)

Span = tuple[bytes, bytes]
"""A half-open key range [start, end). An end of FROM_KEY means that it has no upper bound."""
Range = tuple[bytes, bytes]
"""A permission's key and range end, exactly as the request gave them.

A key without an end, and the range that holds only that key, are two different permissions.
"""


class Needed(NamedTuple):
    kind: str  # READ or WRITE
    span: Span


def needs_of_call(call: Any) -> Iterator[Needed]:
    match call:
        case c.Range():
            yield Needed(READ, span_of(call.key, call.end))
        case c.Put():
            yield Needed(WRITE, span_of(call.key, b""))
            if call.prev_kv:
                yield Needed(READ, span_of(call.key, b""))
        case c.Delete():
            yield Needed(WRITE, span_of(call.key, call.end))
            if call.prev_kv:
                yield Needed(READ, span_of(call.key, call.end))
        case c.Txn():
            for compare in call.compare:
                yield Needed(READ, span_of(compare.key, compare.end))
            for inner in (*call.success, *call.failure):
                yield from needs_of_call(inner)


def span_of(key: bytes, end: bytes) -> Span:
    return key, end or key + b"\0"


def range_of(message: Fields) -> Range:
    return c.data(message.get("key", "")), c.data(message.get("range_end", ""))


def is_empty(span: Span) -> bool:
    start, end = span
    return end != c.FROM_KEY and end <= start


def kinds_of(permission: Fields) -> set[str]:
    """Returns the kinds of access that `permission` grants: READ, WRITE, both, or none for an unknown
    type.
    """
    return {kind for kind in (READ, WRITE) if permission.get("permType", READ) in (kind, "READWRITE")}


def is_covered(wanted: Span, spans: Iterable[Span]) -> bool:
    """Returns whether the key ranges `spans` together cover all of `wanted`.

    If `wanted` ends at or before its start, etcd only requires its first key (`intervalTree.Contains`).
    """
    reached, end = span_of(wanted[0], b"") if is_empty(wanted) else wanted
    for start, stop in sorted(spans, key=lambda span: span[0]):
        if start > reached:
            return False
        if stop == c.FROM_KEY:
            return True
        reached = max(reached, stop)
        if end != c.FROM_KEY and reached >= end:
            return True
    return False


def may_be_overlooked(wanted: Span, spans: Iterable[Span]) -> bool:
    """Returns whether etcd may deny access to the inverted range `wanted` although `spans` cover it.

    etcd's search of the permissions (`intervalNode.visit`) does not descend below one that lies between the
    two ends of such a range. Whether that hides the covering one depends on the shape of the tree.
    """
    start, end = wanted
    if not is_empty(wanted):
        return False
    return any(end <= first and stop <= start for first, stop in spans if stop != c.FROM_KEY)


def permission_words(needed: Iterable[Needed | None]) -> str:
    """Describes the `needed` permissions in words for a message. None stands for the role root."""
    words = []
    for permission in needed:
        if permission is None:
            words.append("the role root")
        else:
            start, end = (part.decode("utf-8", "backslashreplace") for part in permission.span)
            words.append(f"{permission.kind} on [{start!r}, {end!r})")
    return " and ".join(dict.fromkeys(words))
