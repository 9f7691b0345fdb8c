"""Reads the v2 keys from an etcd 3.4 data directory, by loading its newest snapshot and replaying the log.

etcd's single v2 tree has the members below /0, the keys below /1 and the users below /2. Changes to all three
consume indexes, on which comparisons and the names of in-order keys depend, so all are replayed. Keys and
values can be any bytes; during the replay they are Latin-1.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.reference import membership
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.formats import varint
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.raft.encoding import decode_conf_change
from gauntlet.reference.raft.types import ConfChange, ConfChangeType, EntryType
from gauntlet.reference.utl.file import UtlError
from gauntlet.reference.utl.log_reader import read_member
from gauntlet.reference.v2 import layout
from gauntlet.reference.v2.errors import KeysError
from gauntlet.reference.v2.layout import Draft
from gauntlet.reference.v2.tree import SECOND, Change, Tree, TreeNode

_KEYS = "/1"
# The fields of etcdserverpb.Request, which 3.7 no longer has.
_METHOD, _PATH, _VALUE, _DIR, _PREV_VALUE, _PREV_INDEX, _PREV_EXIST, _EXPIRATION = range(2, 10)
_RECURSIVE, _TIME, _REFRESH = 12, 15, 17


def read_keys(data_dir: str, wal_dir: str) -> list[TreeNode]:
    """Returns all v2 keys and directories in an etcd 3.4 data directory, hidden ones too, as v2/tree.py
    nodes.

    Bytes that are not UTF-8 are escaped as surrogates. Raises OSError, or ValueError for damaged files.
    """
    try:
        snapshot, log = read_member(data_dir, wal_dir)
    except UtlError as error:
        raise ValueError(str(error)) from None
    replay = _Replay()
    if snapshot is not None:
        replay.load(json.loads(snapshot.data))
    for entry in log.entries:
        if entry.type is EntryType.CONF_CHANGE:
            replay.change_members(decode_conf_change(entry.data))
        elif entry.type is EntryType.NORMAL:
            replay.request(_fields(entry.data))
    nodes = list(filter(None, Draft(replay.store).scan(layout.descendants_prefix(_KEYS))))
    for node in nodes:
        node["key"] = node["key"].removeprefix(_KEYS)
        for name in node.keys() & {"key", "value"}:
            node[name] = node[name].encode("latin-1").decode(errors="surrogateescape")
    return nodes


def _fields(data: bytes) -> dict[int, Any]:
    fields: dict[int, Any] = {}
    position = 0
    while position < len(data):
        tag, position = varint.decode(data, position)
        if tag & 7:
            raw, position = varint.take(data, position)
            fields[tag >> 3] = raw.decode("latin-1")
        else:
            fields[tag >> 3], position = varint.decode(data, position)
    return fields


class _Replay:
    def __init__(self) -> None:
        self.store = Store(MemoryBackend())
        self._cluster = Cluster(MemoryBackend())
        self._index = 0
        self._edit(lambda tree: tree.store({"key": _KEYS, "dir": True}))

    def load(self, saved: dict[str, Any]) -> None:
        self._index = saved["CurrentIndex"]
        waiting = list(saved["Root"]["Children"].values())
        while waiting:
            each = waiting.pop()
            path, value = (each[name].encode().decode("latin-1") for name in ("Path", "Value"))
            node = {"key": path, "createdIndex": each["CreatedIndex"], "modifiedIndex": each["ModifiedIndex"]}
            node |= {"value": value} if each["Children"] is None else {"dir": True}
            if not each["ExpireTime"].startswith("0001"):
                node["expires"] = max(1, int(datetime.fromisoformat(each["ExpireTime"]).timestamp() * SECOND))
            self._edit(partial(Tree.store, node=node))
            waiting += (each["Children"] or {}).values()
            if path.startswith("/0/members/") and path.endswith("/raftAttributes"):
                known = json.loads(value)
                number = int(path.split("/")[3], 16)
                member = membership.Member(number, known["peerURLs"], known.get("isLearner", False))
                self._cluster.apply(membership.add_change(member))

    def change_members(self, change: ConfChange) -> None:
        with suppress(RpcError):
            self._cluster.apply_all([change])
            # A removal deletes the member, and notes that it was removed.
            self._index += 2 if change.type is ConfChangeType.REMOVE_NODE else 1

    def request(self, fields: dict[int, Any]) -> None:
        method = fields.get(_METHOD)
        if method == "SYNC":
            for key in self.store.index.live_keys(layout.EXPIRY, layout.expiry_key(fields[_TIME] + 1)):
                self._edit(partial(Tree.expire, key=key))
        elif method == "POST" or (method in ("PUT", "DELETE") and fields[_PATH] != _KEYS):
            expires = fields.get(_EXPIRATION, 0)
            change = Change(
                method,
                fields[_PATH].rstrip("/"),
                value=fields.get(_VALUE, ""),
                directory=bool(fields.get(_DIR)),
                recursive=bool(fields.get(_RECURSIVE)),
                prev_value=fields.get(_PREV_VALUE, ""),
                prev_index=fields.get(_PREV_INDEX, 0),
                prev_exist=bool(fields[_PREV_EXIST]) if _PREV_EXIST in fields else None,
                expires=expires if expires < 2**63 else 0,
                refresh=bool(fields.get(_REFRESH)),
            )
            with suppress(KeysError):
                self._edit(partial(Tree.apply, change=change))

    def _edit(self, edit: Callable[[Tree], object]) -> None:
        draft = Draft(self.store)
        tree = Tree(draft, now=0)
        tree.index = self._index
        edit(tree)
        self._index = draft.get(layout.INDEX) or self._index
        write = self.store.write()
        if draft.cleared:
            write.delete_range(draft.cleared, prefix_end(draft.cleared))
        for key, value in draft.changes.items():
            if value is None:
                write.delete_range(key, b"")
            elif key.startswith((layout.KEYS, layout.EXPIRY)):
                write.put(key, value)
        write.end()
