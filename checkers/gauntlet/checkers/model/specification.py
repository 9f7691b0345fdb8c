"""The sequential model of etcd: the response and effect of each request, served one at a time.

Source: etcd's API documentation. Where that is silent, `v3rpc/key.go`, `etcdserver/txn`, `storage/mvcc` and
`lease` of release 3.7.

1. A request that changes a key takes the next revision, once. That is the mod_revision of every key that it
   puts. A key that was absent gets it as its create_revision too, and version 1; another key's version grows
   by one. A request that changes no key takes no revision.
2. A range reads the store at a revision, by default the newest. It filters, then sorts, then cuts at the
   limit. `count` ignores filters and limit. The order of pairs that sort as equal is left open.
3. All comparisons of a txn, nested ones too, see the store before it. They choose one path, and all
   operations on that path are checked before the first is applied. Each then sees what the earlier ones did.
4. A put needs its lease to exist, and its key if it keeps the value or the lease. When a lease is revoked or
   expires, all its keys are deleted in one revision. There is no clock: an expiry is the call `Expire`.
5. After a compaction, earlier revisions cannot be read. Compactions only go forward.
6. A request with an error changes nothing. Where several errors apply, releases differ in which they return.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import NO_REQUEST, within
from gauntlet.checkers.model.requests import Collision, collisions, is_logged, payload
from gauntlet.checkers.model.state import Change, Leases, Snapshots, State

TOO_LARGE: Final = c.Refused("etcdserver: request is too large")
_FIELDS: Final = {"create": "create_revision", "mod": "mod_revision"}  # the other targets are named alike
_ABSENT: Final = c.KV(b"", b"", 0, 0, 0, 0)


class Effect(NamedTuple):
    """The outcome of a request in the model: its response, and the key changes of the revision that it
    creates, in order.
    """

    response: c.Answer
    changes: Sequence[Change] = ()


class Selection(c.RangeAnswer):
    """The model's response to a range request that filters, sorts or limits its results. `found` holds all
    pairs in the key range, before any of that.
    """

    found: Sequence[c.KV]


@dataclass(frozen=True, slots=True)
class Model:
    """The sequential model of etcd. Its fields are the limits in which stores may differ, with etcd's
    defaults. TTLs are in seconds.
    """

    max_txn_ops: int = 128
    max_request_bytes: int = 1536 << 10
    min_ttl: int = 2
    max_ttl: int = 9_000_000_000

    def step(self, state: State, call: c.Call) -> tuple[State, c.Answer]:
        """Executes `call` in the model of etcd, and returns the next state with the response or error.

        `state.keys` must be the immutable kind of key store, `Snapshots`.
        """
        for error in self.errors(state, call):
            return state, error
        effect = self.apply(state, call)
        return commit(state, call, effect), effect.response

    def errors(self, state: State, call: c.Call) -> Iterator[c.Refused]:
        """Yields every error that applies to `call` in `state`. etcd 3.7 returns the first of them."""
        yield from self.request_errors(call)
        yield from state_errors(state, call)

    def request_errors(self, call: c.Call) -> Iterator[c.Refused]:
        """Yields the errors that `call` causes regardless of the state, such as an empty key."""
        if isinstance(call, c.REQUESTS):
            yield from _malformed(call, self.max_txn_ops)
            if isinstance(call, c.Txn) and any(map(self.rejects, collisions(call))):
                yield c.DUPLICATE_KEY
            if is_logged(call) and payload(call) > self.max_request_bytes:
                yield TOO_LARGE
        elif isinstance(call, c.Grant) and call.ttl > self.max_ttl:
            yield c.TTL_TOO_LARGE

    def rejects(self, _collision: Collision) -> bool:
        """Returns whether a txn with this collision is rejected. Always True here, because a txn may change a
        key only once.
        """
        return True

    def apply(self, state: State, call: c.Call) -> Effect:
        """Returns the response and key changes that `call` would produce in `state`, without checking for
        errors.
        """
        if isinstance(call, c.REQUESTS):
            execution = _Execution(state)
            response = execution.run(call)
            if isinstance(response, c.TxnAnswer):
                response = c.TxnAnswer(execution.revision, response.succeeded, response.answers)
            return Effect(response, execution.changes)
        revision, leases = state.revision, state.leases
        match call:
            case c.Grant():  # which ID the server chooses is left open
                lease = call.id or max([0, *leases]) + 1
                return Effect(c.GrantAnswer(revision, lease, max(call.ttl, self.min_ttl)))
            case c.Revoke() | c.Expire():
                changes = [Change(key, None) for key in state.keys.attached(call.id, revision)]
                return Effect(c.RevokeAnswer(revision + bool(changes)), changes)
            case c.Compact():
                return Effect(c.CompactAnswer(revision))
            case c.KeepAlive():
                ttl = (leases[call.id] or self.min_ttl) if call.id in leases else 0
                return Effect(c.KeepAliveAnswer(revision, call.id, ttl))
            case c.TimeToLive() if call.id in leases:  # any part of the TTL may be left
                keys = tuple(state.keys.attached(call.id, revision) if call.keys else ())
                return Effect(c.TimeToLiveAnswer(revision, call.id, leases[call.id], leases[call.id], keys))
            case c.TimeToLive():
                return Effect(c.TimeToLiveAnswer(revision, call.id, -1, 0, ()))
            case c.Leases():
                return Effect(c.LeasesAnswer(revision, tuple(sorted(leases))))


def commit(state: State, call: c.Call, effect: Effect) -> State:
    """Returns the state that results from a successful `call` with the given effect."""
    keys, revision, compacted, leases = state
    if effect.changes:
        assert isinstance(keys, Snapshots)
        keys, revision = keys.after(effect.changes), revision + 1
    if isinstance(effect.response, c.GrantAnswer):
        leases = Leases({**leases, effect.response.id: effect.response.ttl or 0})
    elif isinstance(call, (c.Revoke, c.Expire)):
        leases = Leases({lease: ttl for lease, ttl in leases.items() if lease != call.id})
    elif isinstance(call, c.Compact):
        compacted = call.revision
    elif not effect.changes:
        return state
    return State(keys, revision, compacted, leases)


# ---- errors ----


def _malformed(call: c.Request, max_ops: int) -> Iterator[c.Refused]:
    if isinstance(call, c.Txn):
        if call is NO_REQUEST:
            yield c.KEY_NOT_FOUND
        if (size := max(map(len, call))) > max_ops:
            yield c.TOO_MANY_OPS
        if not all(compare.key for compare in call.compare):
            yield c.EMPTY_KEY
        for operation in (*call.success, *call.failure):
            yield from _malformed(operation, max_ops - size)
        return
    if not call.key:
        yield c.EMPTY_KEY
    if isinstance(call, c.Range):
        if call.sort_order not in c.SORT_ORDERS or call.sort_target not in c.SORT_TARGETS:
            yield c.INVALID_SORT
    elif isinstance(call, c.Put):
        if call.ignore_value and call.value:
            yield c.VALUE_PROVIDED
        if call.ignore_lease and call.lease:
            yield c.LEASE_PROVIDED


def state_errors(state: State, call: c.Call, in_txn: bool = False) -> Iterator[c.Refused]:
    """Yields the errors of `call` that depend on the store's state, such as a missing lease or a compacted
    revision.
    """
    if isinstance(call, c.Range):
        if call.revision > state.revision:
            yield c.FUTURE_REVISION
        # A negative revision means the newest, but a txn compares it with the compaction (`checkRange`).
        if call.revision < state.compacted and (call.revision > 0 or (in_txn and call.revision < 0)):
            yield c.COMPACTED
    elif isinstance(call, c.Put):
        if call.lease and call.lease not in state.leases:
            yield c.LEASE_NOT_FOUND
        if (call.ignore_value or call.ignore_lease) and state.keys.get(call.key, state.revision) is None:
            yield c.KEY_NOT_FOUND
    elif isinstance(call, c.Txn):
        for operation in call.success if succeeds(state, call) else call.failure:
            yield from state_errors(state, operation, True)
    elif isinstance(call, c.Compact):
        if call.revision <= state.compacted:
            yield c.COMPACTED
        if call.revision > state.revision:
            yield c.FUTURE_REVISION
    elif isinstance(call, c.Grant):
        if call.id and call.id in state.leases:
            yield c.LEASE_EXISTS
    elif isinstance(call, (c.Revoke, c.Expire)) and call.id not in state.leases:
        yield c.LEASE_NOT_FOUND


# ---- comparisons ----


def succeeds(state: State, txn: c.Txn) -> bool:
    """Returns whether all comparisons of the txn hold, so that it takes its success branch."""
    return all(holds(state, compare) for compare in txn.compare)


def holds(state: State, compare: c.Compare) -> bool:
    """Returns whether a txn comparison holds for every key in its range.

    If the range is empty, numeric fields count as zero and a comparison of the value fails.
    """
    found = state.keys.range(compare.key, compare.end, state.revision)
    if not found and compare.target == "value":
        return False
    known = compare.target in c.COMPARE_TARGETS  # etcd takes the sides of an unknown target for equal
    wanted: Any = compare.value
    for kv in found or (_ABSENT,):
        held = field(kv, compare.target) if known else wanted
        relation = "=" if held == wanted else ">" if held > wanted else "<"
        if compare.result in c.COMPARE_RESULTS and relation not in compare.result.replace("!=", "<>"):
            return False
    return True


def field(kv: c.KV, target: str) -> Any:
    """Returns the field of `kv` that a comparison or sort target names. An unknown field counts as zero or
    empty.
    """
    return getattr(kv, _FIELDS.get(target, target)) or (b"" if target == "value" else 0)


# ---- reads and writes ----


def written(previous: c.KV | None, put: c.Put, revision: int) -> c.KV:
    """Returns the key-value pair that results from `put` at `revision`. Fields derived from unknown fields of
    `previous` stay unknown.
    """
    if previous is None:
        return c.KV(put.key, put.value, revision, revision, 1, put.lease)
    return c.KV(
        put.key,
        previous.value if put.ignore_value else put.value,
        previous.create_revision,
        revision,
        None if previous.version is None else previous.version + 1,
        previous.lease if put.ignore_lease else put.lease,
    )


def passing(call: c.Range, found: Sequence[c.KV]) -> Sequence[c.KV]:
    """Returns the pairs that pass the range request's revision filters. A bound of 0 means no bound."""
    if not call.filters:
        return found

    def between(least: int, revision: int | None, most: int) -> bool:
        return (not least or (revision or 0) >= least) and (not most or (revision or 0) <= most)

    return [
        kv
        for kv in found
        if between(call.min_mod_revision, kv.mod_revision, call.max_mod_revision)
        and between(call.min_create_revision, kv.create_revision, call.max_create_revision)
    ]


