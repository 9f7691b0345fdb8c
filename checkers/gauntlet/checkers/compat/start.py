"""Infers the store's state at the start of a history, as Gauntlet's first release (commit 00ec67c) did.

That release's certificates (saved evidence for a verdict) start from this state.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from gauntlet.checkers.etcd.calls import (
    KV,
    Answer,
    Call,
    Delete,
    DeleteAnswer,
    Grant,
    GrantAnswer,
    PutAnswer,
    Range,
    RangeAnswer,
    Refused,
    Revoke,
    Txn,
    TxnAnswer,
    answer_of,
    call_of,
    effective,
    shown_revision,
    untold,
    writes,
)
from gauntlet.checkers.etcd.requests import leases_of, puts
from gauntlet.checkers.model.state import Leases, Snapshots, State
from porcupine.history import Operation


class Start(NamedTuple):
    """The store when the history began."""

    revision: int = 1
    kvs: tuple[KV, ...] = ()
    leases: tuple[int, ...] = ()

    def state(self) -> State:
        return State(
            Snapshots.of(self.revision, self.kvs), self.revision, -1, Leases.fromkeys(self.leases, 0)
        )


def beginning(operations: Sequence[Operation]) -> Start:
    """Infers the store's state at the start of a history, which must include its lease expiries.

    The result is an empty store at revision 1, unless the responses start at a revision too high for writes
    of unknown outcome to explain. Then it is the greatest revision that all responses allow, with the keys
    and leases that they show to have existed.
    """
    least: int | None = None
    for operation in operations:
        if operation.is_ok:
            revision = shown_revision(call_of(operation), answer_of(operation))
            if revision is not None:
                call = call_of(operation)
                either = isinstance(call, Revoke) or (untold(answer_of(operation)) and writes(call))
                before = revision - (effective(answer_of(operation)) or either)
                least = before if least is None else min(least, before)
                if least <= 1:
                    break
    if least is None or least <= 1:
        return Start()
    if least - 1 <= sum(1 for each in operations if _nowhere(each) and writes(call_of(each))):
        return Start()
    return Start(least, _shown_at(operations, least), _leases_before(operations))


def _nowhere(operation: Operation) -> bool:
    """Returns whether the operation may have taken effect without a response that shows at which revision."""
    told = not operation.is_ok or isinstance(operation.response, Refused)
    return operation.is_unknown or not (told or shown_revision(call_of(operation), answer_of(operation)))


def _shown_at(operations: Sequence[Operation], revision: int) -> tuple[KV, ...]:
    """Returns the key-value pairs that, according to the responses, already existed at `revision`."""
    shown: dict[bytes, KV] = {}
    written: set[bytes] = set()
    for operation in operations:
        call, answer = operation.call, operation.response
        if not operation.is_ok:
            written.update(put.key for put in puts(call_of(operation)))
            continue
        for kv in pairs(call_of(operation), answer_of(operation)):
            if kv.mod_revision is not None and kv.mod_revision <= revision:
                shown[kv.key] = shown[kv.key] if kv.key in shown and shown[kv.key].value else kv
            elif kv.create_revision is not None and kv.create_revision <= revision:
                shown.setdefault(kv.key, KV(kv.key, None, kv.create_revision, None, None, None))
        if isinstance(call, Txn) and isinstance(answer, TxnAnswer) and answer.succeeded:
            for compare in call.compare:
                if compare.target == "mod" and compare.result == "=" and 0 < int(compare.value) <= revision:
                    shown.setdefault(compare.key, KV(compare.key, None, None, int(compare.value), None, None))
        deleting = isinstance(call, Delete) and not call.end and effective(answer_of(operation))
        if isinstance(call, Delete) and deleting and call.key not in written:
            shown.setdefault(call.key, KV(call.key, None, None, None, None, None))
            written.add(call.key)
        written.update(put.key for put in puts(call_of(operation)))
    return tuple(shown.values())


def _leases_before(operations: Sequence[Operation]) -> tuple[int, ...]:
    """Returns the IDs of the leases that the history uses but never grants, which must therefore predate
    it.
    """
    used: dict[int, None] = {}
    granted: set[int] = set()
    for operation in operations:
        call, answer = operation.call, operation.response
        if isinstance(call, Grant):
            granted.add(answer.id if isinstance(answer, GrantAnswer) else call.id)
        if operation.is_ok and not isinstance(answer, Refused):
            used.update(dict.fromkeys(leases_of(operation.call)))
    return tuple(number for number in used if number not in granted)


def pairs(call: Call, answer: Answer) -> Iterator[KV]:
    """Yields the key-value pairs in a response. For a keys-only range, value and lease are None, because etcd
    sends empty values there and, since 3.7, empty leases.
    """
    if isinstance(answer, RangeAnswer):
        bare = isinstance(call, Range) and call.keys_only
        for kv in answer.kvs or ():
            yield kv._replace(value=None, lease=None) if bare else kv
    elif isinstance(answer, PutAnswer):
        if answer.prev_kv is not None:
            yield answer.prev_kv
    elif isinstance(answer, DeleteAnswer):
        yield from answer.prev_kvs or ()
    elif isinstance(answer, TxnAnswer) and isinstance(call, Txn):
        branch = call.success if answer.succeeded else call.failure
        for request, given in zip(branch, answer.answers or (), strict=False):
            yield from pairs(request, given)
