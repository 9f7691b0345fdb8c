"""Decodes a txn into plain objects, which validation, permissions, the quota, execution and metrics share.

Python's protobuf creates a new object on every field access, so a message is walked only once. Nothing is
rejected here, because a committed entry must be applied. A range request stays a protobuf message. Fields
keep their names, so the checks of a put or a delete also work on the protobuf message.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc.keyindex import KeyIndex
from gauntlet.reference.quota import KEY_OVERHEAD, put_cost
from gauntlet.reference.steps import Steps, finished

# Reading a value may take as long as looking at so many keys.
_VALUE = 8
_FEW_KEYS = 32
_WANTED = {
    pb.Compare.VERSION: "version",
    pb.Compare.CREATE: "create_revision",
    pb.Compare.MOD: "mod_revision",
    pb.Compare.VALUE: "value",
    pb.Compare.LEASE: "lease",
}


class Compare(NamedTuple):
    """One decoded compare of a txn. It is hashable, so equal compares are evaluated only once.

    `wanted` is the operand: bytes for the target VALUE, a number for any other.
    """

    key: bytes
    range_end: bytes
    target: int
    result: int
    wanted: Any

    @classmethod
    def of(cls, compare: pb.Compare) -> Compare:
        """Converts a txn's protobuf compare to a plain tuple.

        As in etcd, the operand (`wanted`) is zero if the one sent is for another target, such as a version in
        a compare of the mod revision.
        """
        field = _WANTED.get(target := compare.target)
        wanted = 0 if field is None else getattr(compare, field)
        return tuple.__new__(cls, (compare.key, compare.range_end, target, compare.result, wanted))


@dataclass(slots=True)
class Put:
    key: bytes
    value: bytes
    lease: int
    prev_kv: bool
    ignore_value: bool
    ignore_lease: bool


@dataclass(slots=True)
class Delete:
    key: bytes
    range_end: bytes
    prev_kv: bool


class Txn:
    """A TxnRequest that `decode` has turned into plain objects. Its totals include nested txns.

    cost: the bytes that the larger branch adds, for the quota; 0 if neither puts, so deleting always works.
    read_only: whether it only reads; false if it has nested txns, whatever they do.
    short: whether `is_long` is certain to be false, whatever the store holds.
    """

    __slots__ = (
        *("_keys", "_nested", "_ranges", "compares", "cost", "failure", "message"),
        *("range_compares", "read_only", "short", "success"),
    )

    def __init__(self, message: pb.TxnRequest) -> None:
        self.message = message

    def _decode_level(self) -> list[Txn]:
        """Decodes this txn's own compares and operations, and returns its nested txns, still undecoded.

        Repeated fields are sliced first, because a slice is faster to iterate.
        """
        message = self.message
        self.compares: list[Compare] = []
        self.range_compares: list[Compare] = []
        self.success: list[Operation] = []
        self.failure: list[Operation] = []
        self._nested: list[Txn] = []
        self._ranges: list[tuple[bytes, bytes, bool]] = []  # and whether only keys that exist count
        keys, most, writes = 0, 0, False
        for asked in message.compare[:]:
            self.compares.append(compare := Compare.of(asked))
            if compare.range_end:
                self.range_compares.append(compare)
                self._ranges.append((compare.key, compare.range_end, False))
            keys += 1
        for operations, branch in ((message.success[:], self.success), (message.failure[:], self.failure)):
            cost = 0
            for op in operations:
                kind = op.WhichOneof("request")
                if kind == "request_range":
                    branch.append(read := op.request_range)
                    if end := read.range_end:
                        self._ranges.append((read.key, end, False))
                    keys += _VALUE
                    continue
                keys, writes = keys + 1, True
                if kind == "request_put":
                    put = op.request_put
                    key, value = put.key, put.value
                    branch.append(Put(key, value, put.lease, put.prev_kv, put.ignore_value, put.ignore_lease))
                    cost += KEY_OVERHEAD + len(key) + len(value)
                elif kind == "request_delete_range":
                    delete = op.request_delete_range
                    branch.append(Delete(key := delete.key, end := delete.range_end, delete.prev_kv))
                    if end:
                        self._ranges.append((key, end, True))
                elif kind == "request_txn":
                    branch.append(nested := Txn(op.request_txn))
                    self._nested.append(nested)
                else:
                    branch.append(None)
            most = cost if cost > most else most
        self._keys, self.cost, self.read_only = keys, most, not writes
        self.short = keys <= _FEW_KEYS and not (self._ranges or self._nested)
        return self._nested

    def _add_nested(self) -> None:
        for nested in self._nested:
            self._keys += nested._keys
            self._ranges += nested._ranges
            self.range_compares += nested.range_compares
        self.cost = max(
            sum(put_cost(op) if isinstance(op, Put) else op.cost if isinstance(op, Txn) else 0 for op in ops)
            for ops in (self.success, self.failure)
        )

    def is_long(self, index: KeyIndex, most: int) -> bool:
        """Returns whether the txn must visit more than `most` keys. A key counts once per range that has
        it.
        """
        left = most - self._keys
        for key, end, existing in self._ranges:
            if left < 0:
                break
            left -= index.count(key, end) if existing else index.extent(key, end)
        return left < 0

    @property
    def serializable(self) -> bool:
        """Whether all of the txn's operations are serializable reads, which a member may serve locally.

        False for a txn without operations, which is linearizable (etcd 3.7.4 serves it from local state).
        """
        operations = self.success + self.failure
        return bool(operations) and all(
            isinstance(op, pb.RangeRequest) and op.serializable for op in operations
        )


Operation = Put | Delete | Txn | pb.RangeRequest | None
"""One decoded operation of a txn's branch. None stands for an operation with no request set."""


def decode(message: pb.TxnRequest) -> Txn:
    txn = Txn(message)
    if txn._decode_level():
        finished(_decode_nested(txn))
    return txn


def decode_in_steps(message: pb.TxnRequest) -> Steps[Txn]:
    """Decodes a txn like `decode`, but yields between steps: nested txns may have 100,000 operations."""
    txn = Txn(message)
    txn._decode_level()
    yield from _decode_nested(txn)
    return txn


def _decode_nested(outermost: Txn) -> Steps[None]:
    found = outermost._nested[:]
    for txn in found:
        found += txn._decode_level()
        yield
    for txn in (*reversed(found), outermost):
        if txn._nested:
            txn._add_nested()
            yield
