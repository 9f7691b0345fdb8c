"""The replicated state machine: applies each committed Raft entry and produces its response.

Rules:
- Every member applies the same entries in the same order and reaches the same state and the same responses.
  Only lease deadlines depend on the clock; they are local to each member and matter only to the leader.
- An entry is applied once: `commit` stores the index of the last applied entry with the data, and entries up
  to that index are skipped when the log is replayed. It is called between entries, after any number of them.
- The result is a response or an error, never an exception: the entry counts as applied either way.
- An entry that touches very many keys (`is_long`) is applied in steps, and other tasks run in between. Until
  the last step, reads see the store as it was, and there is no state to commit.
- Leases follow the keys: a put attaches its key to the lease it names and detaches it from its previous
  lease; a delete detaches it; revoking a lease deletes its keys in one revision.
- While a NOSPACE alarm is active, requests that would add data are rejected. While a CORRUPT alarm is active,
  nearly all requests are.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference import backend as buckets
from gauntlet.reference import quota
from gauntlet.reference.alarm import Alarms
from gauntlet.reference.apply_auth import Permissions, auth_requests
from gauntlet.reference.auth.store import AuthStore
from gauntlet.reference.auth.tokens import SimpleTokens, TokenProvider
from gauntlet.reference.backend import Changes, MemoryBackend
from gauntlet.reference.cluster import Cluster, Downgrade
from gauntlet.reference.lease import Lessor
from gauntlet.reference.mvcc import operations, txn
from gauntlet.reference.mvcc.compaction import CompactionJob
from gauntlet.reference.mvcc.decoded import Txn
from gauntlet.reference.mvcc.store import Change, Store
from gauntlet.reference.mvcc.watch import WatchHub
from gauntlet.reference.raft.types import ConfChange, ConfState, Snapshot
from gauntlet.reference.request import Request
from gauntlet.reference.steps import Steps, finished, in_order

CONF_STATE = b"confState"
# From this cluster version on it is kept with the data.
STORAGE_VERSIONS = (3, 6)
# From this cluster version on the remaining TTLs of leases are always stored.
CHECKPOINTS_PERSIST = (3, 6)

# Keys of an entry that is applied in one go; some milliseconds' work.
APPLIED_AT_ONCE = 1000

# An entry that only a later version, or a part of etcd that this node lacks, could have proposed.
UNKNOWN_REQUEST = RpcError(errors.Code.UNIMPLEMENTED, "etcdserver: unknown request in the log", definite=True)
UNKNOWN_ACTION = RpcError(errors.Code.INVALID_ARGUMENT, "etcdserver: unknown alarm action", definite=True)


@dataclass(slots=True)
class Applied:
    """The result of applying a log entry: a response (None if it is only a header), or an error.

    `revision` is the store's revision right after the entry, for the header. `job` is the physical part of a
    compaction, for a caller that wants to wait for it. `late` holds the parts of the response that are not
    read yet; `txn.complete` fills them in.
    """

    response: Any = None
    error: RpcError | None = None
    revision: int = 0
    job: CompactionJob | None = None
    late: Sequence[txn.Late] = ()
    revoked_keys: int = 0


class StateMachine:
    """A member's replicated state (keys, leases, members, alarms), to which log entries are applied.

    It also holds the watchers, which it notifies of changes to keys.
    """

    def __init__(
        self,
        store: Store,
        *,
        cluster_id: int,
        min_lease_ttl: int,
        quota_bytes: int,
        max_learners: int = 1,
        compaction_batch: int = 1000,
        tokens: TokenProvider | None = None,
        lease_checkpoints: bool = False,
        persist_checkpoints: bool = False,
    ) -> None:
        """Loads the state from `store`, as `open` does.

        The last two arguments are feature gates. With `lease_checkpoints`, remaining TTLs are written to the
        log. With `persist_checkpoints`, they are stored even if the cluster version is too old to store them
        by default.
        """
        self.store = store
        self.watches = WatchHub(store)
        nothing = MemoryBackend()
        self.lessor = Lessor(nothing, min_lease_ttl, checkpoints=lease_checkpoints)
        self.cluster = Cluster(nothing, id=cluster_id, max_learners=max_learners)
        self.alarms = Alarms(nothing)
        self.auth = AuthStore(nothing, SimpleTokens() if tokens is None else tokens)
        self.permissions = Permissions(self.auth, self.lessor)
        self.replay_until = 0, 0
        """The (index, term) of the log's last entry when this member started.

        Entries up to there are replayed, and do not create their auth tokens again. An entry with which a
        later leader replaces one of them counts as new.
        """
        self._quota = quota_bytes
        self._compaction_batch = compaction_batch
        self._persist_checkpoints = persist_checkpoints
        self._steps: dict[str, Callable[[Any, list[txn.Late] | None], Steps[Applied]]] = {
            "delete_range": self._delete_range,
            "txn": self._txn,
            "lease_revoke": self._lease_revoke,
        }
        self._handlers: dict[str, Callable[[Any, float], Applied]] = {
            **{name: _at_once(steps) for name, steps in self._steps.items()},
            "txn": self._short_txn,
            "range": self._range,
            "put": self._put,
            "compaction": self._compaction,
            "lease_grant": self._lease_grant,
            "lease_checkpoint": self._lease_checkpoint,
            "alarm": self._alarm,
            "authenticate": self._authenticate,
            "cluster_version_set": self._cluster_version_set,
            "cluster_member_attr_set": self._cluster_member_attr_set,
            "downgrade_info_set": self._downgrade_info_set,
        }
        for name, apply_auth in auth_requests(self.auth).items():
            self._handlers[name] = _applied(apply_auth)
        self.open(store)

    # The whole.

    def open(self, store: Store) -> None:
        """Replaces all state with the contents of `store` and its backend.

        Called when the member starts and when it receives a snapshot.
        """
        if self.store is not store:
            self.store.close()
        self.store = store
        self.backend = backend = store.backend
        self.lessor.recover(backend)
        for key, lease_id in store.leases_at_start.items():
            if self._lease_exists(lease_id):
                self.lessor.attach(lease_id, key)
        self.cluster.recover(backend)
        self.alarms.recover(backend)
        self.auth.recover(backend)
        self.applied_index, self.applied_term = backend.position()
        self.downgraded_at = self.applied_index if self.cluster.downgrade.enabled else 0
        """The log index that a snapshot must cover before an older etcd can start on this member's data.

        In a downgrade, the older release exits if it replays a cluster version newer than its own.
        """
        self.conf_state = self._stored_conf_state()
        self.watches.open(store)

    def commit(self) -> None:
        """Marks everything applied so far as a consistent state that may be persisted."""
        self.backend.commit(self.applied_index, self.applied_term)

    def take_changes(self) -> Changes:
        """Commits, and returns the changes since the last call, to be written to the database file."""
        self.commit()
        return self.backend.take_changes()

    def snapshot(self) -> Snapshot:
        """Returns the Raft snapshot for the applied index. It has only metadata; the data is in the
        database.
        """
        return Snapshot(self.applied_index, self.applied_term, self.conf_state, self.cluster.in_v2_form())

    def _stored_conf_state(self) -> ConfState:
        """Returns the stored Raft configuration, rebuilt from the member list if the two disagree.

        They can disagree because etcdutl writes new members and leaves the rest unchanged.
        """
        stored = self.backend.get(buckets.META, CONF_STATE)
        state = ConfState() if stored is None else ConfState(**json.loads(stored))
        members = self.cluster.members()
        if {*state.voters, *state.learners} != {member.id for member in members}:
            learners = [member.id for member in members if member.is_learner]
            state = ConfState([member.id for member in members if not member.is_learner], learners)
        return state

    # Entries.

    def apply(self, index: int, term: int, request: Request, now: float) -> Applied:
        """Applies one request; `now` is this member's monotonic clock in seconds."""
        self.applied_index, self.applied_term = index, term
        handler = self._handlers.get(request.name)
        if handler is None:
            return Applied(error=UNKNOWN_REQUEST)
        try:
            if self.alarms.up or self.auth.enabled:
                self._check(request)
            applied = handler(request.body, now)
        except RpcError as error:
            return Applied(error=error)
        applied.revision = self.store.current_revision
        return applied

    def is_long(self, name: str, body: Any) -> bool:
        """Whether a request touches so many keys that it must be applied in steps, with other work running in
        between. `name` is the request's type, such as "txn", and `body` its contents.
        """
        if name == "txn":
            return bool(body.is_long(self.store.index, APPLIED_AT_ONCE))
        if name == "delete_range":
            return self.store.index.count(body.key, body.range_end) > APPLIED_AT_ONCE
        if name == "lease_revoke":
            lease = self.lessor.lookup(body.ID)
            return lease is not None and len(lease.keys) > APPLIED_AT_ONCE
        return False

    def apply_in_steps(self, index: int, term: int, request: Request) -> Steps[Applied]:
        """Applies a request that touches very many keys (`is_long`), yielding between steps."""
        try:
            self._check(request)
            late: list[txn.Late] = []
            applied = yield from self._steps[request.name](request.body, late)
            applied.late = late
        except RpcError as error:
            applied = Applied(error=error)
        self.applied_index, self.applied_term = index, term
        applied.revision = self.store.current_revision
        return applied

    def skip(self, index: int, term: int) -> None:
        """Advances the applied index past an empty entry, such as a new leader's first."""
        self.applied_index, self.applied_term = index, term

    def apply_conf_change(self, index: int, term: int, *changes: ConfChange) -> Applied:
        """Applies all of the membership changes or none, and returns the new member list or the error.

        Every member reaches the same result.
        """
        self.applied_index, self.applied_term = index, term
        try:
            self.cluster.apply_all(changes)
        except RpcError as error:
            return Applied(error=error)
        return Applied(response=self.cluster.members())

    def set_conf_state(self, conf_state: ConfState) -> None:
        """Stores Raft's membership configuration in the backend."""
        self.conf_state = conf_state
        self.backend.put(buckets.META, CONF_STATE, encode_conf_state(conf_state))

    def compact_some(self) -> None:
        """Runs one batch of the oldest unfinished physical compaction, if there is one."""
        if self.store.compactions:
            self.store.compactions[0].step(self._compaction_batch)

    # The inside.

    def _check(self, request: Request) -> None:
        """Raises RpcError if an active alarm or the caller's permissions forbid the request.

        Alarms, such as NOSPACE, are checked before permissions.
        """
        name, body = request.name, request.body
        if self.alarms.active(pb.CORRUPT) and name in _REFUSED_WHEN_CORRUPT:
            raise errors.CORRUPT.fresh()
        if self.alarms.active(pb.NOSPACE) and _cost(name, body):
            raise errors.NO_SPACE.fresh()
        if self.auth.enabled:
            self.permissions.check(name, request.caller, body)

    def _lease_exists(self, lease_id: int) -> bool:
        return self.lessor.lookup(lease_id) is not None

    def _over_quota(self, cost: int) -> RpcError | None:
        """Returns the NO_SPACE error if adding `cost` bytes reaches the storage quota, else None.

        While no alarm is active, etcd applies such a request and then responds with the error; the alarm
        follows.
        """
        return errors.NO_SPACE if cost and self.backend.file_size() + cost >= self._quota else None

    def _follow(self, changes: list[Change]) -> Steps[None]:
        """Updates lease attachments and notifies watchers for the changes of one revision, in steps."""
        for number, (key, lease_id, _, _) in enumerate(changes, 1):
            self._follow_lease(key, lease_id)
            if number % APPLIED_AT_ONCE == 0:
                yield
        yield from self.watches.notify_in_steps(self.store.current_revision, changes)

    def _follow_lease(self, key: bytes, lease_id: int) -> None:
        lessor = self.lessor
        attached = lessor.lease_of(key)
        if attached != lease_id:
            if attached:
                lessor.detach(attached, key)
            if lease_id:
                lessor.attach(lease_id, key)

    # Requests.

    def _range(self, request: pb.RangeRequest, now: float) -> Applied:
        return Applied(operations.range_keys(self.store, request))

    def _put(self, request: pb.PutRequest, now: float) -> Applied:
        key, value, lease = request.key, request.value, request.lease
        full = self._over_quota(quota.KEY_OVERHEAD + len(key) + len(value))
        response = None
        if request.prev_kv or request.ignore_value or request.ignore_lease:
            response, changes = operations.put(self.store, request, self._lease_exists)
        elif lease and not self._lease_exists(lease):
            raise errors.LEASE_NOT_FOUND.fresh()
        else:
            changes = [self.store.put(key, value, lease)]
        self._follow_lease(key, changes[0][1])
        self.watches.notify(self.store.current_revision, changes)
        return Applied(response, full)

    def _delete_range(self, request: pb.DeleteRangeRequest, late: list[txn.Late] | None) -> Steps[Applied]:
        response, changes = yield from txn.delete_range(self.store, request, late)
        yield from self._follow(changes)
        return Applied(response)

    def _txn(self, request: Txn, late: list[txn.Late] | None) -> Steps[Applied]:
        full = self._over_quota(request.cost)
        response, changes = yield from txn.write(self.store, request, self._lease_exists, late)
        yield from self._follow(changes)
        return Applied(response, full)

    def _short_txn(self, request: Txn, now: float) -> Applied:
        """Applies a transaction at once, without yielding between steps as `_txn` does."""
        full = self._over_quota(request.cost)
        response, changes = finished(txn.write(self.store, request, self._lease_exists))
        for key, lease_id, _, _ in changes:
            self._follow_lease(key, lease_id)
        self.watches.notify(self.store.current_revision, changes)
        return Applied(response, full)

    def _compaction(self, request: pb.CompactionRequest, now: float) -> Applied:
        response, job = operations.compact(self.store, request)
        self.compact_some()  # a small one is over at once
        return Applied(response, job=job)

    def _lease_grant(self, request: pb.LeaseGrantRequest, now: float) -> Applied:
        full = self._over_quota(quota.LEASE_COST)
        lease = self.lessor.grant(request.ID, request.TTL, now)
        return Applied(pb.LeaseGrantResponse(ID=lease.id, TTL=lease.ttl), full)

    def _lease_revoke(self, request: pb.LeaseRevokeRequest, late: object) -> Steps[Applied]:
        lease = self.lessor.lookup(request.ID)
        if lease is None:
            raise errors.LEASE_NOT_FOUND.fresh()
        count = len(lease.keys)
        keys = yield from in_order(lease.keys)  # the same order on every member
        change = self.store.write()
        for number, key in enumerate(keys, 1):
            change.delete_range(key, b"")
            if number % operations.DELETED_AT_ONCE == 0:
                yield
        yield from self._follow(change.end())
        self.lessor.revoke(request.ID)
        return Applied(revoked_keys=count)

    def _lease_checkpoint(self, request: pb.LeaseCheckpointRequest, now: float) -> Applied:
        persist = self._persist_checkpoints or self.cluster.at_least(CHECKPOINTS_PERSIST)
        for checkpoint in request.checkpoints:
            self.lessor.checkpoint(checkpoint.ID, checkpoint.remaining_TTL, now, persist=persist)
        return Applied()

    def _alarm(self, request: pb.AlarmRequest, now: float) -> Applied:
        response = pb.AlarmResponse()
        if request.action == pb.AlarmRequest.GET:
            response.alarms.extend(self.alarms.get(request.alarm))
        elif request.action == pb.AlarmRequest.ACTIVATE:
            if request.alarm != pb.NONE:
                response.alarms.append(self.alarms.activate(request.memberID, request.alarm))
        elif request.action == pb.AlarmRequest.DEACTIVATE:
            lowered = self.alarms.deactivate(request.memberID, request.alarm)
            if lowered is not None:
                response.alarms.append(lowered)
        else:  # etcd's members end here
            raise UNKNOWN_ACTION.fresh()
        return Applied(response)

    def _authenticate(self, request: pb.InternalAuthenticateRequest, now: float) -> Applied:
        index = self.applied_index
        last_index, last_term = self.replay_until
        if index <= last_index and self.applied_term <= last_term:
            raise errors.AUTH_FAILED.fresh()
        # Upstream takes the index before it moves on to this entry; members of both must make the same token.
        token = self.auth.authenticate(request.name, request.simple_token, index - 1, now)
        return Applied(pb.AuthenticateResponse(token=token))

    def _cluster_version_set(self, request: Any, now: float) -> Applied:
        self.cluster.set_version(request.ver)
        if self.cluster.downgrade.enabled:
            self.downgraded_at = self.applied_index
        store_storage_version(self.backend, self.cluster)
        return Applied()

    def _cluster_member_attr_set(self, request: Any, now: float) -> Applied:
        attributes = request.member_attributes
        self.cluster.set_attributes(request.member_ID, attributes.name, attributes.client_urls)
        return Applied()

    def _downgrade_info_set(self, request: Any, now: float) -> Applied:
        self.cluster.set_downgrade(Downgrade(request.enabled, request.ver if request.enabled else ""))
        return Applied()


