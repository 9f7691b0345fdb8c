"""Records metrics about applied log entries: their durations, and counts of the operations in them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.mvcc.decoded import Delete, Put, Txn
from gauntlet.reference.mvcc.txn import Outcome
from gauntlet.reference.node import Node
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.metrics.tally import APPLY_BOUNDS, Histogram, Tally


class Applies:
    """Observes a node's applied entries and records their metrics in `tally`.

    If an apply takes more than `slow_after` seconds, `on_slow` is called with the operation and the seconds.
    """

    def __init__(
        self, tally: Tally, clock: Clock, node: Node, slow_after: float, on_slow: Callable[[str, float], None]
    ) -> None:
        self._tally = tally
        self._clock = clock
        self._node = node
        self._slow_after = slow_after
        self._on_slow = on_slow
        self._counters: dict[str, Callable[[Any, Any], None]] = {
            "put": self._put,
            "delete_range": self._delete,
            "txn": self._txn,
            "lease_grant": self._grant,
        }
        self._succeeded: dict[str, Histogram] = {}
        self._failed: dict[str, Histogram] = {}
        node.observe = self.applied
        node.observe_pause = self.paused

    def applied(self, name: str, request: Any, result: Applied, took: float) -> None:
        """Records the metrics of one applied request, which took `took` seconds.

        `name` is the field of InternalRaftRequest that held the request.
        """
        error = result.error
        known = self._succeeded if error is None else self._failed
        times = known.get(name)
        if times is None:
            times = known[name] = Histogram(APPLY_BOUNDS)
            self._tally.apply_times[_operation(name), error is None] = times
        times.observe(took)
        if took > self._slow_after > 0:
            self._tally.slow_applies += 1
            self._on_slow(_operation(name), took)
        if result.job is not None:
            self.paused(took)  # its first step is part of the apply
            began = self._clock.monotonic() - took
            self._node.when_compacted(result.job, partial(self._compacted, result.job, began))
        # What has a revision was carried out, although the answer may be that it took the last space.
        if result.revision and (error is None or error is errors.NO_SPACE):
            count = self._counters.get(name)
            if count is not None:
                count(request, result.response)
            elif name == "lease_revoke":
                self._revoke(result.revoked_keys)

    def paused(self, took: float) -> None:
        """Records a compaction batch of `took` seconds as a pause of both the database and the key index.

        One batch compacts the two together.
        """
        self._tally.compaction_pauses.observe(took * 1000)
        self._tally.index_compaction_pauses.observe(took * 1000)

    def _compacted(self, job: CompactionJob, began: float) -> None:
        tally = self._tally
        tally.compacted_keys += job.deleted
        tally.compactions_at = self._clock.wall()
        tally.compaction_total.observe((self._clock.monotonic() - began) * 1000)

    def _put(self, request: pb.PutRequest, response: pb.PutResponse | None) -> None:
        self._tally.puts += 1
        self._tally.put_bytes += len(request.key) + len(request.value)

    def _delete(self, request: pb.DeleteRangeRequest, outcome: Outcome) -> None:
        self._tally.deletes += 1

    def _txn(self, request: Txn, outcome: Outcome) -> None:
        """Counts the operations of the branch that was taken, nested ones too."""
        tally, done, taken = self._tally, 0, outcome.operations[:]
        for operation in taken:
            if isinstance(operation, Outcome):
                taken += operation.operations
                continue
            done += 1
            if isinstance(operation, Put):
                tally.puts += 1
                tally.put_bytes += len(operation.key) + len(operation.value)
            elif isinstance(operation, Delete):
                tally.deletes += 1
            else:
                tally.ranges += 1
        tally.txns += done > 1

    def _grant(self, request: pb.LeaseGrantRequest, response: pb.LeaseGrantResponse) -> None:
        self._tally.leases_granted += 1
        self._tally.lease_ttls.observe(response.TTL)

    def _revoke(self, keys: int) -> None:
        self._tally.leases_revoked += 1
        self._tally.deletes += keys
        self._tally.txns += keys > 1


def _operation(name: str) -> str:
    """Converts a request's field name to etcd's metric label: `lease_grant` becomes `LeaseGrant`."""
    return "".join(part.capitalize() for part in name.split("_"))
