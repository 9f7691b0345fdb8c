"""The web UI's calls for a single key: read its value and history, and put or delete it by
compare-and-swap.
"""

from __future__ import annotations

import asyncio
import base64

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.ui import kubernetes
from gauntlet.ui.client import Client, Json
from gauntlet.ui.keys import escape, unescape
from gauntlet.ui.leases import lease_name

PAGE = 20  # versions
QUIET_SECONDS = 3.0  # etcd does not say when a watch has caught up; this much silence is taken for it


def summary(kv: mvccpb.KeyValue) -> Json:
    """Returns the key and metadata of `kv` as JSON, without the value. A deletion has version 0."""
    return {
        "key": escape(kv.key),
        "revision": str(kv.mod_revision),
        "created": str(kv.create_revision),
        "version": kv.version,
        "lease": lease_name(kv.lease) if kv.lease else None,
        "size": len(kv.value),
    }


async def get(client: Client, key: str, revision: str = "0") -> Json:
    """Reads `key` at `revision` (0 for the latest) and returns it as `kv`, which is None if the key is
    absent.

    In `kv`, `value` is base64, and `kubernetes` is the decoded object as YAML, or None.
    """
    kv = await _read(client, unescape(key), int(revision))
    if kv is None:
        return {"kv": None}
    value = base64.b64encode(kv.value).decode()
    decoded = await asyncio.to_thread(kubernetes.as_yaml, kv.value)  # a large object takes seconds
    return {"kv": {**summary(kv), "value": value, "kubernetes": decoded}}


async def _read(client: Client, key: bytes, revision: int) -> mvccpb.KeyValue | None:
    answer: pb.RangeResponse = await client.call("KV/Range", pb.RangeRequest(key=key, revision=revision))
    return answer.kvs[0] if answer.kvs else None


async def history(client: Client, key: str, before: str = "0", past_deletion: bool = False) -> Json:
    """Returns a page of the key's `versions` older than revision `before` (0 for all), newest first.

    `end` says why the list ends:
    - "more": the page is full.
    - "compacted": etcd has dropped the older versions.
    - "absent": the key did not exist just before. `past_deletion` searches further back, which makes etcd
      read all its history.
    - "none": that search found no deletion.
    """
    name, cursor = unescape(key), int(before)
    versions = []
    if past_deletion:
        deletion = await _last_deletion(client, name, cursor)
        if deletion is None:
            return {"versions": [], "end": "none"}
        versions.append(summary(deletion))
        cursor = deletion.mod_revision
    while len(versions) < PAGE:
        try:
            kv = await _read(client, name, max(cursor - 1, 0))
        except RpcError as error:
            if error.message != errors.COMPACTED.message:
                raise
            return {"versions": versions, "end": "compacted"}
        if kv is None:
            return {"versions": versions, "end": "absent"}
        versions.append(summary(kv))
        cursor = kv.mod_revision
    return {"versions": versions, "end": "more"}


async def _last_deletion(client: Client, key: bytes, before: int, start: int = 1) -> mvccpb.KeyValue | None:
    found = None
    async with client.watch(pb.WatchCreateRequest(key=key, start_revision=start)) as watch:
        while True:
            try:
                response = await asyncio.wait_for(watch.receive(), QUIET_SECONDS)
            except TimeoutError:
                return found
            if response.compact_revision:
                return await _last_deletion(client, key, before, response.compact_revision)
            for event in response.events:
                if event.kv.mod_revision >= (before or watch.created_at + 1):
                    return found
                if event.type == mvccpb.Event.DELETE:
                    found = event.kv


async def put(client: Client, key: str, value: str, revision: str) -> Json:
    """Writes the base64 `value` if the key's mod revision is `revision` (0 if absent).

    The key keeps its lease.
    """
    request = pb.PutRequest(
        key=unescape(key), value=base64.b64decode(value, validate=True), ignore_lease=int(revision) != 0
    )
    return await _if_unchanged(client, request.key, int(revision), pb.RequestOp(request_put=request))


async def delete(client: Client, key: str, revision: str) -> Json:
    """Deletes the key if it was last changed at `revision`."""
    request = pb.DeleteRangeRequest(key=unescape(key))
    return await _if_unchanged(client, request.key, int(revision), pb.RequestOp(request_delete_range=request))


async def _if_unchanged(client: Client, key: bytes, revision: int, change: pb.RequestOp) -> Json:
    unchanged = pb.Compare(key=key, target=pb.Compare.MOD, result=pb.Compare.EQUAL, mod_revision=revision)
    answer = await client.call("KV/Txn", pb.TxnRequest(compare=[unchanged], success=[change]))
    return {"succeeded": answer.succeeded, "key": escape(key)}
