"""Executes txns and range deletes in small steps, so that other requests can run during a large one.

Rules (etcd's txn package):
- All compares, nested ones too, look at the state before the txn and choose one path through it. Then every
  operation on the path is checked against that same state; only then is anything written. For a key that does
  not exist, a compare of the value fails, and any other compare sees zero.
- Response headers inside a txn hold the revision at that point, those of nested txns none. The service adds
  the outermost, with the revision afterwards.
- A put of a key that the same txn has deleted is rejected (`checks`). If the log has such a put anyway, from
  a member that does not reject it, the put finds an empty value and no lease to keep.
- A read-only txn does not go through the log. It still reads a single revision.

Log entries after a long txn wait until it has written. So all its range compares are evaluated together
(`compares`), and the pairs for its response are read later, from a frozen view, by the caller that needs the
response. Responses are assembled from the stored bytes of the pairs.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.formats.varint import encode, field_bytes, field_uint
from gauntlet.reference.mvcc import compares, long_reads, operations
from gauntlet.reference.mvcc.decoded import Compare, Delete, Put, Txn
from gauntlet.reference.mvcc.operations import LeaseExists
from gauntlet.reference.mvcc.store import Change, Past, Store, WriteTxn
from gauntlet.reference.steps import Steps

View = WriteTxn | Past
Late = Callable[[], Steps["int | list[Late]"]]
"""A deferred read that fills in part of a txn's response.

It returns the number of bytes read, or the further deferred reads that it consists of.
"""
Fields = list["bytes | tuple[bytes, Fields]"]
"""The fields of a response under construction.

