"""Transactions as micro-operations, in the shape that Jepsen's and Elle's list-append and register workloads
use.

A micro-operation is ``["append", key, value]``, ``["w", key, value]`` or ``["r", key, seen]``, where `seen`
is the whole list (null or empty: nothing yet) or the register's value (null: never written). A transaction is
called as

    ["txn", [micro-operations, null for what a read will see]]

and, when it was answered, has a response with

    txn              the same micro-operations, reads filled in
    revision         where etcd's revisions are recorded: the one at which the transaction took effect, that
                     is its own for one that writes, the answer's header's for one that only reads
    mod_revisions    one entry per micro-operation: the key's mod_revision that a read saw (0: absent), null
                     for writes and where it is not known

Rules: keys begin empty, at whatever revision the store is; no value is written to a key twice (by operations
that may have happened); keys hold either lists or registers; an ok transaction answers exactly the
micro-operations that were asked.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from porcupine.formats.events import UNTIMED
from porcupine.history import Operation, as_invoked, failure_of

Key = Hashable
Value = Hashable
List = tuple[Value, ...]

READ, APPEND, WRITE = "r", "append", "w"


_FUNCTIONS = frozenset((READ, APPEND, WRITE))

Micro = tuple[str, Key, Any]
"""One read, write or append within a transaction, as (function, key, value).

A read's value is a tuple for a list, a single value for a register, or None if it saw nothing.
"""


class Unsuitable(ValueError):
    """Raised when a history of transactions breaks a rule of the workload, such as writing each value only
    once, so that nothing can be inferred from it.
    """


@dataclass(slots=True, eq=False)
class Txn:
    """One transaction of the history, with its micro-operations. `index` is its node in every dependency
    graph. Its reads have no values unless its outcome is ok.
    """

    index: int
    operation: Operation
    micro: Sequence[Micro]
    revision: int | None = None
    mods: Sequence[int | None] | None = None

    @property
    def ok(self) -> bool:
        return self.operation.is_ok

    @property
    def writes(self) -> bool:
        return any(f != READ for f, _, _ in self.micro)


@dataclass(slots=True)
class Txns:
    """All transactions of a history, in the order of their calls.

    `real` has those whose outcome is ok or unknown, and `failed` the rest. `happened` has the indices of the
    real ones that certainly took effect, because they were acknowledged or one of their writes was read.
    """

    real: list[Txn]
    failed: list[Txn]
    lists: bool
    registers: bool
    happened: set[int] = field(default_factory=set)

    @property
    def timed(self) -> bool:
        """Whether the history records when the transactions were called, so that real-time order can be
        checked.
        """
        return not (self.real and UNTIMED in self.real[0].operation.tags)

    @property
    def has_revisions(self) -> bool:
        return any(txn.revision is not None for txn in self.real)


def is_txn(operation: Operation) -> bool:
    return isinstance(operation.call, tuple) and bool(operation.call) and operation.call[0] == "txn"


def read_txns(operations: Iterable[Operation]) -> Txns:
    """Parses the transactions among the operations. Raises ValueError, naming the transaction or key, if one
    is malformed.
    """
    real: list[Txn] = []
    failed: list[Txn] = []
    kinds: dict[Key, str] = {}
    for operation in sorted(filter(is_txn, operations), key=lambda each: each.call_time_ns):
        into = real if operation.is_ok or operation.is_unknown else failed
        txn = _txn(len(into), operation)
        into.append(txn)
        if failure_of(operation):
            failed.append(_txn(len(failed), as_invoked(operation)))
        for f, key, value in txn.micro:
            if f == READ:
                continue
            if value is None:
                raise ValueError(f"transaction {operation.id} writes null, which means nothing, to {key!r}")
            if kinds.setdefault(key, f) != f:
                raise ValueError(
                    f"key {key!r} is appended to and written: it is neither a list nor a register"
                )
    lists = APPEND in kinds.values() or any(
        isinstance(value, tuple) for txn in real for _, key, value in txn.micro if key not in kinds
    )
    return Txns(real, failed, lists, WRITE in kinds.values() or not lists, _happened(real))


def _happened(txns: Sequence[Txn]) -> set[int]:
    happened = {txn.index for txn in txns if txn.ok}
    lost = {(key, value): txn.index for txn in txns if not txn.ok for f, key, value in txn.micro if f != READ}
    keys = {key for key, _ in lost}
    for txn in txns if lost else ():
        for f, key, seen in txn.micro:
            if f == READ and key in keys and seen is not None:
                for value in seen if isinstance(seen, tuple) else (seen,):
                    if (key, value) in lost:
                        happened.add(lost[key, value])
    return happened


def _txn(index: int, operation: Operation) -> Txn:
    call: Any = operation.call
    asked = _micros(operation, call[1] if len(call) > 1 else None)
    if not operation.is_ok:
        return Txn(index, operation, tuple((f, key, None if f == READ else value) for f, key, value in asked))
    response = operation.response
    micro = _micros(operation, _field(response, "txn"))
    if len(micro) != len(asked):
        raise ValueError(
            f"transaction {operation.id} asked {len(asked)} micro-operations, and got {len(micro)}"
        )
    for want, got in zip(asked, micro, strict=True):
        if got[:2] != want[:2] or (got[0] != READ and got[2] != want[2]):
            raise ValueError(f"transaction {operation.id} asked {list(want)} and got {list(got)}")
    revision, mods = _optional(response, "revision"), _optional(response, "mod_revisions")
    if revision is not None and not isinstance(revision, int):
        raise ValueError(f"transaction {operation.id} has the revision {revision!r}, not an integer")
    if mods is not None and (not isinstance(mods, tuple) or len(mods) != len(micro)):
        raise ValueError(f"transaction {operation.id} needs one mod_revision per micro-operation")
    return Txn(index, operation, micro, revision, mods)


def _micros(operation: Operation, value: object) -> tuple[Micro, ...]:
    if not isinstance(value, tuple):
        raise ValueError(f"transaction {operation.id} is {value!r}, not a list of micro-operations")
    for each in value:
        if type(each) is not tuple or len(each) != 3 or each[0] not in _FUNCTIONS:
            raise ValueError(f"transaction {operation.id} has {each!r}, which is no micro-operation")
    return value


def _field(pairs: object, name: str) -> object:
    found = _optional(pairs, name)
    if found is None:
        raise ValueError(f"a transaction has no {name!r} in {pairs!r}")
    return found


def _optional(pairs: object, name: str) -> object:
    """Returns the field `name` of a JSON object that was frozen into a tuple of (name, value) pairs, or None
    if it is missing.
    """
    if isinstance(pairs, tuple):
        for pair in pairs:
            if isinstance(pair, tuple) and len(pair) == 2 and pair[0] == name:
                found: object = pair[1]
                return found
    return None
