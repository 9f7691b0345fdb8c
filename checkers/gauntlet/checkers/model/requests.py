"""Properties of an etcd request that do not depend on the store's state, such as its size.

Source: etcd's `v3rpc/key.go` and `v3rpc/watch.go`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import each_of, inside, puts


class Collision(NamedTuple):
    """Two operations in one txn branch that can change the same key.

    `putting` puts the key. `write`, which is `other` or a part of it, puts or deletes the key.
    """

    putting: c.Request
    other: c.Request
    write: c.Put | c.Delete
    put_first: bool


def collisions(txn: c.Txn) -> Iterator[Collision]:
    """Yields the pairs of operations in a txn that can change the same key.

    Nested txns are included, whatever the results of the comparisons. The two branches of one txn exclude
    each other, so they never collide.
    """
    for branch in (txn.success, txn.failure):
        for operation in branch:
            if isinstance(operation, c.Txn):
                yield from collisions(operation)
        if len(branch) < 2:
            continue
        putters: dict[bytes, set[int]] = {}
        for place, operation in enumerate(branch):
            for put in puts(operation):
                putters.setdefault(put.key, set()).add(place)
        keys = sorted(putters)
        for place, operation in enumerate(branch):
            for write in each_of(operation):
                if isinstance(write, (c.Put, c.Delete)):
                    for key in inside(keys, write.key, getattr(write, "end", b"")):
                        for putter in putters[key] - {place}:
                            yield Collision(branch[putter], operation, write, putter < place)


def txn_size(call: object) -> int:
    """Returns the smallest `--max-txn-ops` that allows the request, or 0 if it is not a txn.

    A nested txn may use only what the enclosing txn leaves of the limit.
    """
    if not isinstance(call, c.Txn):
        return 0
    return max(map(len, call)) + max(map(txn_size, (*call.success, *call.failure)), default=0)


def payload(call: c.Request | c.Compare) -> int:
    """Returns the total size in bytes of the request's keys and values. The encoded request is a little
    longer.
    """
    if isinstance(call, c.Txn):
        return sum(map(payload, (*call.compare, *call.success, *call.failure)))
    size = len(call.key) + (len(call.value) if isinstance(call, c.Put) else len(call.end))
    return size + len(call.value) if isinstance(call, c.Compare) and isinstance(call.value, bytes) else size


def is_logged(call: c.Request) -> bool:
    """Returns whether the request goes through the Raft log. All requests do, except ranges and txns that
    contain only ranges.
    """
    parts = (*call.success, *call.failure) if isinstance(call, c.Txn) else (call,)
    return not all(isinstance(part, c.Range) for part in parts)


def invalid_watch(create: Mapping[str, Any]) -> bool:
    """Returns whether a watch create request starts at a negative revision or has an empty key range."""
    key, end = c.data(create.get("key", "")), c.data(create.get("range_end", ""))
    return create.get("start_revision", 0) < 0 or (end not in (b"", c.FROM_KEY) and end <= key)
