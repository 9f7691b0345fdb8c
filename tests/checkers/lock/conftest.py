"""Lines of a history about leases, locks and elections; and what its checks get of them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.checkers.etcd.calls import CALLS, KV
from gauntlet.checkers.lock.records import recipes
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.timeline.store import Store
from porcupine.history import Operation
from support.history_lines import Line, answer, call, kv, run_of, stream


class Lines:
    """Makes lines; every call takes 0.1 s from `at` (s). `tokens`: what the store says of locks' keys."""

    def __init__(self) -> None:
        self.tokens: dict[int, Change] = {}

    def grant(self, lease: int, at: float = 0, ttl: int = 10) -> Line:
        return call("Lease/LeaseGrant", at, {"ID": lease, "TTL": ttl}, answer(1, ID=lease, TTL=ttl))

    def lock(self, lease: int, at: float, token: int | None, revision: int, **more: Any) -> Line:
        """token: the revision of the key. The lock service does not tell it, the store does."""
        key = f"l/{more.pop('key', lease):x}"
        if token is not None:
            self.tokens[token] = Change(key.encode(), KV(key.encode(), b"", token, token, 1, lease))
        request = {"name": "l", "lease": lease}
        return call("Lock/Lock", at, request, answer(revision, key=key), **more)

    def unlock(self, lease: int, at: float, revision: int, **more: Any) -> Line:
        return call("Lock/Unlock", at, {"key": f"l/{lease:x}"}, answer(revision), **more)

    def write(self, lease: int, at: float, token: int, revision: int, done: bool = True) -> Line:
        """Of x, guarded by the lock's key."""
        compare = {"key": f"l/{lease:x}", "target": "CREATE", "create_revision": token}
        success = [{"request_put": {"key": "x", "value": f"{lease}"}}]
        responses = [{"response_put": {}}] if done else []
        response = answer(revision, succeeded=done, responses=responses)
        return call("KV/Txn", at, {"compare": [compare], "success": success}, response)

    def delete(self, at: float, revision: int) -> Line:
        """Of all keys of locks, by somebody."""
        return call("KV/DeleteRange", at, {"key": "l/", "range_end": "l0"}, answer(revision, deleted=1))

    def _leader(self, lease: int, token: int) -> Line:
        return {"name": "e", "key": f"e/{lease:x}", "rev": token, "lease": lease}

    def campaign(self, lease: int, at: float, token: int, **more: Any) -> Line:
        request = {"name": "e", "lease": more.pop("asked", lease), "value": "v"}
        response = answer(token, leader=self._leader(lease, token))
        return call("Election/Campaign", at, request, response, **more)

    def proclaim(self, lease: int, at: float, token: int, revision: int) -> Line:
        request = {"leader": self._leader(lease, token), "value": "w"}
        return call("Election/Proclaim", at, request, answer(revision))

    def resign(self, lease: int, at: float, token: int, revision: int) -> Line:
        return call("Election/Resign", at, {"leader": self._leader(lease, token)}, answer(revision))

    def seen(
        self, lease: int, at: float, token: int, mod: int, revision: int, observer: str | None = None
    ) -> Line | list[Line]:
        """Of Leader, or a message of an Observe stream."""
        response = answer(revision, kv=kv(f"e/{lease:x}", "v", mod, token, 1, lease))
        if observer is None:
            return call("Election/Leader", at, {"name": "e"}, response)
        asked, told = stream(
            "Election/Observe", (at, "request", {"name": "e"}), (at, "response", response), client=observer
        )
        return [each | {"stream": observer} for each in (asked, told)]

    def parsed(self, made: list[Any]) -> tuple[list[Operation], list[Operation]]:
        """(calls of locks and elections, calls on keys and leases)."""
        store = Store()
        for token in sorted(self.tokens):
            store.take(token, [self.tokens[token]])
        run = run_of(*made)
        return recipes(run, store), [each for each in run.history if isinstance(each.call, CALLS)]


@pytest.fixture
def lines() -> Lines:
    return Lines()


@pytest.fixture
def parse(lines: Lines) -> Callable[[list[Any]], tuple[list[Operation], list[Operation]]]:
    return lines.parsed
