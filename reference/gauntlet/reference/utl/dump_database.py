"""Prints what a database holds, as etcd-dump-db does."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from gauntlet.api.go_text import message_text, quoted
from gauntlet.api.messages import authpb, leasepb, mvccpb
from gauntlet.reference import backend as buckets
from gauntlet.reference.bucket import Bucket
from gauntlet.reference.formats.bolt.pages import Pair
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.compaction import FINISHED, SCHEDULED
from gauntlet.reference.mvcc.hashing import hash_everything
from gauntlet.reference.steps import finished
from gauntlet.reference.utl.file import UtlError, complain, database_of
from gauntlet.reference.utl.source import open_database


def list_buckets(path: Path, patience: float) -> None:
    with open_database(database_of(path), patience) as file:
        for name in Reader(file.read).buckets:
            print(name)


def dump_bucket(path: Path, name: str, limit: int, decode: bool, patience: float) -> None:
    """Prints the last `limit` key-value pairs of the database bucket `name` (all for 0), in reverse order.

    With `decode`, the contents of known buckets are decoded. It waits up to `patience` seconds for the file's
    lock; 0 waits forever.
    """
    describe = _DECODERS.get(name, _plain) if decode else _plain
    with open_database(database_of(path), patience) as file:
        reader = Reader(file.read)
        if name not in reader.buckets:
            raise UtlError(f"there is no bucket {name}; there are {', '.join(reader.buckets)}")
        pairs = list(reader.pairs(name))
        for pair in reversed(pairs[-limit:]):  # all of them for 0
            print(describe(pair))
        complain(database_of(path), reader)


def scan_keys(path: Path, start: int, patience: float) -> None:
    """Prints the changes in the database's key bucket from the revision `start` on, in order.

    It waits up to `patience` seconds for the file's lock; 0 waits forever.
    """
    with open_database(database_of(path), patience) as file:
        reader = Reader(file.read)
        for pair in reader.pairs(buckets.KEY):
            if revision.main_of(pair[0]) >= start:
                print(_change(pair))
        complain(database_of(path), reader)


def hash_database(path: Path, patience: float) -> None:
    """Prints a hash of all buckets of a database, leaving out data that may differ between consistent
    members.

    It waits up to `patience` seconds for the file's lock; 0 waits forever.
    """
    with open_database(database_of(path), patience) as file:
        reader = Reader(file.read)
        kept = {name: Bucket(reader.pairs(name)) for name in reader.buckets}
        complain(database_of(path), reader)
    print(f"db path: {database_of(path)}\nHash: {finished(hash_everything(kept))}")


def _plain(pair: Pair) -> str:
    return f"key={quoted(pair[0])}, value={quoted(pair[1])}"


def _change(pair: Pair) -> str:
    rev, raw = pair
    kv = mvccpb.KeyValue.FromString(raw)
    main, sub = revision.main_of(rev), int.from_bytes(rev[9:17], "big")
    tombstone = str(revision.is_tombstone(rev)).lower()
    return (
        f"rev={{Revision:{{Main:{main} Sub:{sub}}} tombstone:{tombstone}}}, value=[key {quoted(kv.key)} | "
        f"val {quoted(kv.value)} | created {kv.create_revision} | mod {kv.mod_revision} | ver {kv.version}]"
    )


def _lease(pair: Pair) -> str:
    lease = leasepb.Lease.FromString(pair[1])
    number = int.from_bytes(pair[0], "big")
    return f"lease ID={number:016x}, TTL={lease.TTL}s, remaining TTL={lease.RemainingTTL}s"


def _auth(pair: Pair) -> str:
    key, value = pair
    shown = int.from_bytes(value, "big") if key == b"authRevision" else f"[{' '.join(map(str, value))}]"
    return f"key={quoted(key)}, value={shown}"


def _role(pair: Pair) -> str:
    role = authpb.Role.FromString(pair[1])
    rights = " ".join(message_text(right) for right in role.keyPermission)
    return f"role={quoted(role.name)}, keyPermission=[{rights}]"


def _user(pair: Pair) -> str:
    user = authpb.User.FromString(pair[1])
    roles = " ".join(quoted(role.encode()) for role in user.roles)
    return f"user={quoted(user.name)}, roles=[{roles}], option={message_text(user.options)}"


def _meta(pair: Pair) -> str:
    key, value = pair
    if key in (buckets.CONSISTENT_INDEX, buckets.TERM):
        return f"key={quoted(key)}, value={int.from_bytes(value, 'big')}"
    if key in (SCHEDULED, FINISHED):
        sub = int.from_bytes(value[9:17], "big")
        return f"key={quoted(key)}, value={{{revision.main_of(value)} {sub}}}"
    return _plain(pair)


_DECODERS: dict[str, Callable[[Pair], str]] = {
    buckets.KEY: _change,
    buckets.LEASE: _lease,
    buckets.AUTH: _auth,
    buckets.AUTH_ROLES: _role,
    buckets.AUTH_USERS: _user,
    buckets.META: _meta,
}
