"""The migrate command, which copies v2 keys to v3 keys.

etcdctl 3.4 wrote them into the database of each stopped member. This writes them to a running cluster, which
can be a new one of any version. It overwrites nothing, so it can be repeated after a failure.
"""

from __future__ import annotations

import base64
import json
import math
import re
import time
from collections.abc import Iterator
from importlib import import_module
from typing import Any, NamedTuple

from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.client import Client
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

V2_PREFIX = b"/_etcd/v2/"
"""The v3 key prefix under which Gauntlet's node stores v2 data. Below `keys/`, values are v2 nodes as
JSON.
"""
_PAGE_KEYS, _TXN_KEYS, _TXN_BYTES = 500, 64, 512 << 10
_LEAST_TTL = 10  # seconds

Node = dict[str, Any]
"""A v2 key or directory, as a dict.

It has `key`, `value` unless it is a directory, its indexes and, with a TTL, `expires` in ns since 1970.
"""


class Pair(NamedTuple):
    key: bytes
    value: bytes
    expires: float  # seconds since 1970, infinite without a TTL


@ROOT.command(
    "migrate",
    Flag("data-dir", "", "Read the v2 keys from this data directory of etcd 3.4.", "DIR"),
    Flag("wal-dir", "", "Its log, if that is elsewhere.", "DIR"),
    Flag("no-ttl", False, "Leave out the keys that expire."),
    Flag("transformer", "", "A program that turns v2 nodes into v3 pairs, both as JSON.", "FILE"),
)
async def migrate(ctl: Invocation) -> None:
    """Copy v2 keys to v3 keys of the same names.

    Without --data-dir, they are the cluster's own, as `gauntlet-etcd --enable-v2` keeps them. Keys that
    expire get leases. A v3 key that exists is left as it is.
    """
    line = ctl.line
    ctl.arguments(0, "migrate takes no arguments")
    if line["data-dir"]:
        # By name, as `gauntlet utl` finds them: only the node's offline tools know etcd's files.
        nodes = import_module("gauntlet.reference.utl.v2_store").read_keys(line["data-dir"], line["wal-dir"])
    else:
        nodes = await _own_nodes(ctl.client)
    earliest = math.inf if line["no-ttl"] else time.time()
    files = [(node, expires) for node, expires in _files(nodes) if expires >= earliest]
    if not files:
        ctl.console.print("no v2 keys to migrate")
        return
    if line["transformer"]:
        pairs = await _transformed(line["transformer"], files)
    else:
        pairs = [Pair(_bytes(node["key"]), _bytes(node["value"]), expires) for node, expires in files]
    # Or whoever may write such a v2 key could make itself a v2 user.
    reserved = any(pair.key.startswith(V2_PREFIX) for pair in pairs)
    require(not reserved, f"keys below {V2_PREFIX.decode()} need other names: use --transformer", Exit.ERROR)
    written = await _write(ctl.client, pairs)
    ctl.console.print(f"migrated {written} keys; {len(pairs) - written} existed already")


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


async def _own_nodes(client: Client) -> list[Node]:
    prefix, nodes = V2_PREFIX + b"keys/", []
    request = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix), limit=_PAGE_KEYS)
    while True:
        page = await client.call("Range", request)
        nodes += [json.loads(pair.value) for pair in page.kvs]
        if not page.more:
            return nodes
        request.key, request.revision = page.kvs[-1].key + b"\0", request.revision or page.header.revision


def _files(nodes: list[Node]) -> Iterator[tuple[Node, float]]:
    """Yields each v2 node that has a value, with the earliest time at which it or a directory above it
    expires.

    The time is in seconds since 1970, or infinite if there is no TTL.
    """
    directories: dict[str, float] = {}
    for node in sorted(nodes, key=lambda node: node["key"]):
        above = directories.get(node["key"].rpartition("/")[0], math.inf)
        expires = min(above, node.get("expires", math.inf) / 1e9)
        if "value" in node:
            yield node, expires
        else:
            directories[node["key"]] = expires


async def _transformed(program: str, files: list[tuple[Node, float]]) -> list[Pair]:
    """Pipes v2 nodes through the --transformer `program`, and returns the v3 key-value pairs that it prints.

    A pair expires with the v2 node whose modified index equals the pair's `mod_revision`.
    """
    fields = ("key", "value", "createdIndex", "modifiedIndex")
    lines = "".join(json.dumps({name: node[name] for name in fields}) + "\n" for node, _ in files)
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(program, stdin=pipe, stdout=pipe)
    output = (await child.communicate(lines.encode()))[0].decode()
    require(not child.returncode, f"the transformer failed with exit status {child.returncode}", Exit.ERROR)
    times = {node["modifiedIndex"]: expires for node, expires in files}
    pairs: dict[bytes, Pair] = {}
    end, decoder, visible = 0, json.JSONDecoder(), re.compile(r"\S")
    try:
        while start := visible.search(output, end):
            made, end = decoder.raw_decode(output, start.start())
            key, value = (
                base64.b64decode(text, validate=True) for text in (made["key"], made.get("value", ""))
            )
            pairs[key] = Pair(key, value, times.get(made.get("mod_revision"), math.inf))
    except (ValueError, KeyError, TypeError) as error:
        raise Failure(
            f"the transformer must print JSON objects with key and value in base64: {error}"
        ) from None
    return list(pairs.values())


def _batches(pairs: list[Pair]) -> Iterator[list[Pair]]:
    batch: list[Pair] = []
    size = 0
    for pair in pairs:
        cost = 2 * len(pair.key) + len(pair.value)
        if batch and (len(batch) == _TXN_KEYS or size + cost > _TXN_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(pair)
        size += cost
    yield batch


async def _write(client: Client, pairs: list[Pair]) -> int:
    """Creates the keys in `pairs` that do not exist yet, with leases for those that expire.

    Returns how many keys were created.
    """
    written, leases = 0, {math.inf: 0}
    for batch in _batches(pairs):
        request = pb.TxnRequest()
        for key, value, expires in batch:
            if expires not in leases:
                # It must last until its keys are written.
                ttl = max(math.ceil(expires - time.time()), _LEAST_TTL)
                leases[expires] = (await client.call("LeaseGrant", pb.LeaseGrantRequest(TTL=ttl))).ID
            create = request.success.add().request_txn
            create.compare.add(key=key, target=pb.Compare.CREATE, create_revision=0)
            create.success.add(request_put=pb.PutRequest(key=key, value=value, lease=leases[expires]))
        written += sum(each.response_txn.succeeded for each in (await client.call("Txn", request)).responses)
        leases = {expires: lease for expires, lease in leases.items() if expires > time.time() + _LEAST_TTL}
    return written
