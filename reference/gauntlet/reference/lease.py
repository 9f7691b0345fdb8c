"""The lessor: which leases exist, which keys are attached to them, and when they expire.

Rules (source: etcd 3.7, package lease):

1. Every member knows every lease and its keys: grant, revoke, attach, detach and checkpoint happen when an
   entry is applied, so they are the same everywhere and depend on no clock.
2. Only the primary (the raft leader, once it has applied an entry of its own term) tracks expiry. On other
   members a lease never expires. Renewals are local to the primary and never enter the log.
3. A new primary gives every lease its whole TTL again (or the remainder of its last checkpoint) plus an
   extension, because it cannot know which renewals its predecessor acknowledged. If too many leases would
   then expire within the same second, they are spread out, so that revocation keeps up.
4. An expired lease still exists until its revocation is applied. Meanwhile it can be neither renewed nor
   reported as gone: if the leader changes first, the lease survives.
5. A TTL shorter than the minimum is raised to it, so that a leader election does not expire a lease.

Time is a parameter: seconds on a monotonic clock. Expiry times are kept in a heap with one entry per lease. A
renewal changes only the lease's own expiry, and the heap is corrected when the old entry comes due. So a
keep-alive costs the same with 100,000 leases as with one.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import leasepb
from gauntlet.reference import backend as buckets
from gauntlet.reference.backend import Backend
from gauntlet.reference.steps import Steps, in_order

MAX_TTL = 9_000_000_000  # seconds
REVOKE_RATE = 1000  # leases a second
EXPIRED_LIMIT = REVOKE_RATE // 2  # at once; upstream looks every 500 ms
RETRY_INTERVAL = 3.0  # seconds until a lease whose revocation did not come through is named again
CHECKPOINT_INTERVAL = 300  # seconds
CHECKPOINT_BATCH = 1000
FOREVER = math.inf
_FEW = 1000
_MASK64 = (1 << 64) - 1


class RevokePendingError(RpcError):
    """Raised when a lease has expired but its revocation is not applied yet. See `Lessor.when_revoked`."""

    def __init__(self) -> None:
        super().__init__(errors.TIMEOUT.code, errors.TIMEOUT.message, definite=True)


class Judged(NamedTuple):
    """The cached result of checking one user's permissions on the keys of a lease.

    At the auth revision `revision`, the user was permitted the first `attached` keys ever attached to the
    lease. If the check failed, `refused` is the first key found to be forbidden.
    """

    revision: int
    attached: int
    refused: bytes | None


@dataclass(slots=True)
class Lease:
    """A lease with its expiry time and its attached keys.

    `ttl` is as granted, in seconds. `remaining_ttl` is what was left at the last checkpoint, 0 for none.
    """

    id: int
    ttl: int
    remaining_ttl: int = 0
    expiry: float = FOREVER
    keys: dict[bytes, None] = field(default_factory=dict)
    """The keys attached to the lease, in the order in which they were attached."""
    attached: int = 0
    """The number of keys ever attached to the lease, including those detached since."""
    judged: dict[tuple[str, bool], Judged] = field(default_factory=dict)
    """Cached permission checks on the lease's keys, by (user name, whether for writing).

    apply_auth.py maintains the cache.
    """

    @property
    def renewed_ttl(self) -> int:
        """The seconds that the lease gets when its timer restarts: the checkpointed remainder, or its TTL."""
        return self.remaining_ttl if self.remaining_ttl > 0 else self.ttl

    @property
    def demoted(self) -> bool:
        """Whether the lease has no expiry time here, because this member is not the primary lessor
        (leader).
        """
        return self.expiry == FOREVER


Revoked = Callable[[RpcError], None]


def min_ttl(election_ticks: int, heartbeat: float) -> int:
    """The shortest TTL that is granted, in seconds: one and a half election time-outs, rounded up."""
    return math.ceil(3 * election_ticks // 2 * heartbeat)


def choose_id(next_id: Callable[[], int]) -> int:
    """Returns a positive 63-bit id for a lease whose client gave none. Called before the grant is
    proposed.
    """
    while True:
        lease_id = next_id() & (1 << 63) - 1
        if lease_id:
            return lease_id


class Lessor:
    def __init__(
        self,
        backend: Backend,
        min_ttl: int,
        *,
        checkpoints: bool = False,
        checkpoint_interval: float = CHECKPOINT_INTERVAL,
        revoke_rate: int = REVOKE_RATE,
    ) -> None:
        """Loads the leases from `backend`.

        `checkpoints` turns on the feature LeaseCheckpoint, with which the primary has remaining TTLs logged.
        """
        self._backend = backend
        self._min_ttl = min_ttl
        self._checkpoints = checkpoints
        self._checkpoint_interval = checkpoint_interval
        self._revoke_rate = revoke_rate
        self._primary = False
        self._leases: dict[int, Lease] = {}
        self._lease_of: dict[bytes, int] = {}
        self._heap: list[tuple[float, int]] = []
        self._scheduled_expiry: dict[int, float] = {}  # the one time in the heap that counts for a lease
        self._checkpoint_heap: list[tuple[float, int]] = []
        self._waiting: dict[int, list[Revoked]] = {}
        self.recover(backend)

    @property
    def is_primary(self) -> bool:
        return self._primary

    def __len__(self) -> int:
        return len(self._leases)

    # ---- applied from the log

    def grant(self, lease_id: int, ttl: int, now: float) -> Lease:
        """Creates a lease and returns it. Raises LEASE_NOT_FOUND for id 0, LEASE_TTL_TOO_LARGE or
        LEASE_EXIST.
        """
        if lease_id == 0:
            raise errors.LEASE_NOT_FOUND.fresh()
        if ttl > MAX_TTL:
            raise errors.LEASE_TTL_TOO_LARGE.fresh()
        if lease_id in self._leases:
            raise errors.LEASE_EXIST.fresh()
        lease = Lease(lease_id, max(ttl, self._min_ttl))
        self._leases[lease_id] = lease
        self._persist(lease)
        if self._primary:
            self._restart(lease, now)
        return lease

    def revoke(self, lease_id: int) -> None:
        """Removes the lease; the caller deletes its keys in the same log entry. Raises LEASE_NOT_FOUND."""
        for key in self._get(lease_id).keys:
            self._lease_of.pop(key, None)
        del self._leases[lease_id]
        self._scheduled_expiry.pop(lease_id, None)
        self._backend.delete(buckets.LEASE, _key(lease_id))
        for waiting in self._waiting.pop(lease_id, ()):
            waiting(errors.LEASE_NOT_FOUND)

    def checkpoint(self, lease_id: int, remaining_ttl: int, now: float, *, persist: bool = True) -> None:
        """Records a lease's remaining TTL for the next primary. Ignores an unknown lease.

        `persist` also stores it in the backend, as cluster version 3.6 and later or the configuration
        require.
        """
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        lease.remaining_ttl = remaining_ttl
        if persist:
            self._persist(lease)
        if self._primary:
            self._schedule_checkpoint(lease, now)

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attaches the key to the lease. Error: LEASE_NOT_FOUND."""
        lease = self._get(lease_id)
        if key not in lease.keys:
            lease.keys[key] = None
            lease.attached += 1
        self._lease_of[key] = lease_id

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detaches the key from the lease. Raises LEASE_NOT_FOUND."""
        self._get(lease_id).keys.pop(key, None)
        self._lease_of.pop(key, None)

    # ---- looked up

    def lookup(self, lease_id: int) -> Lease | None:
        return self._leases.get(lease_id)

    def lease_of(self, key: bytes) -> int:
        """The id of the lease the key is attached to, 0 for none."""
        return self._lease_of.get(key, 0)

    def ids(self) -> list[int]:
        return list(self._leases)

    def by_expiry(self) -> Steps[Iterable[Lease]]:
        """Sorts the leases in steps, and returns them by expiry time, earliest first."""
        return in_order(self._leases.values(), _by_expiry)

    def remaining(self, lease_id: int, now: float) -> float:
        """Returns the seconds until the lease expires, or infinity if this member is not the primary.

        Raises LEASE_NOT_FOUND.
        """
        return self._get(lease_id).expiry - now

    def time_to_live(self, lease_id: int, now: float) -> tuple[int, int]:
        """Returns (whole seconds left, granted TTL) of a lease.

        Raises LEASE_NOT_FOUND, or LEADER_CHANGED if this member is not the primary.
        """
        lease = self._get(lease_id)
        if lease.demoted:
            raise errors.LEADER_CHANGED.fresh()
        return int(lease.expiry - now), lease.ttl

    # ---- the primary's own

    def renew(self, lease_id: int, now: float) -> int:
        """Restarts the lease's timer and returns its TTL.

        Raises NOT_LEADER, LEASE_NOT_FOUND, or RevokePendingError if the lease has expired (then wait for its
        revocation with `when_revoked`). If the lease has a checkpointed remaining TTL (`needs_clearing`), the
        caller must first clear that by committing a checkpoint of 0 to the Raft log.
        """
        if not self._primary:
            raise errors.NOT_LEADER.fresh()
        lease = self._get(lease_id)
        if lease.expiry <= now:
            raise RevokePendingError
        self._expire_at(lease, now + lease.renewed_ttl)
        return lease.ttl

    def needs_clearing(self, lease_id: int, now: float) -> bool:
        """Returns whether the lease is unexpired and has a checkpointed TTL that a renewal must clear
        first.
        """
        lease = self._leases.get(lease_id)
        counts = self._checkpoints and self._primary
        return counts and lease is not None and lease.remaining_ttl > 0 and lease.expiry > now

    def when_revoked(self, lease_id: int, then: Revoked) -> None:
        """Calls `then` once: with LEASE_NOT_FOUND when the lease is revoked, or with NOT_LEADER on `demote`.

        Calls it immediately if the lease is already gone or this member is not the primary.
        """
        if lease_id not in self._leases:
            then(errors.LEASE_NOT_FOUND)
        elif not self._primary:
            then(errors.NOT_LEADER)
        else:
            self._waiting.setdefault(lease_id, []).append(then)

    def expired(self, now: float, limit: int = EXPIRED_LIMIT) -> list[int]:
        """Returns the ids of at most `limit` expired leases to revoke, the longest overdue first.

        A lease that still exists RETRY_INTERVAL later is returned again.
        """
        due: list[int] = []
        heap = self._heap
        while heap and heap[0][0] <= now and len(due) < limit:
            time, lease_id = heapq.heappop(heap)
            lease = self._leases.get(lease_id)
            if lease is None or self._scheduled_expiry.get(lease_id) != time:
                continue
            if lease.expiry > time:
                self._schedule(lease_id, lease.expiry)
                continue
            due.append(lease_id)
            self._schedule(lease_id, now + RETRY_INTERVAL)
        return due

    def due_checkpoints(self, now: float, limit: int = CHECKPOINT_BATCH) -> list[tuple[int, int]]:
        """(id, remaining TTL in seconds) of at most `limit` leases whose remaining TTL is to be logged."""
        due: list[tuple[int, int]] = []
        heap = self._checkpoint_heap
        while heap and heap[0][0] <= now and len(due) < limit:
            _, lease_id = heapq.heappop(heap)
            lease = self._leases.get(lease_id)
            if lease is None or lease.expiry <= now:
                continue
            remaining = math.ceil(lease.expiry - now)
            if remaining < lease.ttl:
                due.append((lease_id, remaining))
        return due

    def promote(self, now: float, extend: float) -> None:
        """Makes this member, as the new Raft leader, responsible for expiring leases (the primary lessor).

        It cannot know which renewals its predecessor acknowledged, so every lease's timer restarts, with
        `extend` extra seconds (the election timeout). If too many leases would then expire in the same
        second, they are spread out.
        """
        self._primary = True
        for lease in self._leases.values():
            self._restart(lease, now, extend)
        if len(self._leases) >= self._revoke_rate:
            self._spread(now, extend)

    def _spread(self, now: float, extend: float) -> None:
        """Staggers the expiry of leases, so that revoking them can keep up after a change of leader.

        At most three quarters of the allowed revocations per second fall in any second. Leases are taken in
        expiry order, in windows of one second. A full window is stretched, and the leases in it are delayed
        accordingly. `extend` is the extra seconds that a new leader gives every lease.
        """
        leases = sorted(self._leases.values(), key=_by_expiry)
        per_second = 3 * self._revoke_rate // 4
        base = leases[0].expiry - now
        window_end = base + 1
        count = 0
        for lease in leases:
            remaining = lease.expiry - now
            if remaining > window_end:
                base = remaining
                window_end = base + 1
                count = 1
                continue
            count += 1
            if count <= per_second:
                continue
            delay = count / per_second - (remaining - base)
            window_end = base + delay
            self._restart(lease, now, delay + extend)

    def demote(self) -> None:
        """Ends the role of primary: leases stop expiring here, and `when_revoked` callbacks get
        NOT_LEADER.
        """
        self._primary = False
        for lease in self._leases.values():
            lease.expiry = FOREVER
        self._heap = []
        self._scheduled_expiry = {}
        self._checkpoint_heap = []
        waiting, self._waiting = self._waiting, {}
        for callbacks in waiting.values():
            for then in callbacks:
                then(errors.NOT_LEADER)

    # ---- from the store

    def recover(self, backend: Backend) -> None:
        """Reloads the leases from `backend`, and leaves this lessor demoted (not the primary).

        The keys come back through `attach` when the store is read.
        """
        self.demote()
        self._backend = backend
        self._leases = {}
        self._lease_of = {}
        for _, value in backend.range(buckets.LEASE, b"", b""):
            stored = leasepb.Lease.FromString(value)
            self._leases[stored.ID] = Lease(stored.ID, max(stored.TTL, self._min_ttl), stored.RemainingTTL)

    # ---- inside

    def _get(self, lease_id: int) -> Lease:
        lease = self._leases.get(lease_id)
        if lease is None:
            raise errors.LEASE_NOT_FOUND.fresh()
        return lease

    def _persist(self, lease: Lease) -> None:
        stored = leasepb.Lease(ID=lease.id, TTL=lease.ttl, RemainingTTL=lease.remaining_ttl)
        self._backend.put(buckets.LEASE, _key(lease.id), stored.SerializeToString())

    def _restart(self, lease: Lease, now: float, extend: float = 0.0) -> None:
        self._expire_at(lease, now + extend + lease.renewed_ttl)
        self._schedule_checkpoint(lease, now)

    def _expire_at(self, lease: Lease, expiry: float) -> None:
        lease.expiry = expiry
        scheduled = self._scheduled_expiry.get(lease.id)
        if scheduled is None or scheduled > expiry:
            self._schedule(lease.id, expiry)

    def _schedule(self, lease_id: int, time: float) -> None:
        scheduled = self._scheduled_expiry
        scheduled[lease_id] = time
        heapq.heappush(self._heap, (time, lease_id))
        if len(self._heap) > 2 * len(scheduled) + _FEW:
            # The places of leases that were revoked or renewed would stay for as long as those had to live.
            self._heap = [(expiry, known) for known, expiry in scheduled.items()]
            heapq.heapify(self._heap)

    def _schedule_checkpoint(self, lease: Lease, now: float) -> None:
        if self._checkpoints and lease.renewed_ttl > self._checkpoint_interval:
            heapq.heappush(self._checkpoint_heap, (now + self._checkpoint_interval, lease.id))


def _by_expiry(lease: Lease) -> tuple[float, int]:
    return lease.expiry, lease.id


def _key(lease_id: int) -> bytes:
    return (lease_id & _MASK64).to_bytes(8, "big")
