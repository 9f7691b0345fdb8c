"""Recognizes etcd's known bugs in which it serves a user who lacks the permission."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from gauntlet.checkers.auth.check import READ, Listed, Needed, Unpermitted, UnpermittedWatch, needs_of_call
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import known_store
from porcupine.history import Operation


def unpermitted(evidence: Unpermitted, _finding: Finding) -> Code | None:
    run, rights, operation, missing, since = evidence
    user, call = str(operation.tags["user"]), operation.call
    back = operation.return_time_ns or operation.call_time_ns
    if all(rights.possible(user, needed, since, back, kept=True) for needed in missing):
        return Code.SERVED_BY_REPLACED_PERMISSION
    if isinstance(call, c.TimeToLive):
        new = all(_is_new(run, needed.span[0], operation) for needed in missing if needed is not None)
        return Code.NEW_LEASE_KEY_DISCLOSED if new else None
    return _unchecked_part(call, missing) if isinstance(call, c.Txn) else None


def unpermitted_watch(evidence: UnpermittedWatch, _finding: Finding) -> Code | None:
    rights, watcher, (_, (start, end)), since, at_ns = evidence
    first_key = Needed(READ, (start, start + b"\0"))
    may_read = rights.possible(str(watcher.user), first_key, since, at_ns)
    return Code.OPEN_WATCH_WITHOUT_PERMISSION if end == c.FROM_KEY and may_read else None


def listed(evidence: Listed, _finding: Finding) -> Code | None:
    presence, call, back = evidence
    return Code.REPLACED_PERMISSION_LISTED if presence.possible(call, back, kept=True) else None


def _is_new(run: Run, key: bytes, operation: Operation) -> bool:
    """Returns whether the key may have been attached to its lease after the member had checked the user's
    permission to read the lease's keys.
    """
    known, member = known_store(run), operation.tags.get("member")
    before = (header for header in run.headers if header.back < operation.call_time_ns)
    reached = max((header.revision for header in before if header.member == member), default=0)
    last = known.shown.after(operation.return_time_ns or 0)
    return known.watched and (not known.tells(last) or (known.store.changed(key, last) or 0) > reached)


def _unchecked_part(txn: c.Txn, missing: Sequence[Needed | None]) -> Code | None:
    """Returns the code of a known bug if the missing permissions are needed only by `prev_kv` in the txn's
    puts, or only by its nested txns. Otherwise returns None.
    """
    outer = [each for each in (*txn.success, *txn.failure) if not isinstance(each, c.Txn)]
    if set(missing).isdisjoint(needs_of_call(_without_prev_kv(txn))):
        return Code.TXN_PREV_KV_WITHOUT_PERMISSION
    if set(missing).isdisjoint(needs_of_call(_without_prev_kv(c.Txn(txn.compare, tuple(outer))))):
        return Code.INNER_TXN_WITHOUT_PERMISSION
    return None


def _without_prev_kv(call: Any) -> Any:
    if isinstance(call, c.Txn):
        return c.Txn(
            call.compare, *(tuple(map(_without_prev_kv, way)) for way in (call.success, call.failure))
        )
    return call._replace(prev_kv=False) if isinstance(call, c.Put) else call
