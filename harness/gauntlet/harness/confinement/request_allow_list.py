"""The allow-list for requests to a cluster that others use. It has no clock and does no I/O.

Rules:
1. A request passes only if `_RULES` has its RPC, and all its fields and enum values are known.
2. Every key and range lies below the prefix: in comparisons, in both branches of a transaction at any depth,
   and in the keys that locks and elections make from a name.
3. Every lease has an ID from the run's range, which follows from the prefix. So the leases of a killed run
   can be found. A grant without an ID gets the next one of the range.
4. Before a request is sent, an estimate of what it adds to the database is charged to the write budget. A put
   also pays for the tombstone of its key, so deletes are free, and possible when the budget is spent. A
   branch that cannot run is free too.
5. No transaction passes that is known to make members of any etcd release diverge.
6. A refusal names no key and no lease: either may be another client's.
"""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Any, Final, Self

from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.known_bugs.matching import meets
from gauntlet.harness.known_bugs.table import KNOWN_BUGS
from gauntlet.harness.settings.external_limits import DISPOSABLE
from gauntlet.workloads.client import PATHS, Avoided
from google.protobuf.message import DecodeError

PUT_BYTES: Final = 128  # that the database needs for a revision and a tombstone, beside key and value
LEASE_BYTES: Final = 1024  # more than a lease takes; it bounds the IDs that a cleanup may have to try
PAGE_BYTES: Final = 4096
LEAST_LEASES: Final = 4096

GRANT: Final = PATHS["Lease/LeaseGrant"]
REVOKE: Final = PATHS["Lease/LeaseRevoke"]
COMPACT: Final = PATHS["KV/Compact"]

_triggers_a_bug: Final = meets([bug for bug in KNOWN_BUGS if bug.asks is not None])


class Refused(Avoided, HarnessError):
    """Raised when the guard blocks a request, before it is sent."""

    option = DISPOSABLE

    def __init__(self, reason: str, path: str = "") -> None:
        super().__init__(reason)
        self.reason, self.path = reason, path

    @property
    def what(self) -> str:
        return f"{self.path.rpartition('.')[2] or 'a request'} {self.reason}"

    def __str__(self) -> str:
        return f"{self.what}: on a cluster that Gauntlet did not start, that needs {self.option}"


class Skipped(Refused):
    """Raised for a blocked request that workloads can do without, such as a compaction. It is not counted."""


class OverBudget(Refused):
    """Raised if a request would write more than is left of the run's write budget."""

    option = f"a larger --write-budget, or {DISPOSABLE}"


class OverQuota(OverBudget):
    """Raised if a request would exceed a write budget that was reduced to fit the members' free space."""

    option = "more space below the members' quota"


def lease_ids(prefix: str, count: int) -> range:
    """Returns the range of `count` lease IDs that is reserved for the run with this prefix."""
    first = 1 << 62 | int.from_bytes(sha256(prefix.encode()).digest()[:8]) >> 3
    return range(first, first + count)