def select(call: c.Range, found: Sequence[c.KV], revision: int | None) -> c.RangeAnswer:
    """Builds the response to a range request by filtering, sorting and limiting `found`, the pairs in its key
    range.
    """
    kvs = () if call.count_only else passing(call, found)
    descending = call.sort_order == "descend"
    if call.sort_target in c.SORT_TARGETS and (descending or call.sort_target != "key"):
        kvs = sorted(kvs, key=lambda kv: field(kv, call.sort_target), reverse=descending)
    if more := 0 < call.limit < len(kvs):
        kvs = kvs[: call.limit]
    if call.keys_only:
        kvs = [kv._replace(value=b"") for kv in kvs]
    if kvs is found:
        return c.RangeAnswer(revision, tuple(kvs), False, len(found))
    selection = Selection(revision, tuple(kvs), more, len(found))
    selection.found = found
    return selection


class _Execution:
    """Executes one request in the model, keeping the state before it and the changes made so far."""

    __slots__ = ("changed", "changes", "state")

    def __init__(self, state: State) -> None:
        self.state = state
        self.changes: list[Change] = []
        self.changed: dict[bytes, c.KV | None] = {}

    @property
    def revision(self) -> int:
        return self.state.revision + bool(self.changes)

    def run(self, call: c.Request) -> c.Answer:
        keys, before = self.state.keys, self.state.revision
        if isinstance(call, c.Range):
            if call.revision <= 0:
                return select(call, self._read(call.key, call.end), self.revision)
            if not keys.first <= call.revision <= before:
                return c.RangeAnswer(self.revision, None)
            return select(call, keys.range(call.key, call.end, call.revision), self.revision)
        if isinstance(call, c.Put):
            previous = self.changed[call.key] if call.key in self.changed else keys.get(call.key, before)
            self._change(call.key, written(previous, call, before + 1))
            return c.PutAnswer(before + 1, previous if call.prev_kv else None)
        if isinstance(call, c.Delete):
            deleted = self._read(call.key, call.end)
            for kv in deleted:
                self._change(kv.key, None)
            return c.DeleteAnswer(self.revision, len(deleted), tuple(deleted) if call.prev_kv else ())
        succeeded = succeeds(self.state, call)
        responses = tuple(map(self.run, call.success if succeeded else call.failure))
        return c.TxnAnswer(0, succeeded, responses)  # the header of a nested txn is empty

    def _read(self, key: bytes, end: bytes) -> list[c.KV]:
        found = self.state.keys.range(key, end, self.state.revision)
        if not self.changed:
            return found
        new = (kv for name, kv in self.changed.items() if kv and within(name, key, end))
        return sorted([*(kv for kv in found if kv.key not in self.changed), *new], key=attrgetter("key"))

    def _change(self, key: bytes, kv: c.KV | None) -> None:
        self.changed[key] = kv
        self.changes.append(Change(key, kv))
