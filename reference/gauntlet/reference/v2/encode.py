"""Formats v2 nodes, events and times for JSON responses as etcd 3.4 does, with the same order of fields."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime

from gauntlet.api.go_text import go_json
from gauntlet.reference.v2.layout import Draft, children_prefix
from gauntlet.reference.v2.tree import SECOND, Event, TreeNode

_FIELDS = ("key", "value", "dir", "expiration", "ttl", "nodes", "modifiedIndex", "createdIndex")


def time_text(time: int) -> str:
    """Formats a time, given in nanoseconds since 1970, as RFC 3339 text."""
    seconds, rest = divmod(time, SECOND)
    fraction = f".{rest:09}".rstrip("0").rstrip(".")
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"


def shown(node: TreeNode, now: int) -> TreeNode:
    if expires := node.get("expires"):
        node = node | {"expiration": time_text(expires), "ttl": -((now - expires) // SECOND)}
    return {name: node[name] for name in _FIELDS if name in node and (node[name] or name == "value")}


def shown_event(event: Event) -> Event:
    nodes = {name: shown(event[name], event["time"]) for name in ("node", "prevNode") if event[name]}
    return {"action": event["action"], **nodes}


def listing(draft: Draft, node: TreeNode, now: int, recursive: bool) -> Iterator[bytes]:
    """Yields the JSON of a v2 node and its children in pieces, some of which are empty.

    The children are sorted, and hidden ones are left out.
    """
    tail = b""
    for child in draft.scan(children_prefix(node["key"])) if "dir" in node else ():
        if child is None or child["key"].startswith("_", len(node["key"]) + 1):
            yield b""
            continue
        if tail:
            yield b","
        else:
            head, _, tail = go_json(shown(node | {"nodes": [None]}, now)).rpartition(b"null")
            yield head
        if recursive:
            yield from listing(draft, child, now, recursive)
        else:
            yield go_json(shown(child, now))
    yield tail or go_json(shown(node, now))