def put_cost(key_bytes: int, value_bytes: int) -> int:
    """Estimates the bytes that a put adds to the database, for its revision and a later tombstone.

    The larger a record, the more of its page may stay unused: one of half a page takes a whole page.
    """
    records = (key_bytes + value_bytes, key_bytes)
    return PUT_BYTES + sum(size + min(2 * size * size // PAGE_BYTES, PAGE_BYTES) for size in records)


class Guard:
    """Filters one run's requests, so that they keep to its key prefix, its leases and its write budget.

    `budget` and `spent` are bytes. `granted` holds the leases that may exist. `refusals` counts how often
    each kind of request was refused, apart from the `Skipped` ones.
    """

    def __init__(self, prefix: str, budget: int) -> None:
        self.prefix = prefix
        self.begin = f"{prefix}/".encode()
        self.end = prefix_end(self.begin)
        self.leases = lease_ids(prefix, max(budget // LEASE_BYTES, LEAST_LEASES))
        self.budget = budget
        self.spent = 0
        self.granted: set[int] = set()
        self.refusals: Counter[str] = Counter()
        self.trespass: Refused | None = None  # the last of them that was not for the budget
        self.is_split = False  # then other processes know of leases that `granted` lacks
        self._unused = self.leases[::-1]  # clients that number their leases themselves count upwards
        self._largest_value = 0
        self._over_budget = OverBudget

    def keep_within(self, room: int) -> None:
        """Cuts the budget, if need be, so that at most `room` more bytes are written."""
        if self.spent + room < self.budget:
            self.budget, self._over_budget = self.spent + room, OverQuota

    def check(self, path: str, request: bytes) -> None:
        """Raises Refused unless the request would be allowed now. Nothing is charged to the budget."""
        self._examine(path, request)

    def admit(self, path: str, request: bytes) -> bytes:
        """Charges the request to the write budget, and returns the bytes to send. Raises Refused if it is
        blocked.

        A lease grant without an ID is given one from the run's range.
        """
        message, cost = self._examine(path, request)
        self.spent += cost
        if path == GRANT:
            message.ID = message.ID or self.new_lease()
            self.granted.add(message.ID)
        sent: bytes = message.SerializeToString()
        return sent

    def admit_stream(self, path: str) -> None:
        """Raises Refused unless a stream of this RPC may be opened. Each of its messages must pass `admit`
        too.
        """
        self._rule(path)

    def answered(self, path: str, request: bytes, response: bytes) -> None:
        """Updates the set of granted leases from the response to an admitted request.

        The response matters because some stores ignore the ID that a grant names.
        """
        if path == GRANT:
            self.granted.add(pb.LeaseGrantResponse.FromString(response).ID)
        elif path == REVOKE:
            self.granted.discard(pb.LeaseRevokeRequest.FromString(request).ID)

    def new_lease(self) -> int:
        """Returns an unused lease ID from the run's range. Raises OverBudget if none is left."""
        if not self._unused:
            raise self._counted(OverBudget("exceeds the write budget"), GRANT)
        lease, self._unused = self._unused[0], self._unused[1:]
        return lease

    def split(self, count: int, budget: int) -> list[Self]:
        """Returns guards for `count` processes, which share `budget` bytes. `join` merges them back
        afterwards.
        """
        parts = [copy.copy(self) for _ in range(count)]
        for number, part in enumerate(parts):
            part.budget, part.spent = min(budget, self.budget - self.spent) // count, 0
            part.granted, part.refusals = set(self.granted), Counter()
            part._unused = self._unused[number::count]
        self.is_split = True
        return parts

    def join(self, parts: Sequence[Self]) -> None:
        for part in parts:
            self.spent += part.spent
            self.granted |= part.granted
            self._largest_value = max(self._largest_value, part._largest_value)
        self._unused = range(min(part._unused.start for part in parts), self._unused.stop, -1)
        self.is_split = False

    def _rule(self, path: str) -> Rule:
        if path not in _RULES:
            reason = "concerns the whole cluster" if path in services else "is unknown to the guard"
            raise self._counted((Skipped if path == COMPACT else Refused)(reason), path)
        return _RULES[path]

    def _examine(self, path: str, request: bytes) -> tuple[Any, int]:
        rule = self._rule(path)
        try:
            message = _decoded(path, request)
            cost = rule(self, message)
            if cost and self.spent + cost > self.budget:
                raise self._over_budget("exceeds the write budget")
        except Refused as refusal:
            raise self._counted(refusal, path) from None
        return message, cost

    def _counted(self, refusal: Refused, path: str) -> Refused:
        refusal.path = path
        if not isinstance(refusal, Skipped):
            self.refusals[refusal.what] += 1
            if not isinstance(refusal, OverBudget):
                self.trespass = refusal
        return refusal

    def _own_keys(self, key: bytes, end: bytes = b"") -> None:
        if not key.startswith(self.begin) or (end and not self.begin <= end <= self.end):
            raise Refused("reaches outside the run's prefix")

    def _own_lease(self, lease: int) -> None:
        if not lease or (lease not in self.leases and lease not in self.granted):
            raise Refused("uses a lease ID that is not the run's")

    def _written(self, key: bytes, value_bytes: int) -> int:
        self._own_keys(key)
        self._largest_value = max(self._largest_value, value_bytes)
        return put_cost(len(key), value_bytes)

    # ---- one rule for each kind of request: its cost in bytes, or Refused ----

    def _range(self, request: Any) -> int:
        _known_values(request, "sort_order", "sort_target")
        self._own_keys(request.key, request.range_end)
        return 0

    def _put(self, request: Any) -> int:
        if request.lease:
            self._own_lease(request.lease)
        return self._written(request.key, self._largest_value if request.ignore_value else len(request.value))

    def _delete(self, request: Any) -> int:
        self._own_keys(request.key, request.range_end)
        return 0

    def _outer_txn(self, request: Any) -> int:
        cost = self._txn(request)
        if _triggers_a_bug("KV/Txn", request, ""):
            raise Skipped("is known to make members diverge")
        return cost

    def _txn(self, request: Any) -> int:
        for compare in request.compare:
            _known_values(compare, "result", "target")
            self._own_keys(compare.key, compare.range_end)
        success, failure = (
            sum(map(self._operation, branch)) for branch in (request.success, request.failure)
        )
        return failure if any(map(_cannot_hold, request.compare)) else max(success, failure)

    def _operation(self, operation: Any) -> int:
        kind = operation.WhichOneof("request")
        if kind not in _OPERATIONS:
            raise Refused("has an operation that is unknown to the guard")
        return _OPERATIONS[kind](self, getattr(operation, kind))

    def _watch(self, request: Any) -> int:
        if request.HasField("create_request"):
            create = request.create_request
            _known_values(create, "filters")
            self._own_keys(create.key, create.range_end)
            if create.start_revision < 0:  # some releases then lose the events of other watchers
                raise Refused("starts at a negative revision")
        return 0

    def _grant(self, request: Any) -> int:
        if request.ID:
            self._own_lease(request.ID)
        return 0 if request.ID and request.ID in self.granted else LEASE_BYTES

    def _lease(self, request: Any) -> int:
        self._own_lease(request.ID)
        return 0

    def _contend(self, request: Any) -> int:
        """Checks that a Lock or Campaign request is allowed on a shared cluster, and returns the estimated
        bytes that it writes.

        It must name one of the run's leases, because the server would otherwise grant one with an ID outside
        those reserved for the run.
        """
        self._own_lease(request.lease)
        return self._written(b"%s/%x" % (request.name, request.lease), len(getattr(request, "value", b"")))

    def _unlock(self, request: Any) -> int:
        self._own_keys(request.key)
        return 0

    def _observe(self, request: Any) -> int:
        self._own_keys(request.name + b"/")
        return 0

    def _resign(self, request: Any) -> int:
        """Checks a Resign request, and returns its cost, 0.

        The leader's lease must be the run's too, because the server renews it.
        """
        self._own_keys(request.leader.key)
        self._own_lease(request.leader.lease)
        return self._observe(request.leader)

    def _proclaim(self, request: Any) -> int:
        return self._resign(request) + self._written(request.leader.key, len(request.value))

    def _harmless(self, _request: Any) -> int:
        return 0


def _decoded(path: str, request: bytes) -> Any:
    try:
        message = services[path].request.FromString(request)
    except DecodeError as error:
        raise Refused("cannot be decoded") from error
    size = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != size:
        raise Refused("has a field that is unknown to the guard")
    return message


def _cannot_hold(compare: Any) -> bool:
    """Returns whether a comparison is always false because it requires a negative version of one key.

    A missing key has the version 0.
    """
    is_less = compare.target == pb.Compare.VERSION and compare.result == pb.Compare.LESS
    return is_less and compare.version <= 0 and not compare.range_end


def _known_values(message: Any, *enums: str) -> None:
    """Raises Refused if one of these enum fields has an unknown value, which would crash some etcd
    releases.
    """
    for name in enums:
        if value := getattr(message, name):
            known = message.DESCRIPTOR.fields_by_name[name].enum_type.values_by_number
            if any(each not in known for each in ([value] if isinstance(value, int) else value)):
                raise Refused("has an enum value that is unknown to the guard")


Rule = Callable[[Guard, Any], int]

_OPERATIONS: Final[dict[str, Rule]] = {
    "request_range": Guard._range,
    "request_put": Guard._put,
    "request_delete_range": Guard._delete,
    "request_txn": Guard._txn,
}
_RULES: Final[dict[str, Rule]] = {
    PATHS["KV/Range"]: Guard._range,
    PATHS["KV/RangeStream"]: Guard._range,
    PATHS["KV/Put"]: Guard._put,
    PATHS["KV/DeleteRange"]: Guard._delete,
    PATHS["KV/Txn"]: Guard._outer_txn,
    PATHS["Watch/Watch"]: Guard._watch,
    GRANT: Guard._grant,
    REVOKE: Guard._lease,
    PATHS["Lease/LeaseKeepAlive"]: Guard._lease,
    PATHS["Lease/LeaseTimeToLive"]: Guard._lease,
    PATHS["Lock/Lock"]: Guard._contend,
    PATHS["Lock/Unlock"]: Guard._unlock,
    PATHS["Election/Campaign"]: Guard._contend,
    PATHS["Election/Proclaim"]: Guard._proclaim,
    PATHS["Election/Resign"]: Guard._resign,
    PATHS["Election/Leader"]: Guard._observe,
    PATHS["Election/Observe"]: Guard._observe,
    # These change nothing, and return no key, value, lease or user.
    PATHS["Auth/Authenticate"]: Guard._harmless,
    PATHS["Auth/AuthStatus"]: Guard._harmless,
    PATHS["Cluster/MemberList"]: Guard._harmless,
    PATHS["Maintenance/Status"]: Guard._harmless,
    PATHS["Maintenance/HashKV"]: Guard._harmless,
    PATHS["Health/Check"]: Guard._harmless,
    PATHS["Health/List"]: Guard._harmless,
    PATHS["Health/Watch"]: Guard._harmless,
}
