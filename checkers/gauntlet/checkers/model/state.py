"""The state of a store: its keys at every revision, its leases, and how far it is compacted."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from gauntlet.checkers.etcd.calls import FROM_KEY, KV
from porcupine.tree import Tree


class Change(NamedTuple):
    """The change that one revision made to a key. `kv` is the new pair, or None for a delete."""

    key: bytes
    kv: KV | None


class Keys(Protocol):
    """Read access to a store's keys at each revision. Results are sorted by key."""

    @property
    def first(self) -> int:
        """The earliest revision at which the keys are known."""

    def get(self, key: bytes, revision: int) -> KV | None: ...

    def range(self, key: bytes, end: bytes, revision: int) -> list[KV]: ...

    def attached(self, lease: int, revision: int) -> list[bytes]: ...


class Snapshots(NamedTuple):
    """An immutable implementation of `Keys`, with a snapshot of the keys for each revision.

    `kept` lists the earlier revisions to keep because they will be read. None keeps all of them.
    """

    first: int = 1
    last: int = 1
    kept: frozenset[int] | None = None
    newest: Tree[KV] = Tree()
    earlier: Tree[Tree[KV]] = Tree()
    by_lease: Tree[bytes] = Tree()  # of the newest revision

    @classmethod
    def of(cls, revision: int, kvs: Iterable[KV]) -> Snapshots:
        """Returns a store that holds `kvs` at `revision` and has no known earlier revisions."""
        return cls(revision, revision - 1).after([Change(kv.key, kv) for kv in kvs])

    def after(self, changes: Sequence[Change]) -> Snapshots:
        """Returns a copy with one more revision, which applies `changes`."""
        first, last, kept, newest, earlier, by_lease = self
        if kept is None or last in kept:
            earlier = earlier.put(_sortable(last), newest)
        for key, kv in changes:
            if (previous := newest.get(key)) and previous.lease:
                by_lease = by_lease.remove(_sortable(previous.lease) + key)
            if kv and kv.lease:
                by_lease = by_lease.put(_sortable(kv.lease) + key, key)
            newest = newest.put(key, kv) if kv else newest.remove(key)
        return Snapshots(first, last + 1, kept, newest, earlier, by_lease)

    def _at(self, revision: int) -> Tree[KV]:
        return self.newest if revision >= self.last else self.earlier.get(_sortable(revision)) or Tree()

    def get(self, key: bytes, revision: int) -> KV | None:
        return self._at(revision).get(key)

    def range(self, key: bytes, end: bytes, revision: int) -> list[KV]:
        stop = None if end == FROM_KEY else end or key + b"\0"
        return [kv for _, kv in self._at(revision).range(key, stop)]

    def attached(self, lease: int, revision: int) -> list[bytes]:
        assert revision >= self.last
        return [key for _, key in self.by_lease.range(_sortable(lease), _sortable(lease + 1))]


def _sortable(number: int) -> bytes:
    return (number + (1 << 64)).to_bytes(9, "big")


class Leases(dict[int, int]):
    """A map from lease ID to granted TTL in seconds (0 if unknown). It is never modified, so it can be
    hashed.
    """

    def __hash__(self) -> int:  # type: ignore[override]  # dict has none
        return hash(frozenset(self.items()))


class State(NamedTuple):
    """The state of the etcd model. The defaults describe a new, empty store.

    `compacted` begins at -1, as in etcd, so a compaction at revision 0 succeeds once.
    """

    keys: Keys = Snapshots()
    revision: int = 1
    compacted: int = -1
    leases: Mapping[int, int] = Leases()
