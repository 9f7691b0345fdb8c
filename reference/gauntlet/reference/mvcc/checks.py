"""Validates KV requests by themselves, without looking at the store.

Rules, in etcd's order (its v3rpc key service):
- A key must not be empty. Sort order and sort target must be known numbers.
- A put with `ignore_value` must not have a value; a put with `ignore_lease` must not have a lease.
- A txn has at most `max_txn_ops` compares, successes and failures, each counted alone. A nested txn may have
  that limit minus the largest of the three counts. An empty operation gives "key not found".
- Txns are nested at most MAX_TXN_DEPTH deep, the outermost counted: protobuf could not encode a deeper one's
  response. etcd has no such bound, and a txn that it has committed is applied.
- Only when all that holds: within one txn no key may be put twice, or both put and deleted. The two branches
  of a nested txn exclude each other, so they may put the same key, or one put and the other delete it. (etcd
  3.7.4 misses two forms, against its documentation: a delete "from this key on", whose range end is one zero
  byte, and a delete in one nested txn of what an earlier one puts. Members then panic, or lose the value:
  issues 16380 and 22376.)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc.decoded import Delete, Operation, Put, Txn
from gauntlet.reference.steps import Steps

DEFAULT_MAX_TXN_OPS = 128
# Protobuf reads messages that are 100 deep; a txn is two of them, what it does and the log's entry one each.
MAX_TXN_DEPTH = 49


def check_range(request: pb.RangeRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.fresh()
    if not 0 <= request.sort_order <= pb.RangeRequest.DESCEND:
        raise errors.INVALID_SORT_OPTION.fresh()
    if not 0 <= request.sort_target <= pb.RangeRequest.VALUE:
        raise errors.INVALID_SORT_OPTION.fresh()


def check_put(request: Put | pb.PutRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.fresh()
    if request.ignore_value and request.value:
        raise errors.VALUE_PROVIDED.fresh()
    if request.ignore_lease and request.lease:
        raise errors.LEASE_PROVIDED.fresh()


def check_delete(request: Delete | pb.DeleteRangeRequest) -> None:
    if not request.key:
        raise errors.EMPTY_KEY.fresh()


def check_txn(txn: Txn, max_txn_ops: int = DEFAULT_MAX_TXN_OPS) -> None:
    """Raises the `RpcError` a client gets for this txn, if any."""
    for _ in check_txn_in_steps(txn, max_txn_ops):
        pass


def check_txn_in_steps(txn: Txn, allowed: int, depth: int = 1) -> Steps[None]:
    """Validates a txn like `check_txn`, but yields between steps. `allowed` is the limit on operations.

    Nested txns may have a hundred thousand operations.
    """
    most = max(len(txn.compares), len(txn.success), len(txn.failure))
    if most > allowed or depth > MAX_TXN_DEPTH:
        raise errors.TOO_MANY_OPS.fresh()
    for compare in txn.compares:
        if not compare.key:
            raise errors.EMPTY_KEY.fresh()
    may_collide = most > 1  # one operation cannot collide with itself, unless it is a txn
    for op in txn.success + txn.failure:
        if isinstance(op, Put):
            check_put(op)
        elif isinstance(op, Delete):
            check_delete(op)
        elif isinstance(op, Txn):
            may_collide = True
            yield from check_txn_in_steps(op, allowed - most, depth + 1)
            yield
        elif op is None:
            raise errors.KEY_NOT_FOUND.fresh()
        else:
            check_range(op)
    if may_collide and depth == 1:
        yield from _check_overlaps(txn.success)
        yield from _check_overlaps(txn.failure)


class _Intervals:
    """A set of keys, stored as sorted disjoint ranges [start, end) and at most one range without an end."""

    __slots__ = ("_ends", "_from", "_starts")

    def __init__(self) -> None:
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        self._from: bytes | None = None

    def add(self, start: bytes, end: bytes) -> None:
        if end == b"\x00":
            self._from = start if self._from is None else min(self._from, start)
        if end <= start:
            return
        first = bisect_left(self._ends, start)
        after = bisect_right(self._starts, end)
        if first < after:
            start = min(start, self._starts[first])
            end = max(end, self._ends[after - 1])
        self._starts[first:after] = [start]
        self._ends[first:after] = [end]

    def add_all(self, other: _Intervals) -> None:
        for start, end in zip(other._starts, other._ends, strict=True):
            self.add(start, end)
        if other._from is not None:
            self.add(other._from, b"\x00")

    def __contains__(self, key: bytes) -> bool:
        at = bisect_right(self._starts, key) - 1
        return (at >= 0 and key < self._ends[at]) or (self._from is not None and key >= self._from)


def _check_overlaps(operations: Sequence[Operation]) -> Steps[tuple[dict[bytes, None], _Intervals]]:
    """Returns the keys that a txn branch puts and the ranges that it deletes.

    Raises DUPLICATE_KEY if a key is put twice, or both put and deleted.
    """
    deleted = _Intervals()
    for op in operations:
        if isinstance(op, Delete):
            deleted.add(op.key, op.range_end or op.key + b"\x00")

    puts: dict[bytes, None] = {}
    nested: list[tuple[tuple[bytes, ...], _Intervals]] = []
    for op in operations:
        if not isinstance(op, Txn):
            continue
        then_puts, then_deleted = yield from _check_overlaps(op.success)
        else_puts, else_deleted = yield from _check_overlaps(op.failure)
        yield
        # Only other operations count here: a key that both branches put is no collision, one of them runs.
        inner = (*then_puts, *else_puts)
        if any(key in puts or key in deleted for key in inner):
            raise errors.DUPLICATE_KEY.fresh()
        puts.update(dict.fromkeys(inner))
        then_deleted.add_all(else_deleted)
        deleted.add_all(then_deleted)
        nested.append((inner, then_deleted))

    later = _Intervals()
    for inner, inner_deleted in reversed(nested):
        if any(key in later for key in inner):
            raise errors.DUPLICATE_KEY.fresh()
        later.add_all(inner_deleted)

    for op in operations:
        if isinstance(op, Put):
            key = op.key
            if key in puts or key in deleted:
                raise errors.DUPLICATE_KEY.fresh()
            puts[key] = None
    return puts, deleted