def store_storage_version(backend: buckets.Backend, cluster: Cluster) -> None:
    """Stores the cluster's major.minor version as the storage version, or removes that key before 3.6."""
    if cluster.version is not None and cluster.at_least(STORAGE_VERSIONS):
        minor = cluster.version.rpartition(".")[0]
        backend.put(buckets.META, buckets.STORAGE_VERSION, f"{minor}.0".encode())
    else:
        backend.delete(buckets.META, buckets.STORAGE_VERSION)


def encode_conf_state(conf_state: ConfState) -> bytes:
    """Returns Raft's configuration in etcd's JSON encoding, which omits empty lists."""
    lists = {
        "voters": conf_state.voters,
        "learners": conf_state.learners,
        "voters_outgoing": conf_state.voters_outgoing,
        "learners_next": conf_state.learners_next,
    }
    fields: dict[str, Any] = {name: members for name, members in lists.items() if members}
    fields["auto_leave"] = conf_state.auto_leave
    return json.dumps(fields, separators=(",", ":")).encode()


def _at_once(handler: Callable[[Any, None], Steps[Applied]]) -> Callable[[Any, float], Applied]:
    return lambda request, now: finished(handler(request, None))


def _applied(handler: Callable[[Any], Any]) -> Callable[[Any, float], Applied]:
    return lambda request, now: Applied(handler(request))


def _cost(name: str, body: Any) -> int:
    if name == "put":
        return quota.put_cost(body)
    if name == "txn":
        return int(body.cost)
    return quota.LEASE_COST if name == "lease_grant" else 0


# What an alarm about differing data still lets through: looking at alarms, and the members' own affairs.
_REFUSED_WHEN_CORRUPT = frozenset(
    {"range", "put", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke"}
)
