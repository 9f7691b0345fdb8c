"""One key: its value, its history, and changes that hold only if nobody else came first."""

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
    """Everything but the value. A deletion has version 0."""
    return {
        "key": escape(kv.key),
        "revision": str(kv.mod_revision),
        "created": str(kv.create_revision),
        "version": kv.version,
        "lease": lease_name(kv.lease) if kv.lease else None,
        "size": len(kv.value),
    }


async def get(client: Client, key: str, revision: str = "0") -> Json:
    """`kv` is None when the key does not exist. Its `value` is base64, and `kubernetes` YAML or None."""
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
    """`versions` older than revision `before` (0: all), newest first, and why they `end`.

    more: the page is full. compacted: etcd has dropped the rest. absent: the key did not exist just before;
    `past_deletion` looks further, which makes etcd read all its history. none: that found nothing.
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
    """Writes the base64 `value` if the key was last changed at `revision` (0: is absent). Keeps its lease."""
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
