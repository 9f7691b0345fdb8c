"""v2's keys as a state machine: a tree of files and directories, and one index that counts its changes.

Rules (etcd 3.4, v2store):

- Every change takes the next index and is one event. A request that fails takes none.
- `set` and `create` make a new node, and the missing directories above it. `update` and `compareAndSwap` keep
  the node and its created index. Each of them replaces the TTL, also with none.
- A directory is never replaced. Only its TTL can be updated, which leaves its own indexes as they are.
- A refresh keeps the value and wakes no watcher.
- A node is there until its `expire` event, even if its time has passed. A directory takes its descendants.
- The root cannot be changed.

Times are nanoseconds since 1970. Nodes and events have the field names of the API, but a stored node has
`expires` where a shown one has `expiration` and `ttl`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from gauntlet.reference.v2 import layout
from gauntlet.reference.v2.errors import Code, KeysError
from gauntlet.reference.v2.layout import Draft

TreeNode = dict[str, Any]
Event = dict[str, Any]
SECOND = 10**9


@dataclass(frozen=True, slots=True)
class Change:
    """A v2 write request (PUT, POST or DELETE) with its parameters. Zero and "" mean that one was not
    given.
    """

    method: str
    path: str
    value: str = ""
    directory: bool = False
    recursive: bool = False
    prev_value: str = ""
    prev_index: int = 0
    prev_exist: bool | None = None
    expires: int = 0
    refresh: bool = False

    @property
    def action(self) -> str:
        compares = self.prev_value or self.prev_index
        if self.method == "DELETE":
            return "compareAndDelete" if compares else "delete"
        if self.method == "POST" or self.prev_exist is False:
            return "create"
        return "compareAndSwap" if compares else "update" if self.prev_exist else "set"


def lineage(path: str) -> Iterator[str]:
    """Yields the ancestors of `path` from the top, and then `path` itself: /a, /a/b and /a/b/c for /a/b/c."""
    end = 0
    while (end := path.find("/", end + 1)) > 0:
        yield path[:end]
    if path:
        yield path


class Tree:
    """The v2 key tree on top of a `Draft` of the store. It looks up nodes, or applies one change to the
    draft.

    A KeysError leaves the draft unchanged.
    """

    def __init__(self, draft: Draft, now: int) -> None:
        self._draft = draft
        self._now = now
        self.index = draft.index

    def find(self, path: str) -> TreeNode:
        node: TreeNode = {"key": "", "dir": True}
        for step in lineage(path):
            if "dir" not in node:
                raise KeysError(Code.NOT_A_DIRECTORY, node["key"], self.index)
            node = self._draft.get(layout.node_key(step))
            if node is None:
                raise KeysError(Code.NOT_FOUND, step, self.index)
        return node

    def apply(self, change: Change) -> Event:
        action, path = change.action, change.path
        if change.method == "POST":
            path += f"/{self.index + 1:020}"
        if not path and action != "compareAndDelete":
            raise KeysError(Code.ROOT_READ_ONLY, "/", self.index)
        if action in ("set", "create"):
            return self._create(change, path)
        old = self.find(path)
        if action.startswith("compare"):
            self._compare(change, old)
        return self._delete(change, old) if change.method == "DELETE" else self._update(change, old)

    def expire(self, key: bytes) -> None:
        """Removes the entry `key` from the expiry queue, and expires the v2 node that it refers to.

        The node is left alone if it has been deleted or changed since, or if a v3 client has overwritten it.
        """
        path = key[len(layout.expiry_key(0)) :].decode(errors="replace")
        with suppress(ValueError, TypeError, LookupError, ArithmeticError, RecursionError):  # no such node
            node = self._draft.get(layout.node_key(path))
            if node["key"] == path and layout.expiry_key(node["expires"], path) == key:
                self._remove("expire", node)
        self._draft.delete(key)

    def store(self, node: TreeNode, old: TreeNode | None = None) -> None:
        """Writes a node to the draft, replacing `old` if given, without recording an event."""
        if old:
            self._forget(old)
        self._draft.put(layout.node_key(node["key"]), node)
        if "expires" in node:
            self._draft.put(layout.expiry_key(node["expires"], node["key"]), True)

    def _create(self, change: Change, path: str) -> Event:
        refresh = change.refresh and change.action == "set"
        old = None
        try:
            old = self.find(path)
        except KeysError as error:
            if error.code is not Code.NOT_FOUND or refresh:
                raise
            for parent in lineage(path):
                if len(error.cause) <= len(parent) < len(path):
                    self.store(self._node(parent, None, 0))
        if old and change.action == "create":
            raise KeysError(Code.EXISTS, path, self.index)
        if old and "dir" in old:
            raise KeysError(Code.NOT_A_FILE, path, self.index)
        value = old["value"] if old and refresh else change.value
        node = self._node(path, None if change.directory else value, change.expires)
        self.store(node, old)
        return self._record(change.action, node, old, refresh)

    def _update(self, change: Change, old: TreeNode) -> Event:
        if "dir" in old and change.value:
            raise KeysError(Code.NOT_A_FILE, change.path, self.index)
        value = old.get("value") if change.refresh or "dir" in old else change.value
        node = self._node(change.path, value, change.expires) | {"createdIndex": old["createdIndex"]}
        self.store(node | {"modifiedIndex": old["modifiedIndex"]} if "dir" in old else node, old)
        return self._record(change.action, node, old, change.refresh)

    def _compare(self, change: Change, node: TreeNode) -> None:
        if "dir" in node:
            raise KeysError(Code.NOT_A_FILE, change.path, self.index)
        pairs = (change.prev_value, node["value"]), (change.prev_index, node["modifiedIndex"])
        if failed := [f"[{wanted} != {found}]" for wanted, found in pairs if wanted and wanted != found]:
            raise KeysError(Code.COMPARE_FAILED, " ".join(failed), self.index)

    def _delete(self, change: Change, old: TreeNode) -> Event:
        if "dir" in old and not change.recursive:
            if not change.directory:
                raise KeysError(Code.NOT_A_FILE, change.path, self.index)
            if self._draft.has_any(layout.children_prefix(change.path)):
                raise KeysError(Code.NOT_EMPTY, change.path, self.index)
        return self._remove(change.action, old)

    def _remove(self, action: str, old: TreeNode) -> Event:
        self._forget(old)
        if "dir" in old:
            self._draft.clear(layout.descendants_prefix(old["key"]))
        node = {name: old[name] for name in ("key", "dir", "createdIndex") if name in old}
        return self._record(action, node | {"modifiedIndex": self.index + 1}, old, refresh=False)

    def _forget(self, node: TreeNode) -> None:
        self._draft.delete(layout.node_key(node["key"]))
        if "expires" in node:
            self._draft.delete(layout.expiry_key(node["expires"], node["key"]))

    def _node(self, path: str, value: str | None, expires: int) -> TreeNode:
        """Returns a new v2 file node at the next index, or a directory node if `value` is None."""
        node: TreeNode = {"key": path, "modifiedIndex": self.index + 1, "createdIndex": self.index + 1}
        node |= {"dir": True} if value is None else {"value": value}
        return node | {"expires": expires} if expires else node

    def _record(self, action: str, node: TreeNode, old: TreeNode | None, refresh: bool) -> Event:
        event = {"action": action, "node": node, "prevNode": old, "refresh": refresh, "time": self._now}
        self._draft.put(layout.INDEX, self.index + 1)
        self._draft.put(layout.event_key(self.index + 1), event)
        return event
