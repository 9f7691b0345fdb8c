"""Txns and deletes, a few keys at a time: others may come between the steps of one that has very many.

Rules (etcd's txn package):

- All compares, nested ones too, look at the state before the txn and choose one path through it. Then every
  operation on the path is checked against that same state; only then is anything written. A compare of the
  value of a key that does not exist fails; of anything else it sees zero.
- Response headers inside a txn hold the revision at that point, those of nested txns none. The service adds
  the outermost, with the revision afterwards.
- A put of a key that the same txn has deleted is refused (`checks`). Where the log has one all the same, from
  a member that does not, it finds an empty value and no lease to keep.
- One that only reads does not go through the log. It is of one revision all the same.

The entries behind a long txn wait until it has written. So all its ranges are compared at once (`compares`),
and what its answer has to tell of keys is read later, by whoever needs that answer, as it was then. Responses
are joined from the pairs as they are stored.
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
"""Reads something into an answer; gives its size in bytes, or the reads that it consists of."""
Fields = list["bytes | tuple[bytes, Fields]"]
"""Of a response: encoded ones, and the responses of operations that may still grow, each with its tag."""

# An answer that tells nothing twice is no larger than the store; this is for what is told of each pair.
_SPARE = 64 << 20
TOO_LARGE = RpcError(Code.RESOURCE_EXHAUSTED, "etcdserver: the txn reads more than twice what there is")

_RANGE, _PUT, _DELETE, _TXN = b"\x0a", b"\x12", b"\x1a", b"\x22"  # tags of ResponseOp
_SUCCEEDED, _NO_HEADER, _NO_RESPONSE = b"\x10\x01", b"\x0a\x00", b"\x1a\x00"
_PREVIOUS_PUT, _DELETED, _PREVIOUS_DELETED = b"\x12", b"\x10", b"\x1a"


@dataclass(slots=True)
class Outcome:
    """The branch that a txn takes, and its response. `operations`: for a nested txn, its outcome."""

    succeeded: bool
    operations: list[Any]
    writes: bool
    fields: Fields

    def encoded(self) -> bytes:
        """The response without its header, once nothing is left to read for it."""
        return _encoded(self.fields)


def write(
    store: Store, txn: Txn, lease_exists: LeaseExists, late: list[Late] | None = None
) -> Steps[tuple[Outcome, list[Change]]]:
    """Carries out a txn. Raises what its path would raise first, having changed nothing. `late` gets what is
    left to read for the answer; without it all of that is read meanwhile."""
    change = store.write()
    judged = (yield from compares.judge(change, txn.range_compares)) if txn.range_compares else {}
    outcome = _choose_path(change, txn, judged, lease_exists)
    yield from _execute(change, outcome, late)
    return outcome, change.end()


def delete_range(
    store: Store, request: pb.DeleteRangeRequest, late: list[Late] | None = None
) -> Steps[tuple[Outcome, list[Change]]]:
    """The same for a delete; it cannot fail."""
    change = store.write()
    fields = yield from _delete(change, request, late)
    return Outcome(True, [], True, fields), change.end()


def read(store: Store, txn: Txn) -> Steps[tuple[Outcome, int]]:
    """The same for a txn that writes nothing, with the revision that it is of."""
    late: list[Late] = []
    now = Past(store)
    outcome = _choose_path(now, txn, (yield from compares.judge(now, txn.range_compares)), lambda _: False)
    yield from _execute(now, outcome, late)
    yield from complete(store, outcome, late)
    return outcome, now.current_revision


def complete(store: Store, outcome: Outcome, late: Iterable[Late]) -> Steps[None]:
    """Reads what is left for an answer. TOO_LARGE: one value may be asked for a hundred thousand times."""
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
    """Raises what an operation on it would."""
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
    """Unlike a range of its own, one in a txn takes a negative revision for a compacted one."""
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
    """The response of one operation, as a field of the txn's."""
    size = encode(len(body))
    return b"".join((b"\x1a", encode(1 + len(size) + len(body)), tag, size, body))


def _encoded(fields: list[Any]) -> bytes:
    for place, field in enumerate(fields):
        if isinstance(field, tuple):
            fields[place] = _response(field[0], _encoded(field[1]))
    return b"".join(fields)
