"""Decides which revisions the lock and election services can have created (etcd's package `concurrency`).

1. Lock creates the key NAME/LEASE, with no value and that lease.
2. Campaign puts its value there, with that lease.
3. Proclaim puts its value at the leader's key, with the leader's lease, if that key was created at `rev`.
4. For a request without a lease the service grants one.
5. Unlock, Resign, a waiter that gives up and the end of a lease delete such keys. The checks `lock`,
   `election` and `lease` judge those.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import RecipeKeys, is_recipe
from gauntlet.checkers.model.compare import same_changes
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import Known


class _Put(NamedTuple):
    """A put that a lock or election call may perform. `created` is the create revision that the key must
    already have: 0 if it must be absent, None for any.
    """

    lease: int
    created: int | None


class RecipeWrites:
    def __init__(self, run: Run, known: Known) -> None:
        self._known = known
        self._keys = RecipeKeys(operation.call for operation in run.history)
        # By key and value: when each put was first requested. The key is NAME/ if the lease is not known.
        self._puts: dict[tuple[bytes, bytes], dict[_Put, int]] = defaultdict(dict)
        for operation in run.history:
            call = operation.call
            if not (is_recipe(call) and (operation.is_ok or operation.is_unknown)):
                continue
            request = call.request
            value, owner = c.data(request.get("value", "")), request.get("leader", request)
            lease = owner.get("lease", 0)
            if call.rpc == "Election/Proclaim":
                key, put = c.data(owner.get("key", "")), _Put(lease, owner.get("rev", 0))
            elif call.rpc in ("Lock/Lock", "Election/Campaign"):
                key = c.data(request.get("name", "")) + (b"/%x" % lease if lease else b"/")
                put = _Put(lease, 0 if call.rpc == "Lock/Lock" else None)
            else:
                continue
            self._puts[key, value].setdefault(put, operation.call_time_ns)

    def explain(self, revision: int, changes: Sequence[Change]) -> bool:
        """Returns whether a call to the lock or election service can have made these changes at
        `revision`.
        """
        if not all(key in self._keys for key, _ in changes):
            return False
        if all(kv is None for _, kv in changes) or not self._known.is_exact(revision):
            return True
        key, kv = changes[0]
        if kv is None or kv.value is None or kv.lease is None:
            return len(changes) == 1
        candidates = list(self._puts.get((key, kv.value), {}).items())
        if key.endswith(suffix := b"%x" % kv.lease):
            candidates += self._puts.get((key.removesuffix(suffix), kv.value), {}).items()
        store, before = self._known.store, self._known.store.get(key, revision - 1)
        created = before.create_revision if before else 0
        is_requested = any(
            put.lease in (0, kv.lease)
            and (None in (put.created, created) or put.created == created)
            and self._known.shown.reached(called) < revision
            for put, called in candidates
        )
        due = store.changes_of(self._known.model, c.Put(key, kv.value, kv.lease), revision - 1)
        return bool(kv.lease) and is_requested and same_changes(due, changes)
