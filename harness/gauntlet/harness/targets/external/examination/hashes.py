"""Compares the members' keys by their hashes.

The hashes say that the members hold the same store, revision by revision, which reads of the newest values
cannot say.
"""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.records.schema import Hashes
from gauntlet.harness.targets.base import PATIENCE
from gauntlet.harness.targets.external.examination.query_member import is_denial
from msgspec.structs import replace

HASH_SECONDS = 10.0  # in which all members must have caught up
SCANNED_BYTES = 50 << 20  # that a slow member hashes in a second
_ASK_AGAIN = 0.1  # seconds between two rounds of questions


def _equal(members: Mapping[str, Mapping[str, Any]]) -> bool | None:
    """Returns whether the members' hashes are equal, or None if not all of them could be compared.

    Hashes are comparable only between members that compacted at the same revision.
    """
    answers = [(each["compact_revision"], each["hash"]) for each in members.values() if "hash" in each]
    if len(set(answers)) > len(dict(answers)):
        return False
    return True if len(answers) == len(members) and len(set(answers)) == 1 else None


async def compare_hashes(
    clients: Mapping[str, EtcdClient],
    seconds: float,
    keys: tuple[bytes, bytes] | None = None,
    instead: tuple[bytes, bytes] | None = None,
    others_compact: bool = False,
) -> Hashes:
    """Polls the members' HashKV until the hashes agree or `seconds` have passed, and returns the last result.

    With `keys`, a key range, the members are compared by a checksum of that range, for stores without HashKV.
    The range `instead` is used in the same way if members deny access to their hashes, or if other clients
    compact faster than the members agree.

    A hash is a scan of the whole database, so there are few rounds. Members that cannot be compared yet may
    be compacting or catching up, and are asked again after ever longer pauses. Members that differ are asked
    once more after `seconds`, and again while their responses change: etcd's hash of a store without keys
    changes until its compaction is over.

    Members that never reach the same revision are compared at the last one that all have. If they never reach
    the same compaction, which a member with fewer revisions refuses, they are compared by the keys of
    `instead`. Both fallbacks can show only that members differ.
    """
    loop = asyncio.get_running_loop()
    deadline, latest = loop.time() + seconds, loop.time() + PATIENCE * seconds
    sizes = dict.fromkeys(clients, 0)

    async def at(revision: int, keys: tuple[bytes, bytes] | None = keys, is_busy: bool = False) -> Hashes:
        answers = await asyncio.gather(
            *(_hash(client, revision, keys, sizes[name], is_busy) for name, client in clients.items())
        )
        members = dict(zip(clients, answers, strict=True))
        return Hashes(revision, members, _equal(members))

    newest, found, differed, pause = 0, Hashes(), False, _ASK_AGAIN
    while True:
        positions = await asyncio.gather(*(_position(client, keys) for client in clients.values()))
        reached = [revision for revision, _ in positions]
        sizes |= zip(clients, (size for _, size in positions), strict=True)
        newest = max(newest, *reached)
        if not keys:
            await _until_reached(clients, reached, newest, deadline)
        before, found = found, await at(newest, is_busy=others_compact and not found.members)
        differed = differed or found.equal is False
        denied = any("denied" in each for each in found.members.values())
        if found.revision == before.revision and found != before:
            deadline = min(loop.time() + seconds, latest)
        if found.equal or denied or loop.time() >= deadline:
            break
        left = deadline - loop.time()
        await asyncio.sleep(left if found.equal is False else min(pause, left))
        pause *= 2
    common = min(filter(None, reached), default=newest)
    shared = await at(common) if found.equal is None and common < newest else found
    if shared.equal is False:
        return shared
    if instead and not keys and (denied or (found.equal is None and others_compact and not differed)):
        return replace(await compare_hashes(clients, seconds, instead), denied=denied)
    compactions = {each["compact_revision"] for each in shared.members.values() if "hash" in each}
    if instead and common and len(compactions) > 1 and (by_keys := await at(common, instead)).equal is False:
        return by_keys
    return found


async def _until_reached(
    clients: Mapping[str, EtcdClient], reached: Sequence[int], revision: int, deadline: float
) -> None:
    """Waits until every member has reached `revision`, or until the deadline, without scanning databases.

    A member whose entry in `reached` is 0 did not respond, and is not waited for.
    """
    now = asyncio.get_running_loop().time
    for client, own in zip(clients.values(), reached, strict=True):
        position = own
        while 0 < position < revision and now() < deadline:
            await asyncio.sleep(_ASK_AGAIN)
            position, _ = await _position(client, None)


async def _position(client: EtcdClient, keys: tuple[bytes, bytes] | None) -> tuple[int, int]:
    """Returns the member's revision and the size of its database in bytes, each 0 if it is not reported.

    If the key range `keys` is given, it reads that range's first key instead of calling Status, and the size
    is 0.
    """
    try:
        if keys is not None:
            return (await client.get(keys[0], timeout=2.0)).header.revision, 0
        status = await client.status(timeout=2.0)
    except RpcError:
        return 0, 0
    return status.header.revision, status.dbSize


async def _hash(
    client: EtcdClient, revision: int, keys: tuple[bytes, bytes] | None, size: int, is_busy: bool
) -> dict[str, Any]:
    """Returns one member's hash at a revision, or its error, as a dict. With `keys`, hashes that range only.

    `size` is the database's size in bytes. `is_busy` says that the member may already be past the revision.
    """
    seconds = 5.0 + size / SCANNED_BYTES
    try:
        if keys is not None:
            read = await client.get(*keys, revision=revision, timeout=seconds)
            told = sorted(kv.SerializeToString(deterministic=True) for kv in read.kvs)
            checksum = {"hash": zlib.crc32(b"\n".join(told)), "compact_revision": 0, "keys": len(told)}
            return checksum | {"member_id": read.header.member_id}
        # The present first: asked for the revision of a compaction, only members that remember it tell the
        # hash from before. On a busy member that would mostly be a scan in vain.
        answer = await client.hash_kv(revision if is_busy else 0, timeout=seconds)
        is_compaction = answer.compact_revision == answer.header.revision == revision
        if not (is_busy or is_compaction or answer.hash_revision == revision):
            answer = await client.hash_kv(revision, timeout=seconds)
    except RpcError as error:
        denied = {"denied": True} if is_denial(error) else {}
        return {"error": f"{error.code.name}: {error.message}", **denied}
    return {
        "hash": answer.hash,
        "compact_revision": answer.compact_revision,
        "member_id": answer.header.member_id,
    }
