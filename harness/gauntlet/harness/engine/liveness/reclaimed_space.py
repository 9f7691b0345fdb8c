"""The last trial of a run: a compaction frees the space of what it discards, at every member.

It writes more records than etcd removes in one batch, the large ones last, deletes them, and compacts. Its
calls are not in the history, which would only grow by thousands of events that no check needs.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Final

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.liveness.service_probes import Service
from gauntlet.harness.settings.etcd_settings_parser import read_settings
from gauntlet.workloads.client import OLD_TOKEN, PATHS, Avoided, put

DEFAULT_BATCH: Final = 1000  # records that etcd removes at a time
TXNS: Final = 11  # each of which writes a tenth of a batch
LARGE_VALUES: Final = 8
LARGE_BYTES: Final = 64 << 10
COMPACTION_SECONDS: Final = 30.0  # members can be told to compact slowly
_OF_LIMITS: Final = (errors.TOO_MANY_OPS, errors.REQUEST_TOO_LARGE, errors.NO_SPACE)


def batch_limit(flags_of_members: Iterable[Iterable[str]]) -> int:
    """Returns the largest compaction batch size, in records, among these members, capped at etcd's
    default.
    """
    limits = [read_settings(flags).integer("compaction-batch-limit") or 0 for flags in flags_of_members]
    return max(limit if 0 < limit < DEFAULT_BATCH else DEFAULT_BATCH for limit in limits)


class Space:
    """A test at the end of a run that a compaction frees database space at each member.

    `connections` has a connection to each member, whose calls are not recorded in the history. `batch` is how
    many records a member removes in one batch of a compaction.
    """

    def __init__(
        self, connections: Mapping[str, EtcdClient], prefix: str, batch: int = DEFAULT_BATCH
    ) -> None:
        self._keys = math.ceil(batch / (TXNS - 1))  # of each txn
        self._connections = connections
        self._prefix = f"{prefix}/audit/space".encode()
        self._before: dict[str, int] = {}  # bytes in use, by member
        self._compacted: set[str] = set()

    def service(self) -> Service:
        return Service("compaction that frees space", self._free, takes=COMPACTION_SECONDS)

    async def _free(self, member: str) -> None:
        try:
            await self._compact_and_measure(member)
        except RpcError as error:
            if error.message in OLD_TOKEN:  # these connections cannot log in again
                raise Avoided(error.message) from error
            raise

    async def _compact_and_measure(self, member: str) -> None:
        connection = self._connections[member]
        if not self._before:
            before = {name: await _in_use(other) for name, other in self._connections.items()}
            await self._fill(connection)
            self._before = before
        # etcd counts pages as free only from a later commit on.
        revision = (await connection.put(self._prefix, b"")).header.revision
        if member not in self._compacted:  # each further one would remove another batch
            request = pb.CompactionRequest(revision=revision, physical=True)
            try:
                await connection.call(PATHS["KV/Compact"], request, timeout=COMPACTION_SECONDS)
            except RpcError as error:
                if error.code is Code.DEADLINE_EXCEEDED:
                    raise Avoided(f"it took more than {COMPACTION_SECONDS:.0f} s") from error
                raise
            self._compacted.add(member)
        left = await _in_use(connection) - self._before[member]
        if left > LARGE_VALUES * LARGE_BYTES // 2:
            raise RpcError(Code.ABORTED, f"{left >> 10} KiB of deleted keys are still in use")

    async def _fill(self, connection: EtcdClient) -> None:
        keys = [b"%b/%d" % (self._prefix, number) for number in range(self._keys)]
        small = pb.TxnRequest(success=[put(key) for key in keys])
        large = pb.TxnRequest(success=[put(self._prefix + b"/0", bytes(LARGE_BYTES))])
        try:
            for request in [small] * TXNS + [large] * LARGE_VALUES:
                await connection.call(PATHS["KV/Txn"], request)
        except RpcError as error:
            if error in _OF_LIMITS or error.code is Code.RESOURCE_EXHAUSTED:
                raise Avoided(f"the members' limits are too low: {error.message}") from error
            raise
        await connection.delete(self._prefix + b"/", self._prefix + b"0")


async def _in_use(connection: EtcdClient) -> int:
    return int((await connection.status()).dbSizeInUse)
