"""A state machine and the log it applies: requests in, answers out."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.backend import Backend, MemoryBackend
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.request import decode_request, encode_request


class Replica:
    """`backend` may hold the data of an earlier life. `options` are the state machine's."""

    def __init__(self, backend: Backend | None = None, **options: Any) -> None:
        settings = {"cluster_id": 7, "min_lease_ttl": 2, "quota_bytes": 1 << 30, **options}
        self.machine = StateMachine(Store(MemoryBackend() if backend is None else backend), **settings)

    def apply(self, user: str = "", **request: Any) -> Applied:
        """Applies the next entry, as read from the log; proposed by `user` if one is named."""
        machine = self.machine
        ((name, body),) = request.items()
        caller = AuthInfo(user, machine.auth.revision) if user else NOBODY
        entry = decode_request(encode_request(name, body, 1, caller))
        assert (entry.name, getattr(entry.body, "message", entry.body), entry.caller) == (name, body, caller)
        return machine.apply(machine.applied_index + 1, 1, entry, 0.0)

    def put(self, key: bytes, value: bytes = b"v", user: str = "", **fields: Any) -> Applied:
        return self.apply(user, put=pb.PutRequest(key=key, value=value, **fields))

    def keys(self) -> list[bytes]:
        return [kv.key for kv in self.machine.store.range(b"\0", b"\0").kvs]

    def restarted(self) -> Replica:
        """Another life on the same data."""
        self.machine.commit()
        return Replica(self.machine.backend)

    def install(self, other: Replica) -> None:
        """Takes over the other's state as a snapshot."""
        other.machine.commit()
        self.machine.open(Store(MemoryBackend(other.machine.backend.view())))


@pytest.fixture
def replica() -> Callable[..., Replica]:
    return Replica
