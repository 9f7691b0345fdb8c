"""What a request alone gives etcd reason to refuse. Source: `v3rpc/key.go` and `v3rpc/watch.go` of 3.7."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, inside, puts
from gauntlet.checkers.run import Fields


def parts(call: Any) -> Iterator[Any]:
    """The call and, of a txn, every comparison and operation at any depth."""
    yield call
    if isinstance(call, c.Txn):
        for each in (*call.compare, *call.success, *call.failure):
            yield from parts(each)


def txn_size(call: Any) -> int:
    """The least `--max-txn-ops` that admits it."""
    if not isinstance(call, c.Txn):
        return 0
    return max(map(len, call)) + max(map(txn_size, (*call.success, *call.failure)), default=0)


def too_deep(call: Any, levels: int = 45) -> bool:
    """Protobuf libraries other than Go's parse 100 levels of messages, and a txn takes two."""
    inner = (*call.success, *call.failure) if isinstance(call, c.Txn) else ()
    return not levels or any(too_deep(each, levels - 1) for each in inner)


def changes_a_key_twice(call: Any) -> bool:
    """Does an operation put a key that another of the same branch puts or deletes?"""
    for branch in (call.success, call.failure) if isinstance(call, c.Txn) else ():
        writer: dict[bytes, int] = {}
        for place, each in enumerate(branch):
            if changes_a_key_twice(each):
                return True
            if any(writer.setdefault(put.key, place) != place for put in puts(each)):
                return True
        keys = sorted(writer)
        for place, each in enumerate(branch):
            if any(writer[key] != place for span in deletes(each) for key in inside(keys, *span)):
                return True
    return False


def needs_a_key(call: Any) -> bool:
    """etcd also says "key not found" of an operation without a request, which is read as an empty txn."""
    keeps = any(put.ignore_value or put.ignore_lease for put in puts(call))
    return keeps or any(each is not call and each == c.Txn() for each in parts(call))


def invalid_watch(create: Fields) -> bool:
    """Does it start at a negative revision, or cover no key?"""
    key, end = c.data(create.get("key", "")), c.data(create.get("range_end", ""))
    return create.get("start_revision", 0) < 0 or (end not in (b"", c.FROM_KEY) and end <= key)
