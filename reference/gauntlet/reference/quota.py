"""Estimates a request's cost against the storage quota as etcd does: key and value bytes plus an overhead."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from gauntlet.api.messages import etcdserverpb as pb
    from gauntlet.reference.mvcc.decoded import Put

KEY_OVERHEAD = 256
LEASE_COST = 64


def put_cost(request: Put | pb.PutRequest) -> int:
    return KEY_OVERHEAD + len(request.key) + len(request.value)
