"""Finds separate servers that claim to be one member.

`etcdutl snapshot restore` without the flags of a cluster gives every copy the same cluster ID and member ID.
So all connections that claim one ID are compared, at one address or at several. One server agrees with
itself. Separate ones list themselves by other names or URLs, or differ in their revisions or keys.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from gauntlet.harness.client import EtcdClient
from gauntlet.harness.records.external_cluster_status import State
from gauntlet.harness.targets.external.examination.compare_members import compare_state
from gauntlet.harness.targets.external.examination.hashes import compare_hashes
from gauntlet.harness.targets.external.examination.replicated_state_reader import StateReader

MOST_HASHED: Final = 8 << 20  # bytes of a database that is scanned once for each connection
_SETTLE_SECONDS: Final = 2.0  # for a compaction to end, during which one server's hashes can differ


async def how_they_differ(connections: Mapping[StateReader, EtcdClient], with_keys: bool) -> str:
    """Describes a lasting difference in the member lists, revisions or keys seen over these connections.

    Returns an empty string if none is found.
    """
    comparison = await compare_state(list(connections), (State.MEMBERS, State.REVISION))
    if comparison.differences:
        return comparison.differences[0].cause
    if not with_keys or comparison.unread:
        return ""
    clients = {reader.name: client for reader, client in connections.items()}
    if (await compare_hashes(clients, 0.0, others_compact=True)).equal is not False:
        return ""
    hashes = await compare_hashes(clients, _SETTLE_SECONDS, others_compact=True)
    return f"their keys differ at revision {hashes.revision}" if hashes.equal is False else ""
