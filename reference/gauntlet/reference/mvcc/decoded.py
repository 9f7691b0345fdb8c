"""A txn as plain objects, which validation, permissions, the quota, execution and metrics share.

Python's protobuf makes a new object at every look at a field, so a message is walked once. Nothing is refused
here: what a log has committed is carried out. A range stays the message that it is, and fields keep their
names, so a check of a put or a delete serves its message too.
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
    """`wanted`: bytes for a value, a number for anything else. Equal ones are one."""

    key: bytes
    range_end: bytes
    target: int
    result: int
    wanted: Any

    @classmethod
    def of(cls, compare: pb.Compare) -> Compare:
        """Only the field that was sent is set; that of another target leaves `wanted` at zero, as in etcd."""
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
    """Made by `decode`. The sums include nested txns.

    cost: bytes for the quota, of the larger branch; 0 when neither puts, so that deleting is always possible.
    read_only: one with nested txns does not count as such, whatever they do.
    short: it cannot be long, whatever the store holds.
    """

    __slots__ = (
        *("_keys", "_nested", "_ranges", "compares", "cost", "failure", "message"),
        *("range_compares", "read_only", "short", "success"),
    )

    def __init__(self, message: pb.TxnRequest) -> None:
        self.message = message

    def _decode_level(self) -> list[Txn]:
        """Gives the nested ones, which are not decoded yet. Slices are faster to walk than the fields."""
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
        """Whether it has more than `most` keys to look at; one that is in several ranges counts as often."""
        left = most - self._keys
        for key, end, existing in self._ranges:
            if left < 0:
                break
            left -= index.count(key, end) if existing else index.extent(key, end)
        return left < 0

    @property
    def serializable(self) -> bool:
        """Whether all its operations are reads that any member may answer from its own state. One that has
        none asks for the newest state all the same (etcd 3.7.4 answers it from a member's own)."""
        operations = self.success + self.failure
        return bool(operations) and all(
            isinstance(op, pb.RangeRequest) and op.serializable for op in operations
        )


Operation = Put | Delete | Txn | pb.RangeRequest | None
"""None: one that asks for nothing."""


def decode(message: pb.TxnRequest) -> Txn:
    txn = Txn(message)
    if txn._decode_level():
        finished(_decode_nested(txn))
    return txn


def decode_in_steps(message: pb.TxnRequest) -> Steps[Txn]:
    """The same: nested txns may have a hundred thousand operations."""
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
