"""Txns and deletes, a few keys at a time: others may come between the steps of one that has very many.

Rules (etcd's txn package):

- All compares, nested ones too, look at the state before the txn and choose one path through it. Then every
  operation on the path is checked against that same state; only then is anything written. A compare of the
  value of a key that does not exist fails; of anything else it sees zero.
- Response headers inside a txn hold the revision at that point, those of nested txns none; the outermost
  holds the revision afterwards. The service adds cluster, member and term.
- A put of a key that the same txn has deleted is refused (`checks`). Where the log has one all the same, from
  a member that does not, it finds an empty value and no lease to keep.
- One that only reads does not go through the log. It is of one revision all the same.

The entries behind a long txn wait until it has written. So all its ranges are compared at once (`compares`),
and what its answer has to tell of keys is read later, by whoever needs that answer, as it was then.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.mvcc import compares, long_reads, operations
from gauntlet.reference.mvcc.compares import Question
from gauntlet.reference.mvcc.operations import LeaseExists
from gauntlet.reference.mvcc.store import Change, Past, Store, WriteTxn
from gauntlet.reference.steps import Steps

View = WriteTxn | Past
Late = Callable[[], Steps["int | list[Late]"]]
"""Reads something into an answer; gives its size in bytes, or the reads that it consists of."""

# Reading a value may take as long as looking at so many keys.
_VALUE = 8
# An answer that tells nothing twice is no larger than the store; this is for what is told of each pair.
_SPARE = 64 << 20
TOO_LARGE = RpcError(Code.RESOURCE_EXHAUSTED, "etcdserver: the txn reads more than twice what there is")


class _ComparesRanges(Exception):
    """Few txns do, so the others are not searched for such compares first."""


class _Path(NamedTuple):
    """The branch that a txn takes. `requests`: each with its kind; for a nested txn its path."""

    succeeded: bool
    requests: list[tuple[str | None, Any]]
    writes: bool


def write(
    store: Store, request: pb.TxnRequest, lease_exists: LeaseExists, late: list[Late] | None = None
) -> Steps[tuple[pb.TxnResponse, list[Change]]]:
    """Carries out a txn. Raises what its path would raise first, having changed nothing. `late` gets what is
    left to read for the answer; without it all of that is read meanwhile."""
    change = store.write()
    response = yield from _carry_out(change, request, lease_exists, late)
    return response, change.end()


def delete_range(
    store: Store, request: pb.DeleteRangeRequest, late: list[Late] | None = None
) -> Steps[tuple[pb.DeleteRangeResponse, list[Change]]]:
    """The same for a delete; it cannot fail."""
    change = store.write()
    response = pb.DeleteRangeResponse()
    yield from _delete(change, request, response, late)
    return response, change.end()


def read(store: Store, request: pb.TxnRequest) -> Steps[pb.TxnResponse]:
    """The same for a txn that writes nothing."""
    late: list[Late] = []
    response = yield from _carry_out(Past(store), request, lambda _: False, late)
    yield from complete(store, late)
    return response


def complete(store: Store, late: Iterable[Late]) -> Steps[None]:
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


def is_long(store: Store, request: pb.TxnRequest, most: int) -> bool:
    """Whether a txn has more than `most` keys to look at; one that is in several ranges counts as often."""
    return _left(store, request, most) < 0


def _left(store: Store, request: pb.TxnRequest, left: int) -> int:
    """Counts down, and stops below zero. Every txn comes here: slices are faster to walk than the fields."""
    extent = store.index.extent
    for compare in request.compare[:]:
        if (left := left - (extent(compare.key, end) if (end := compare.range_end) else 1)) < 0:
            return left
    for op in request.success[:] + request.failure[:]:
        kind = op.WhichOneof("request")
        if kind == "request_range":
            asked = op.request_range
            left -= extent(asked.key, asked.range_end) if asked.range_end else _VALUE
        elif kind == "request_delete_range":
            left -= store.index.count(op.request_delete_range.key, op.request_delete_range.range_end)
        elif kind == "request_txn":
            left = _left(store, op.request_txn, left)
        else:
            left -= 1
        if left < 0:
            break
    return left


def _carry_out(
    view: View, request: pb.TxnRequest, lease_exists: LeaseExists, late: list[Late] | None
) -> Steps[pb.TxnResponse]:
    try:
        path = _choose_path(view, request, None, lease_exists)
    except _ComparesRanges:
        judged = yield from compares.judge(view, _range_compares(request))
        path = _choose_path(view, request, judged, lease_exists)
    response = pb.TxnResponse()
    yield from _execute(view, path, response, late)
    response.header.revision = view.current_revision
    return response


def _range_compares(request: pb.TxnRequest) -> Iterator[pb.Compare]:
    for compare in request.compare:
        if compare.range_end:
            yield compare
    for op in (*request.success, *request.failure):
        if op.HasField("request_txn"):
            yield from _range_compares(op.request_txn)


def _choose_path(
    view: View, request: pb.TxnRequest, judged: dict[Question, bool] | None, lease_exists: LeaseExists
) -> _Path:
    """Raises what an operation on it would; and without `judged`, _ComparesRanges where that is needed."""
    succeeded = True
    for compare in request.compare[:]:
        if not compare.range_end:
            succeeded = operations.holds(view, compare)
        elif judged is None:
            raise _ComparesRanges
        else:
            succeeded = judged[Question.of(compare)]
        if not succeeded:
            break
    requests: list[tuple[str | None, Any]] = []
    writes = False
    for op in (request.success if succeeded else request.failure)[:]:
        kind = op.WhichOneof("request")
        asked: Any = kind and getattr(op, kind)
        if kind == "request_range":
            if at := asked.revision:
                _check_revision(view, at)
        elif kind == "request_txn":
            asked = _choose_path(view, asked, judged, lease_exists)
            writes |= asked.writes
        else:
            writes = True
            if kind == "request_put":
                operations.check_put_in(view, asked, lease_exists)
        requests.append((kind, asked))
    return _Path(succeeded, requests, writes)


def _check_revision(view: View, at: int) -> None:
    """Unlike a range of its own, one in a txn takes a negative revision for a compacted one."""
    if at > view.current_revision:
        raise errors.FUTURE_REV.fresh()
    if at < view.compact_revision:
        raise errors.COMPACTED.fresh()


def _execute(view: View, path: _Path, response: pb.TxnResponse, late: list[Late] | None) -> Steps[None]:
    response.succeeded = path.succeeded
    response.header.SetInParent()
    add = response.responses.add
    for kind, asked in path.requests:
        result = add()
        if kind == "request_range":
            answer = result.response_range
            answer.header.revision = view.current_revision
            if late is None:
                yield from _read(view, asked, answer)
            else:
                late.append(partial(_read, _as_it_is(view), asked, answer))
                yield
        elif kind == "request_txn":
            if late is None or asked.writes:
                yield from _execute(view, asked, result.response_txn, late)
            else:
                late.append(partial(_reads_of, _as_it_is(view), asked, result.response_txn))
                yield
        elif not isinstance(view, WriteTxn):
            raise AssertionError("only a txn that reads is carried out on a view")
        elif kind == "request_put":
            operations.put_in(view, asked, result.response_put)
            yield
        elif kind == "request_delete_range":
            yield from _delete(view, asked, result.response_delete_range, late)


def _reads_of(view: Past, path: _Path, response: pb.TxnResponse) -> Steps[list[Late]]:
    late: list[Late] = []
    yield from _execute(view, path, response, late)
    return late


def _as_it_is(view: View) -> Past:
    return view.now() if isinstance(view, WriteTxn) else view


def _read(view: View, request: pb.RangeRequest, response: pb.RangeResponse) -> Steps[int]:
    body = yield from long_reads.range_in(view, request)
    response.MergeFromString(body)
    return len(body)


def _delete(
    change: WriteTxn,
    request: pb.DeleteRangeRequest,
    response: pb.DeleteRangeResponse,
    late: list[Late] | None,
) -> Steps[None]:
    previous = request.prev_kv
    if previous and late is not None:
        previous = False
        late.append(partial(_read_deleted, change.now(), request, response))
    yield from operations.delete_in(change, request, response, previous)


def _read_deleted(
    before: Past, request: pb.DeleteRangeRequest, response: pb.DeleteRangeResponse
) -> Steps[int]:
    pairs = pb.RangeRequest(key=request.key, range_end=request.range_end)
    body = yield from long_reads.range_in(before, pairs)
    response.prev_kvs.extend(pb.RangeResponse.FromString(body).kvs)
    return len(body)
