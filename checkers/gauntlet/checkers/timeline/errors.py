"""Decides whether a successful call should have failed, and whether a returned error can have been right.

A history does not give the exact state in which a request ran: leases and compactions take no revision, and
an error has none. So the model is asked about the state that is most favourable to the response. A success is
wrong if an error applies even with every lease that may have existed and the least compaction. An error is
wrong if it does not apply at any revision of the call, even with the fewest leases and the most compaction.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple, cast

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import (
    each_of,
    executed,
    is_recipe,
    leases_of,
    may_delete,
    overlap,
    puts,
    spans,
)
from gauntlet.checkers.model.specification import state_errors, succeeds
from gauntlet.checkers.model.state import Snapshots, State
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import Known
from gauntlet.checkers.timeline.leases import EndedLeases
from gauntlet.checkers.timeline.presence import NEVER
from gauntlet.checkers.timeline.store import covered
from gauntlet.checkers.timeline.writers import is_indeterminate_write
from porcupine.history import Operation

STATE_ERRORS = (c.COMPACTED, c.FUTURE_REVISION, c.KEY_NOT_FOUND, c.LEASE_NOT_FOUND, c.LEASE_EXISTS)


class Due(NamedTuple):
    """An error that a successful call should have returned. `shown_by`: a response that proves the state."""

    error: c.Refused
    shown_by: Operation | None = None
    by_keys: bool = False  # it follows from the keys of a revision, which may be a guess


class Errors:
    """Decides, with the model of etcd, which errors a call must have returned and which it may have returned.

    `expiries` has an `Expire` operation for each lease expiry that the store's revisions show.
    """

    def __init__(self, run: Run, known: Known, expiries: Sequence[Operation] = ()) -> None:
        self._run, self._known = run, known
        self._leases = EndedLeases([*run.history, *expiries], shared=run.own_prefix is not None)
        self._strictest = run.models()[0]

    def due(self, operation: Operation) -> Iterator[Due]:
        """Yields the errors that a successful operation should certainly have returned instead."""
        call, response, known = c.call_of(operation), c.answer_of(operation), self._known
        for error in dict.fromkeys(known.model.request_errors(call)):
            yield Due(error)
        called, returned = operation.call_time_ns, operation.return_time_ns or NEVER
        path = c.Txn((), tuple(executed(call, response))) if isinstance(call, c.Txn) else call
        revision = (
            response.revision - c.effective(response)
            if response.revision
            else min(known.shown.after(returned), known.ceiling)
        )
        compacted, compaction = known.compactions.at_least(operation)
        leases, end = {}, None
        if isinstance(call, c.Grant):
            if response.revision and known.is_exact(revision) and known.store.attached(call.id, revision):
                leases[call.id] = 0
        else:
            for lease in leases_of(path):
                ended = self._leases.before(lease, called, returned, response.revision or 0)
                if ended := ended or self._leases.revoked_too(operation):
                    end = ended
                else:
                    leases[lease] = 0
        for error in dict.fromkeys(state_errors(State(known.store, revision, compacted, leases), path)):
            if error == c.COMPACTED and _only_negative_revisions(path, compacted):
                continue
            if error != c.KEY_NOT_FOUND:
                yield Due(error, {c.COMPACTED: compaction, c.LEASE_NOT_FOUND: end}.get(error))
            elif response.revision and self._knows(call, revision, guesses=True):
                yield Due(error, by_keys=True)

    def possible(
        self, error: c.Refused, call: c.Call, called: int, returned: int, guesses: bool = False
    ) -> bool:
        """Returns whether `error` may have applied to `call` at some moment between `called` and `returned`.
        With `guesses`, inferred revisions are treated as certain.
        """
        if error in self._strictest.request_errors(call):
            return True
        if error not in STATE_ERRORS:
            return error == c.TOO_MANY_OPS and too_deep(call)
        return any(error in state_errors(*pair) for pair in self._states(call, called, returned, guesses))

    def _states(
        self, call: c.Call, called: int, returned: int, guesses: bool
    ) -> Iterator[tuple[State, c.Call]]:
        """Yields (store state, call) for each state that the call may have seen between the times `called`
        and `returned`, to test whether its error was justified.

        Where the keys are unknown, a txn is replaced by one that has the operations of all its possible
        branches. With `guesses`, inferred revisions are treated as certain.
        """
        known, store = self._known, self._known.store
        low = 0 if c.is_serializable(call) else known.shown.reached(called)
        high = NEVER if c.is_serializable(call) else max(low, known.shown.after(returned))
        compacted, last = known.compactions.at_most(returned, min(high, known.ceiling)), min(high, store.last)
        if isinstance(call, c.Grant):
            gone = self._leases.before(call.id, called, returned)
            yield State(leases={} if gone else {call.id: 0}), call
            return
        if not (self._knows(call, min(low, last), guesses) and self._knows(call, last, guesses)):
            yield State(Snapshots(), low, compacted), self._all_paths(call, None)
            return
        for revision in store.distinct(low, last):
            attached = (lease for lease in leases_of(call) if store.attached(lease, revision))
            leases = dict.fromkeys(attached, 0) if known.is_exact(revision) else {}
            yield State(store, revision, compacted, leases), call
        if high > last:
            lasting = (kv for put in puts(call) if (kv := store.get(put.key, last)) and self._lasts(kv))
            keys = Snapshots.of(last, lasting)
            yield State(keys, max(low, last), compacted), self._all_paths(call, store.at(last))

    def _knows(self, call: c.Call, revision: int, guesses: bool) -> bool:
        known, store = self._known, self._known.store
        if guesses:
            return store.first <= revision <= store.last and covered(store, call)
        return store.whole and known.is_exact(revision) and covered(store, call)

    # ---- after the last revision that is known ----

    def _all_paths(self, call: c.Call, last: State | None) -> c.Call:
        """Flattens a txn whose branch is unknown into one without comparisons that has every operation it may
        have run.

        `last` is the store's last known state before the txn, or None. It decides the branch if the compared
        keys cannot have changed since. Other calls are returned unchanged.
        """
        if not isinstance(call, c.Txn):
            return call
        branch = (*call.success, *call.failure) if call.compare else call.success
        if last and not any(self._may_change(last, compare.key, compare.end) for compare in call.compare):
            branch = call.success if succeeds(last, call) else call.failure
        return c.Txn((), tuple(cast(c.Request, self._all_paths(part, last)) for part in branch))

    def _may_change(self, last: State, key: bytes, end: bytes) -> bool:
        leased = any(kv.lease != 0 for kv in last.keys.range(key, end, last.revision))
        written = (span for write in self._pending for span in spans(write.call))
        return self._unrecorded or leased or any(overlap(span, (key, end)) for span in written)

    def _lasts(self, kv: c.KV) -> bool:
        """Returns whether the key certainly still exists after the last known revision, because no lease
        expiry or indeterminate write can have deleted it.
        """
        return not (self._unrecorded or kv.lease != 0) and not any(
            may_delete(write.call, kv.key) or leases_of(write.call) for write in self._pending
        )

    @cached_property
    def _pending(self) -> list[Operation]:
        return list(filter(is_indeterminate_write, self._run.history))

    @cached_property
    def _unrecorded(self) -> bool:
        """Whether keys may have changed without a KV request in the history, for example through the lock
        service or other clients.
        """
        services = any(is_recipe(operation.call) for operation in self._run.history)
        return services or self._run.own_prefix is not None or self._known.jump is not None


def _only_negative_revisions(call: c.Call, compacted: int) -> bool:
    """Returns whether `call` is a txn that reads no compacted revision other than negative ones.

    etcd rejects a txn that reads a negative revision as compacted, and so must a member that shares a log
    with etcd. But rpc.proto defines a negative revision as the newest, so another store may serve it.
    """
    reads = (part.revision for part in each_of(call) if isinstance(part, c.Range))
    return isinstance(call, c.Txn) and not any(0 < revision < compacted for revision in reads)


def too_deep(call: c.Call, levels: int = 45) -> bool:
    """Returns whether txns are nested so deeply in `call` that a server may fail to parse it.

    Protobuf libraries other than Go's parse 100 levels of messages, and each txn takes two.
    """
    inner = (*call.success, *call.failure) if isinstance(call, c.Txn) else ()
    return not levels or any(too_deep(operation, levels - 1) for operation in inner)
