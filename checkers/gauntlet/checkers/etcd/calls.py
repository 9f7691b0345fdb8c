"""etcd's requests and responses, as plain hashable values.

Keys and values are bytes. In an answer, None is a field that the record does not carry: it agrees with
anything. In `KV`, likewise. Names and meanings are those of etcd's own messages.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, cast

from porcupine.history import Operation

FROM_KEY: Final = b"\x00"  # as a range's end: every key from the start on

SORT_ORDERS: Final = ("none", "ascend", "descend")
SORT_TARGETS: Final = ("key", "version", "create", "mod", "value")
COMPARE_TARGETS: Final = ("version", "create", "mod", "value", "lease")
COMPARE_RESULTS: Final = ("=", "!=", ">", "<")


class KV(NamedTuple):
    """A key-value pair as etcd stores it. A field is None if the record does not include it."""

    key: bytes
    value: bytes | None
    create_revision: int | None
    mod_revision: int | None
    version: int | None
    lease: int | None


# ---- Calls ----


class Range(NamedTuple):
    """A read of `key`, or of the keys from it up to but excluding `end`. Revision 0 is the newest."""

    key: bytes
    end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: str = "none"
    sort_target: str = "key"
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0
    serializable: bool = False

    @property
    def filters(self) -> bool:
        """Whether the request filters keys by their create or mod revision."""
        return bool(
            self.min_mod_revision
            or self.max_mod_revision
            or self.min_create_revision
            or self.max_create_revision
        )


class Put(NamedTuple):
    """A write of one key. Lease 0 means no lease."""

    key: bytes
    value: bytes = b""
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


class Delete(NamedTuple):
    """A deletion of `key`, or of the keys from it up to but excluding `end`."""

    key: bytes
    end: bytes = b""
    prev_kv: bool = False


class Compare(NamedTuple):
    """A condition of a transaction: the key's field `target` has the relation `result` to `value`."""

    key: bytes
    target: str
    result: str
    value: int | bytes
    end: bytes = b""


class Txn(NamedTuple):
    """A transaction: `success` runs if every comparison holds, otherwise `failure`."""

    compare: tuple[Compare, ...] = ()
    success: tuple[Request, ...] = ()
    failure: tuple[Request, ...] = ()


Request = Range | Put | Delete | Txn
REQUESTS: Final = (Range, Put, Delete, Txn)


class Grant(NamedTuple):
    """A request for a new lease with a TTL in seconds. With `id` 0, the server chooses the ID."""

    id: int
    ttl: int


class Revoke(NamedTuple):
    """A request to end a lease and delete its keys."""

    id: int


class KeepAlive(NamedTuple):
    """One renewal of a lease."""

    id: int


class TimeToLive(NamedTuple):
    """A request for a lease's remaining time and, with `keys`, its keys."""

    id: int
    keys: bool = False


class Leases(NamedTuple):
    """A request to list all leases. The member responds from its local state, which may be stale."""


class Compact(NamedTuple):
    """A request to discard the history before `revision`."""

    revision: int
    physical: bool = False


class Expire(NamedTuple):
    """The expiry of a lease. It is modelled as a call, although no client makes it."""

    id: int


class Other(NamedTuple):
    """A call that no model covers, given by its RPC name and its request as recorded in the history. Its
    response stays in the recorded form too.
    """

    rpc: str
    request: Mapping[str, Any]


def data(value: Any) -> bytes:
    """Decodes bytes from their form in a history: UTF-8 text, or ``{"base64": text}``."""
    return value.encode() if type(value) is str else base64.b64decode(value["base64"], validate=True)


Call = Range | Put | Delete | Txn | Grant | Revoke | KeepAlive | TimeToLive | Leases | Compact | Expire
CALLS: Final = (Range, Put, Delete, Txn, Grant, Revoke, KeepAlive, TimeToLive, Leases, Compact, Expire)


# ---- Answers. `revision` is that of the header. ----


class RangeAnswer(NamedTuple):
    """The keys that were read. `count` ignores the limit; `more` says that the limit left some out."""

    revision: int | None
    kvs: tuple[KV, ...] | None = ()
    more: bool | None = None
    count: int | None = None  # type: ignore[assignment]  # etcd's name for it is a method of tuples too


class PutAnswer(NamedTuple):
    """The response to a put: the write's revision, and the previous key-value pair if the call asked for
    it.
    """

    revision: int | None
    prev_kv: KV | None = None


class DeleteAnswer(NamedTuple):
    """The number of deleted keys, and their contents if the call asked for them."""

    revision: int | None
    deleted: int | None = None
    prev_kvs: tuple[KV, ...] | None = None


class TxnAnswer(NamedTuple):
    """Whether the comparisons held, and an answer for each request of the branch that ran."""

    revision: int | None
    succeeded: bool | None
    answers: tuple[Answer, ...] | None = None
    misfit: tuple[str, str] | None = None  # the kind of answer that was due, and what stood in its place


class GrantAnswer(NamedTuple):
    """The new lease's ID, and the time to live that it was given, in seconds."""

    revision: int | None
    id: int
    ttl: int | None = None


class RevokeAnswer(NamedTuple):
    """The store's revision after the lease ended."""

    revision: int | None


class KeepAliveAnswer(NamedTuple):
    """The response to a lease renewal. `ttl` 0 means that the lease does not exist. The revision was read
    before the renewal, and says nothing about it.
    """

    revision: int | None
    id: int
    ttl: int


