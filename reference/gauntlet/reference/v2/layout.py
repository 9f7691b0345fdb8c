"""The layout of v2's state in the v3 store. All keys are below PREFIX, and every value is JSON:

    index               the v2 index. Every change writes it, so its mod revision guards them all.
    keys/a/b//c         the node /a/b/c. The children of /a/b are the prefix `keys/a/b//`, and all its
                        descendants the prefix `keys/a/b/`: a listing and a recursive delete are one range.
    expiry/TIME/a/b/c   the nodes with a TTL, in the order in which they expire
    events/NNN          the last 1,000 events, by index modulo 1,000
    auth, users/NAME, roles/NAME
    waiting/MEMBER      members that wait for their turn to write (writer.py)

Only current values are used, so compactions, snapshots and restarts lose nothing.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.mvcc.store import Past, Store

PREFIX = b"/_etcd/v2/"
INDEX, KEYS, EXPIRY, EVENTS, AUTH, USERS, ROLES, WAITING = (
    PREFIX + name for name in b"index keys expiry/ events/ auth users/ roles/ waiting/".split()
)
EVENT_WINDOW = 1000
EMPTY_INDEX = 1
"""The index before the first change. Clients take 0 for "no index"."""
_READ_AT_ONCE = 200
_OPERATION_BYTES = 24  # around a key and its value in a txn, at most


def descendants_prefix(path: str) -> bytes:
    """Returns the v3 key prefix under which all descendants of the v2 directory `path` are stored.

    As everywhere in this package, a path has no trailing slash, so the root is the empty path.
    """
    return KEYS + path.encode() + b"/"


def children_prefix(path: str) -> bytes:
    return descendants_prefix(path) + b"/"


def node_key(path: str) -> bytes:
    parent, _, name = path.rpartition("/")
    return children_prefix(parent) + name.encode()


def expiry_key(expires: int, path: str = "") -> bytes:
    """Returns the v3 key that lists the v2 node `path` in the expiry queue. `expires` is in ns since 1970."""
    return EXPIRY + b"%020d" % expires + path.encode()


def event_key(index: int) -> bytes:
    return EVENTS + b"%03d" % (index % EVENT_WINDOW)


class Draft:
    """A view of one revision of the v3 store, with uncommitted changes on top that only this object sees.

    Compactions free nothing of that revision for as long as the draft exists.
    """

    def __init__(self, store: Store) -> None:
        self._past = Past(store)
        self.changes: dict[bytes, bytes | None] = {}
        self.cleared = b""
        """A key prefix under which this set of uncommitted changes deletes everything, or empty for none.

        This must be the last of the changes, because reads through this object ignore it.
        """

    def stored(self, key: bytes) -> mvccpb.KeyValue:
        """Returns the stored pair of `key`, ignoring the draft's changes, or an empty pair if the key is
        absent.
        """
        return next(iter(self._past.range(key, b"").kvs), None) or mvccpb.KeyValue()

    def get(self, key: bytes) -> Any:
        """Returns the JSON-decoded value of `key`, including the draft's changes, or None if the key is
        absent.
        """
        value = self.changes[key] if key in self.changes else self.stored(key).value
        return json.loads(value) if value else None

    @property
    def index(self) -> int:
        return int(self.get(INDEX) or EMPTY_INDEX)

    def scan(self, prefix: bytes) -> Iterator[Any]:
        """Yields the decoded stored values under `prefix` in key order, and None wherever a long scan can
        pause.
        """
        for start, end in self._past.store.index.parts(prefix, prefix_end(prefix), _READ_AT_ONCE):
            for pair in self._past.range(start, end).encoded:
                yield json.loads(mvccpb.KeyValue.FromString(pair).value)
            yield None

    def has_any(self, prefix: bytes) -> bool:
        """Returns whether any key exists under `prefix`, taking the draft's changes into account.

        It reads the store's newest revision: if that differs from the draft's, the draft will not commit
        anyway.
        """
        changes = self.changes
        stored = self._past.store.index.live_keys(prefix, prefix_end(prefix), len(changes) + 1)
        return any(key not in changes for key in stored) or any(
            value and key.startswith(prefix) for key, value in changes.items()
        )

    def put(self, key: bytes, value: object) -> None:
        self.changes[key] = json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()

    def delete(self, key: bytes) -> None:
        self.changes[key] = None

    def clear(self, prefix: bytes) -> None:
        self.changes = {key: value for key, value in self.changes.items() if not key.startswith(prefix)}
        self.cleared = prefix

    @property
    def size(self) -> int:
        """The approximate size in bytes of the draft's changes as txn operations."""
        pairs = sum(_OPERATION_BYTES + len(key) + len(value or b"") for key, value in self.changes.items())
        return pairs + 2 * len(self.cleared)

    def operations(self) -> Iterator[pb.RequestOp]:
        """Yields the draft's changes as txn operations. No key appears in two of them."""
        if self.cleared:
            whole = pb.DeleteRangeRequest(key=self.cleared, range_end=prefix_end(self.cleared))
            yield pb.RequestOp(request_delete_range=whole)
        for key, value in self.changes.items():
            if value is None:
                yield pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
            else:
                yield pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