Each is either encoded bytes, or the (tag, fields) of an operation's response that may still grow.
"""

# An answer that tells nothing twice is no larger than the store; this is for what is told of each pair.
_SPARE = 64 << 20
TOO_LARGE = RpcError(Code.RESOURCE_EXHAUSTED, "etcdserver: the txn reads more than twice what there is")

_RANGE, _PUT, _DELETE, _TXN = b"\x0a", b"\x12", b"\x1a", b"\x22"  # tags of ResponseOp
_SUCCEEDED, _NO_HEADER, _NO_RESPONSE = b"\x10\x01", b"\x0a\x00", b"\x1a\x00"
_PREVIOUS_PUT, _DELETED, _PREVIOUS_DELETED = b"\x12", b"\x10", b"\x1a"


@dataclass(slots=True)
class Outcome:
    """The result of a txn: the branch that it takes, and the fields of its response.

    `operations` holds the branch's operations, with a nested txn replaced by its own Outcome.
    """

    succeeded: bool
    operations: list[Any]
    writes: bool
    fields: Fields

    def encoded(self) -> bytes:
        """Returns the serialized response without its header. All deferred reads must be complete."""
        return _encoded(self.fields)


def write(
    store: Store, txn: Txn, lease_exists: LeaseExists, late: list[Late] | None = None
) -> Steps[tuple[Outcome, list[Change]]]:
    """Executes a txn in steps, and returns its outcome and its changes.

    Raises the first error on the chosen path, without changing anything. If `late` is given, the reads for
    the response are deferred and appended to it; otherwise they happen right away.
    """
    change = store.write()
    judged = (yield from compares.judge(change, txn.range_compares)) if txn.range_compares else {}
    outcome = _choose_path(change, txn, judged, lease_exists)
    yield from _execute(change, outcome, late)
    return outcome, change.end()


def delete_range(
    store: Store, request: pb.DeleteRangeRequest, late: list[Late] | None = None
) -> Steps[tuple[Outcome, list[Change]]]:
    """Executes a DeleteRange request in steps, and returns its outcome and its changes. It cannot fail.

    If `late` is given, reading the previous pairs is deferred and appended to it.
    """
    change = store.write()
    fields = yield from _delete(change, request, late)
    return Outcome(True, [], True, fields), change.end()


def read(store: Store, txn: Txn) -> Steps[tuple[Outcome, int]]:
    """Executes a read-only txn in steps, and returns its outcome and the revision that it read."""
    late: list[Late] = []
    now = Past(store)
    outcome = _choose_path(now, txn, (yield from compares.judge(now, txn.range_compares)), lambda _: False)
    yield from _execute(now, outcome, late)
    yield from complete(store, outcome, late)
    return outcome, now.current_revision


def complete(store: Store, outcome: Outcome, late: Iterable[Late]) -> Steps[None]:
    """Runs the deferred reads in `late`, which fill in the response of `outcome`.

    Raises TOO_LARGE if they read far more than the store holds: a txn may request one value a hundred
    thousand times.
    """
    left = 2 * store.backend.sizes().in_use + _SPARE
    waiting = deque(late)
    while waiting:
        found = yield from waiting.popleft()()
        if isinstance(found, list):
            waiting += found
        elif (left := left - found) < 0:
            raise TOO_LARGE.fresh()
        yield
    for place, field in enumerate(outcome.fields):  # nested txns may have a hundred thousand responses
        if isinstance(field, tuple):
            outcome.fields[place] = _response(field[0], _encoded(field[1]))
            yield


def _choose_path(view: View, txn: Txn, judged: dict[Compare, bool], lease_exists: LeaseExists) -> Outcome:
    """Evaluates the compares of a txn and its nested txns, and returns the chosen operations, unexecuted.

    Raises the error that one of those operations would raise.
    """
    succeeded = True
    for compare in txn.compares:
        if not (succeeded := judged[compare] if compare.range_end else operations.holds(view, compare)):
            break
    taken: list[Any] = []
    writes = False
    for op in txn.success if succeeded else txn.failure:
        if isinstance(op, Put):
            writes = True
            if op.lease or op.ignore_value or op.ignore_lease:
                operations.check_put_in(view, op, lease_exists)
        elif isinstance(op, Txn):
            taken.append(nested := _choose_path(view, op, judged, lease_exists))
            writes |= nested.writes
            continue
        elif op is None or isinstance(op, Delete):
            writes = True
        elif at := op.revision:
            _check_revision(view, at)
        taken.append(op)
    return Outcome(succeeded, taken, writes, [_SUCCEEDED] if succeeded else [])


def _check_revision(view: View, at: int) -> None:
    """Raises FUTURE_REV or COMPACTED unless a range inside a txn may read revision `at`.

    Unlike a standalone range, it treats a negative revision as compacted.
    """
    if at > view.current_revision:
        raise errors.FUTURE_REV.fresh()
    if at < view.compact_revision:
        raise errors.COMPACTED.fresh()


def _execute(view: View, outcome: Outcome, late: list[Late] | None) -> Steps[None]:
    add, begun = outcome.fields.append, False
    for op in outcome.operations:
        if begun:
            yield
        begun = True
        if isinstance(op, Put):
            assert isinstance(view, WriteTxn), "only a txn that reads is carried out on the past"
            revision, previous = operations.put_in(view, op)
            if previous:
                add(_response(_PUT, _header(revision) + field_bytes(_PREVIOUS_PUT, previous)))
            else:  # the same, where all lengths are one byte
                size = len(number := encode(revision))
                add(b"\x1a%c\x12%c\x0a%c\x18%b" % (size + 5, size + 3, size + 1, number))
        elif isinstance(op, Delete):
            assert isinstance(view, WriteTxn)
            fields = yield from _delete(view, op, late)
            fields.insert(0, _header(view.current_revision))
            add((_DELETE, fields))
        elif isinstance(op, Outcome):
            op.fields.insert(0, _NO_HEADER)
            add((_TXN, op.fields))
            if late is None or op.writes:
                yield from _execute(view, op, late)
            else:
                late.append(partial(_reads_of, _as_it_is(view), op))
        elif op is None:
            add(_NO_RESPONSE)
        else:
            fields = [_header(view.current_revision)]
            add((_RANGE, fields))
            if late is None:
                yield from _read(view, op, fields)
            else:
                late.append(partial(_read, _as_it_is(view), op, fields))


def _reads_of(view: Past, outcome: Outcome) -> Steps[list[Late]]:
    late: list[Late] = []
    yield from _execute(view, outcome, late)
    return late


def _as_it_is(view: View) -> Past:
    return view.now() if isinstance(view, WriteTxn) else view


def _read(view: View, request: pb.RangeRequest, fields: Fields) -> Steps[int]:
    body = yield from long_reads.range_in(view, request)
    fields.append(body)
    return len(body)


def _delete(
    change: WriteTxn, request: Delete | pb.DeleteRangeRequest, late: list[Late] | None
) -> Steps[Fields]:
    key, end, previous = request.key, request.range_end, request.prev_kv
    fields: Fields = [b""]
    if previous and late is not None:
        previous = False
        late.append(partial(_read_deleted, change.now(), key, end, fields))
    count, deleted = 0, operations.DELETED_AT_ONCE
    while deleted == operations.DELETED_AT_ONCE:
        if previous:
            fields.append(_previous(change.range(key, end, 0, deleted).encoded))
        deleted = change.delete_range(key, end, deleted)
        count += deleted
        yield
    fields[0] = field_uint(_DELETED, count)
    return fields


def _read_deleted(before: Past, key: bytes, end: bytes, fields: Fields) -> Steps[int]:
    size = 0
    for part in before.store.index.parts(key, end, long_reads.STEP):
        fields.append(pairs := _previous(before.range(*part).encoded))
        size += len(pairs)
        yield
    return size


def _previous(pairs: list[bytes]) -> bytes:
    return b"".join([field_bytes(_PREVIOUS_DELETED, pair) for pair in pairs])


def _header(revision: int) -> bytes:
    encoded = encode(revision)
    return b"\x0a%c\x18%b" % (1 + len(encoded), encoded)


def _response(tag: bytes, body: bytes) -> bytes:
    """Encodes the response of one operation as an element of the TxnResponse's `responses` field."""
    size = encode(len(body))
    return b"".join((b"\x1a", encode(1 + len(size) + len(body)), tag, size, body))


def _encoded(fields: list[Any]) -> bytes:
    for place, field in enumerate(fields):
        if isinstance(field, tuple):
            fields[place] = _response(field[0], _encoded(field[1]))
    return b"".join(fields)