class TimeToLiveAnswer(NamedTuple):
    """The response to a query of a lease's remaining time. `ttl` -1 means that the lease does not exist. The
    revision is the member's local one, and says nothing about the lease.
    """

    revision: int | None
    id: int
    ttl: int
    granted_ttl: int | None = None
    keys: tuple[bytes, ...] | None = None


class LeasesAnswer(NamedTuple):
    """The response that lists the IDs of all leases, in any order. The revision is the member's local one,
    and says nothing about the leases.
    """

    revision: int | None
    ids: tuple[int, ...]


class CompactAnswer(NamedTuple):
    """The response to a compaction. Its revision is read after the compaction was applied, so it may include
    later writes.
    """

    revision: int | None


class Refused(NamedTuple):
    """A definite error response that follows from the store's state or from the request itself, such as
    "lease not found".
    """

    message: str
    revision: None = None  # it tells none


Answer = (
    RangeAnswer
    | PutAnswer
    | DeleteAnswer
    | TxnAnswer
    | GrantAnswer
    | RevokeAnswer
    | KeepAliveAnswer
    | TimeToLiveAnswer
    | LeasesAnswer
    | CompactAnswer
    | Refused
)


def call_of(operation: Operation) -> Call:
    """Returns the operation's call, cast to this module's type `Call`."""
    return cast(Call, operation.call)


def answer_of(operation: Operation) -> Answer:
    """Returns the response of an ok operation, cast to this module's type `Answer`."""
    return cast(Answer, operation.response)


# Errors that follow from the store's content ...
LEASE_NOT_FOUND: Final = Refused("etcdserver: requested lease not found")
LEASE_EXISTS: Final = Refused("etcdserver: lease already exists")
KEY_NOT_FOUND: Final = Refused("etcdserver: key not found")
COMPACTED: Final = Refused("etcdserver: mvcc: required revision has been compacted")
FUTURE_REVISION: Final = Refused("etcdserver: mvcc: required revision is a future revision")
# ... and from the request alone.
EMPTY_KEY: Final = Refused("etcdserver: key is not provided")
DUPLICATE_KEY: Final = Refused("etcdserver: duplicate key given in txn request")
TOO_MANY_OPS: Final = Refused("etcdserver: too many operations in txn request")
VALUE_PROVIDED: Final = Refused("etcdserver: value is provided")
LEASE_PROVIDED: Final = Refused("etcdserver: lease is provided")
INVALID_SORT: Final = Refused("etcdserver: invalid sort option")
TTL_TOO_LARGE: Final = Refused("etcdserver: too large lease TTL")

REFUSALS: Final = frozenset(
    {
        LEASE_NOT_FOUND,
        LEASE_EXISTS,
        KEY_NOT_FOUND,
        COMPACTED,
        FUTURE_REVISION,
        EMPTY_KEY,
        DUPLICATE_KEY,
        TOO_MANY_OPS,
        VALUE_PROVIDED,
        LEASE_PROVIDED,
        INVALID_SORT,
        TTL_TOO_LARGE,
    }
)
"""The errors that the model of etcd can predict from the request and the store's state.

Any other definite error only says that the request had no effect.
"""

WITHOUT_EFFECT: Final = frozenset(
    Refused(f"etcdserver: {reason}")
    for reason in (
        *("permission denied", "invalid auth token", "revision of auth store is old"),
        *("user name is empty", "user name not found", "authentication is not enabled"),
        *("too many requests", "request is too large", "no leader"),
    )
)
"""The errors with which etcd may reject a request at any moment, before it has changed anything.

They do not depend on the store's contents. "mvcc: database space exceeded" is not among them, because etcd
may also return it after the write.
"""
NO_SPACE_MESSAGE: Final = "etcdserver: mvcc: database space exceeded"


def writes(call: Call) -> bool:
    """Returns whether the call can change keys."""
    if isinstance(call, Txn):
        return any(map(writes, call.success)) or any(map(writes, call.failure))
    return isinstance(call, (Put, Delete, Revoke, Expire))


def is_serializable(call: Call) -> bool:
    """Returns whether the call is a serializable range, or a txn of only such ranges. Any member may answer
    it from local, possibly stale state.
    """
    if isinstance(call, Range):
        return call.serializable
    if isinstance(call, Txn):
        both = (*call.success, *call.failure)
        return bool(both) and all(isinstance(each, Range) and each.serializable for each in both)
    return False


def effective(answer: Answer | None) -> bool:
    """Returns whether the response shows that a put, delete or txn created a new revision. It is False for a
    lease revocation, whose response does not show that.
    """
    if isinstance(answer, PutAnswer):
        return True
    if isinstance(answer, DeleteAnswer):
        return bool(answer.deleted)
    if isinstance(answer, TxnAnswer):
        return any(map(effective, answer.answers or ()))
    return False


def untold(answer: Answer | None) -> bool:
    """Returns whether the response of a delete or txn lacks the fields that show whether it changed
    anything.
    """
    if isinstance(answer, DeleteAnswer):
        return answer.deleted is None
    return isinstance(answer, TxnAnswer) and answer.answers is None


def shown_revision(call: Call, answer: Answer | None) -> int | None:
    """Returns the revision in the response's header if etcd reads it together with the content. Returns None
    otherwise, as for errors, compactions, keep-alives and lease queries.
    """
    if isinstance(call, (Compact, KeepAlive, TimeToLive, Leases)) or isinstance(answer, Refused):
        return None
    return None if answer is None else answer.revision
