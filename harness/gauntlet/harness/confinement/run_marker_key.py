"""The marker key PREFIX/run-ID, by which a run in an external cluster can be found from any machine.

Rules:
1. It is a run's first write, and is deleted last. Its value says how many lease IDs the run has.
2. A cleanup asks whether the run is alive by adding a question mark to the value.
3. A run reads its marker every LOOK_SECONDS, and restores it if it has changed. This shows that it is alive
   without a heartbeat, whose revisions would disturb conformance cases.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from gauntlet.api.errors import NO_SPACE, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.harness.confinement.request_allow_list import lease_ids
from gauntlet.harness.settings.external_limits import RUN, chosen_prefix
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.workloads.client import compare, get, put

LOOK_SECONDS: Final = 0.5
ANSWER_SECONDS: Final = 3.0
_HEAD: Final = b"etcd-gauntlet run, format "
_VALUE: Final = re.compile(_HEAD + rb"1, (\d{1,10}) lease IDs\??")


@dataclass(frozen=True, slots=True)
class Marker:
    """The key that marks a run's prefix on an external cluster as in use. Its methods may raise RpcError."""

    session: Session
    prefix: str
    leases: range

    async def exists(self) -> bool:
        return bool((await _read(self.session, self.prefix)).key)

    async def restore(self) -> bool:
        """Rewrites the key that marks this run's prefix as in use, if it is missing or was changed. This
        shows a cleanup that the run is alive. Returns whether the key existed.
        """
        found = await _read(self.session, self.prefix)
        if found.value != self._value:
            await self._replace(found, self._value)
        return bool(found.key)

    async def run_answers(self) -> bool:
        """Returns whether the run is alive, by changing its marker and seeing whether the run restores it.

        This takes ANSWER_SECONDS. Returns False if the store is full, since neither side can write then.
        """
        try:
            if (found := await _read(self.session, self.prefix)).key:
                await self._replace(found, self._value + b"?")
        except RpcError as error:
            if error != NO_SPACE:
                raise
            return False
        await asyncio.sleep(ANSWER_SECONDS)
        return (await _read(self.session, self.prefix)).value == self._value

    @property
    def _value(self) -> bytes:
        return _HEAD + b"1, %d lease IDs" % len(self.leases)

    async def _replace(self, found: mvccpb.KeyValue, value: bytes) -> None:
        """Sets the marker key to `value`, unless it has changed since it was read as `found`.

        It uses a transaction as API servers do, because stores for Kubernetes may have no plain put.
        """
        request = pb.TxnRequest(
            compare=[compare(self.prefix, "mod", "=", found.mod_revision)],
            success=[put(self.prefix, value)],
            failure=[get(self.prefix)] if found.key else [],
        )
        await self.session.call("KV/Txn", request)


async def markers(session: Session, prefix: str) -> AsyncIterator[Marker]:
    """Finds the runs that have used an external cluster, and yields the key with which each marked its prefix
    as in use: of all runs below `prefix`, or of the one run whose own prefix it is.

    Raises TargetError for a marker key in a newer format.
    """
    chosen = chosen_prefix(prefix)
    async for run in _keys_of_runs(session, prefix):
        if chosen_prefix(run) != chosen or not (value := (await _read(session, run)).value).startswith(_HEAD):
            continue
        if (known := _VALUE.fullmatch(value)) is None:
            raise TargetError(f"the marker {run} has a newer format: clean up with a newer Gauntlet")
        yield Marker(session, run, lease_ids(run, int(known[1])))


async def unmarked_runs(session: Session, prefix: str) -> list[str]:
    """Returns the prefixes of runs that have left keys below `prefix`, but not the marker key by which
    `gauntlet cleanup` would find them.
    """
    chosen = chosen_prefix(prefix)
    keys = {key async for key in _keys_of_runs(session, prefix)}
    runs = {f"{chosen}/{key.removeprefix(f'{chosen}/').partition('/')[0]}" for key in keys}
    return sorted(run for run in runs - keys if chosen_prefix(run) == chosen)


async def _keys_of_runs(session: Session, prefix: str) -> AsyncIterator[str]:
    start = (prefix + RUN if chosen_prefix(prefix) == prefix else prefix).encode()
    page = pb.RangeRequest(key=start, range_end=prefix_end(start), limit=1000, keys_only=True)
    while kvs := (await session.call("KV/Range", page)).kvs:
        page.key = kvs[-1].key + b"\0"
        for kv in kvs:
            yield kv.key.decode(errors="replace")


async def _read(session: Session, key: str) -> mvccpb.KeyValue:
    """Reads a key, and returns an empty KeyValue if it does not exist."""
    response: pb.RangeResponse = await session.call("KV/Range", pb.RangeRequest(key=key.encode()))
    return next(iter(response.kvs), mvccpb.KeyValue())
