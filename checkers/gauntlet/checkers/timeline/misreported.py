"""Corrects responses in which one number is wrong although the store did the right thing.

The check by revisions places each response by such numbers. So one wrong number would also look like a lost
write, a write applied twice, or a stale read. These rules correct the number in the history, and leave a
`Misreport` on the operation, which the check reports as the one mistake that it is.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import deletes, executed, overlap, puts, within
from gauntlet.checkers.etcd.watches import Event, order
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.shown import Shown
from porcupine.history import Operation

_MISREPORT: Final = "misreport"  # the tag of a corrected operation
EMPTY: Final = 1  # the revision of a store that nobody has written to


class Misreport(NamedTuple):
    """A tag on an operation whose response had one wrong number, which has been corrected in the history.

    `clause` describes the mistake, and follows the operation's description in the report. `former_code` is
    the violation code that earlier releases gave to this mistake; `--known` accepts either code.
    """

    code: Code
    clause: str
    former_code: str = ""


def misreport_of(operation: Operation) -> Misreport | None:
    found = operation.tags.get(_MISREPORT)
    return found if isinstance(found, Misreport) else None


def correct_responses(run: Run) -> None:
    """Corrects the responses in `run.history` that misreport a revision or a delete count, and tags each with
    a `Misreport`.
    """
    run.history = [_noting_the_first_revision(_with_a_revision(operation)) for operation in run.history]
    _correct_revisions(run)
    _correct_delete_counts(run)


def written_at_first(run: Run) -> list[c.KV]:
    """Returns the pairs put by a write that reported revision 1, which in etcd is the revision of the empty
    store.
    """
    return [
        c.KV(put.key, put.value, EMPTY, EMPTY, None, put.lease)
        for operation in run.history
        if misreport_of(operation) is TOOK_THE_FIRST_REVISION
        for put in executed(operation.call, operation.response)
        if isinstance(put, c.Put)
    ]


TOOK_THE_FIRST_REVISION: Final = Misreport(
    Code.WRITE_REPORTED_WRONG_REVISION,
    "got revision 1, which is that of the empty store in etcd, where the first write gets 2",
    Code.ACKNOWLEDGED_WRITE_MISSING.id,
)


def _corrected(operation: Operation, response: Any, misreport: Misreport) -> Operation:
    return replace(operation, response=response, tags={**operation.tags, _MISREPORT: misreport})


def _noting_the_first_revision(operation: Operation) -> Operation:
    """Tags a write that reported revision 1 with a `Misreport`, and returns other operations unchanged.

    This happens in a store that begins at revision 0. Its first write is treated as the store's initial
    contents.
    """
    response: Any = operation.response
    if operation.is_ok and c.effective(response) and response.revision == EMPTY:
        return _corrected(operation, response, TOOK_THE_FIRST_REVISION)
    return operation


def _with_a_revision(operation: Operation) -> Operation:
    """Returns the operation, corrected if it is a txn whose comparison failed and whose header has no
    revision. The revision is taken from its inner responses, if they have one.
    """
    response = operation.response
    if not isinstance(response, c.TxnAnswer) or response.succeeded is not False or response.revision != 0:
        return operation
    misreport = Misreport(Code.INCOMPLETE_HEADER, "has no revision in its header", Code.STALE_RESPONSE.id)
    revision = max(_inner_revisions(response), default=0) or None
    return _corrected(operation, response._replace(revision=revision), misreport)


def _inner_revisions(response: c.TxnAnswer) -> Iterator[int]:
    for inner in response.answers or ():
        yield inner.revision or 0
        if isinstance(inner, c.TxnAnswer):
            yield from _inner_revisions(inner)


def _events(run: Run) -> Iterator[Event]:
    return (event for watcher in run.watches for delivery in watcher.deliveries for event in delivery.events)


def _correct_revisions(run: Run) -> None:
    """Corrects each write whose response has a different revision than its watch event. Only a single put
    whose key and value no other request has is corrected.
    """
    revisions: dict[tuple[bytes, bytes], set[int]] = defaultdict(set)
    for event in _events(run):
        if event.value is not None:
            revisions[order(event.key), order(event.value)].add(event.mod_revision)
    requests = Counter((put.key, put.value) for each in run.history for put in puts(each.call))

    def corrected(operation: Operation) -> Operation:
        response, written = operation.response, [(put.key, put.value) for put in puts(operation.call)]
        if len(written) != 1 or requests[written[0]] > 1 or len(seen := revisions[written[0]]) != 1:
            return operation
        real = min(seen)
        if not isinstance(response, (c.PutAnswer, c.TxnAnswer)) or response.revision in (None, real):
            return operation
        if isinstance(response, c.TxnAnswer):
            inner = response.answers or ()
            if len(inner) != 1 or not isinstance(inner[0], c.PutAnswer):
                return operation
            response = response._replace(answers=(inner[0]._replace(revision=real),))
        clause = f"took revision {real}, and its response has {response.revision}"
        misreport = Misreport(Code.WRITE_REPORTED_WRONG_REVISION, clause)
        return _corrected(operation, response._replace(revision=real), misreport)

    run.history = list(map(corrected, run.history))


def _correct_delete_counts(run: Run) -> None:
    """Corrects the `deleted` counts in the history of a store that never reports the deletion of a single
    key.

    A revision that deleted keys is attributed to the first delete of those keys that returned this revision,
    unless another response claims it.
    """
    responded = [operation for operation in run.history if operation.is_ok]
    if any(response.deleted == 1 for operation in responded for response in _deletes_in(operation.response)):
        return
    gone: dict[int, set[bytes]] = defaultdict(set)  # by revision
    for event in _events(run):
        if event.value is None:
            gone[event.mod_revision].add(order(event.key))
    claimed = {c.answer_of(op).revision for op in responded if c.effective(c.answer_of(op))}
    shown, corrections = Shown(responded), {}
    for operation in responded:
        response: Any = operation.response
        if not isinstance(response, (c.DeleteAnswer, c.TxnAnswer)) or response.revision not in gone:
            continue
        revision: Any = response.revision
        if revision in claimed or shown.reached(operation.call_time_ns) >= revision:
            continue
        left = set(gone[revision])
        counted = _with_counts(operation.call, response, left)
        if not left:
            claimed.add(revision)
            clause = "did delete, but its response has 0 in the field deleted"
            misreport = Misreport(Code.DELETE_WRONG_COUNT, clause, Code.WRITE_APPLIED_TWICE.id)
            corrections[id(operation)] = _corrected(operation, counted, misreport)
    if any(_has_certainly_deleted(operation, run) for operation in corrections.values()):
        run.history = [corrections.get(id(operation), operation) for operation in run.history]


def _deletes_in(response: object) -> Iterator[c.DeleteAnswer]:
    if isinstance(response, c.DeleteAnswer):
        yield response
    elif isinstance(response, c.TxnAnswer):
        for inner in response.answers or ():
            yield from _deletes_in(inner)


def _with_counts(call: Any, response: Any, left: set[bytes]) -> Any:
    """Returns the response of a delete or txn with corrected counts of deleted keys.

    `left` has the keys that were really deleted and are not counted yet. Each delete counts those in its
    range, and removes them from `left`.
    """
    if isinstance(call, c.Delete) and isinstance(response, c.DeleteAnswer):
        hit = {key for key in left if within(key, call.key, call.end)}
        left -= hit
        return response._replace(deleted=len(hit))
    if isinstance(call, c.Txn) and isinstance(response, c.TxnAnswer):
        branch, responses = call.success if response.succeeded else call.failure, response.answers or ()
        if len(branch) == len(responses):
            pairs = zip(branch, responses, strict=True)
            return response._replace(answers=tuple(_with_counts(*pair, left) for pair in pairs))
    return response


def _has_certainly_deleted(delete: Operation, run: Run) -> bool:
    """Returns whether `delete` itself must have removed a key: a key in its range had been put, and no lease
    expiry or indeterminate write can have removed it instead.
    """
    spans = [
        (request.key, request.end)
        for request in executed(delete.call, delete.response)
        if isinstance(request, c.Delete)
    ]
    was_put = False
    for operation in run.history:
        if operation.call_time_ns > (delete.return_time_ns or 0):
            break
        for put in puts(operation.call):
            if any(within(put.key, *span) for span in spans):
                if put.lease:
                    return False
                was_put = True
        if operation.is_unknown and any(
            overlap(other, span) for other in deletes(operation.call) for span in spans
        ):
            return False
    return was_put
