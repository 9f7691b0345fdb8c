"""The `kubernetes` workload, which imitates the requests of a Kubernetes API server."""

from __future__ import annotations

import asyncio

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client, compare, delete, get, put
from gauntlet.workloads.range_stream import RangeStreams
from gauntlet.workloads.watch_group import watching
from gauntlet.workloads.workload import Place, Workload, beside, step
from porcupine.subclasses import as_meant

PAGE = 3  # objects of a list at a time
FULL_OBJECTS = 30  # written by a run before most are short, which keeps its history small
LARGE_OBJECT = 20  # the number of the one that may be large
LARGE = 600_000  # bytes


async def _stream(etcd: Client, place: Place, read: pb.RequestOp) -> None:
    """Repeats the list request `read` as RangeStream, which Kubernetes 1.37 uses, unless the member lacks
    that RPC.

    It does so only for a store that is declared to differ from etcd (`place.traits`). In the default mix of
    workloads, the `kv` workload already sends that call.
    """
    streams = place.shared.setdefault("range streams", RangeStreams())
    if not place.traits or not streams.may_be_offered(etcd):
        return
    try:
        await streams.read(etcd, read.request_range)
    except Avoided:
        return
    except RpcError as error:
        if error.code is not Code.UNIMPLEMENTED:
            raise


class Kubernetes(Workload):
    """Like an API server, clients write objects in transactions that compare revisions, list them in pages,
    and watch from a list's revision."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Put", "KV/Range", "Watch/Watch")
    lease: int  # of the latest object that expires, if objects may share one

    async def begin(self) -> None:
        self.known: dict[str, int] = {}  # object -> the revision that this server has of it
        as_meant(self).lease = 0
        if self.one_in(2):
            self.etcd.require_leader()

    def an_object(self) -> bytes:
        written = self.place.shared["objects"] = self.place.shared.get("objects", 0) + 1
        if written == LARGE_OBJECT and self.place.ours and self.swarm.share("large object", (0.0, 1.0)):
            return b"k8s\0" + self.fresh().encode().ljust(LARGE, b"x")
        full = self.one_in(written / FULL_OBJECTS)
        return b"k8s\0" + as_meant(self).fresh_bytes(self.pick(1100, 2200, 4400) if full else 0)

    async def a_lease(self) -> int:
        """Grants a lease for an expiring object and returns its ID.

        Later updates reuse a lease with a long TTL.
        """
        ttl = self.pick(2, 60)
        lease = await self.etcd.grant(ttl)
        as_meant(self).lease = lease if ttl == 60 and "leases-are-ttls" not in self.place.traits else 0
        return lease

    @step(0.3)
    async def expire_or_renew(self) -> None:
        """Creates an object with a short lease, and half of the time rewrites it with a new lease.

        Without the rewrite it expires, like a Kubernetes event. With it, it outlives the old lease, like an
        API server's own record.
        """
        key = f"{self.prefix}/leased-{self.fresh()}"
        written = [put(key, as_meant(self).an_object(), lease=await self.etcd.grant(2))]
        answer = await self.etcd.txn([compare(key, "mod", "=", 0)], written)
        if answer.succeeded and self.one_in(2):
            written = [put(key, as_meant(self).an_object(), lease=await self.etcd.grant(5))]
            await self.etcd.txn([compare(key, "mod", "=", answer.header.revision)], written, [get(key)])

    @step(3)
    async def create(self) -> None:
        key = self.a_key()
        lease = await as_meant(self).a_lease() if self.often("events") else 0
        absent = compare(key, "mod", "=", 0)
        failure = [get(key)] if self.one_in(3) else []  # an update of a missing object has one
        answer = await self.etcd.txn([absent], [put(key, as_meant(self).an_object(), lease=lease)], failure)
        if answer.succeeded:
            self.known[key] = answer.header.revision

    @step(8)
    async def update(self) -> None:
        key = self.pick(*self.known)
        unchanged = compare(key, "mod", "=", self.known[key])
        written = put(key, as_meant(self).an_object(), lease=as_meant(self).lease)
        answer = await self.etcd.txn([unchanged], [written], [get(key)])
        self.learn(key, answer.succeeded, answer)

    @step(2)
    async def delete(self) -> None:
        key = self.pick(*self.known)
        unchanged = compare(key, "mod", "=", self.known[key])
        answer = await self.etcd.txn([unchanged], [delete(key)], [get(key)])
        self.learn(key, False, answer)

    def learn(self, key: str, written: bool, answer: object) -> None:
        """Updates the known revision of `key` from a txn's response.

        After a conflict, adopts the key's current state.
        """
        kvs = () if answer.succeeded else answer.responses[0].response_range.kvs  # type: ignore[attr-defined]
        if written:
            self.known[key] = answer.header.revision  # type: ignore[attr-defined]  # a TxnResponse
        elif kvs:
            self.known[key] = kvs[0].mod_revision
        else:
            self.known.pop(key, None)

    @step(4)
    async def read(self) -> None:
        await self.etcd.range(self.a_key(), limit=self.pick(0, 1))

    @step(0.5)
    async def list_at_once(self) -> None:
        start = self.pick(f"{self.prefix}/", self.a_key())
        keys_only = self.one_in(2)
        await self.etcd.range(start, f"{self.prefix}0", keys_only=keys_only)
        if not keys_only:
            await _stream(self.etcd, self.place, get(start, f"{self.prefix}0"))

    @step(0.3)
    async def status(self) -> None:
        await self.etcd.call("Maintenance/Status", pb.StatusRequest())

    @step(1)
    async def count(self) -> None:
        await self.etcd.range(f"{self.prefix}/", f"{self.prefix}0", count_only=True)

    async def pages(self, etcd: Client) -> int:
        """Lists all objects page by page at a single revision, and returns that revision."""
        start, revision = f"{self.prefix}/".encode(), 0
        while True:
            page = await etcd.range(start, f"{self.prefix}0", limit=PAGE, revision=revision)
            await _stream(etcd, self.place, get(start, f"{self.prefix}0", limit=PAGE, revision=revision))
            revision = revision or page.header.revision
            if not (page.more and page.kvs):
                return revision
            start = page.kvs[-1].key + b"\0"

    @beside
    async def look_on(self, etcd: Client) -> None:
        """Lists all objects, then watches from the list's revision, as a Kubernetes controller's reflector
        does.
        """
        revision = await self.pages(etcd)
        reflector = etcd.watch(
            f"{self.prefix}/",
            f"{self.prefix}0",
            start_revision=revision + 1,
            prev_kv=True,
            progress_notify=True,
        )
        try:
            async with asyncio.timeout(self.pick(1.0, 5.0, 60.0)):
                await reflector
        except TimeoutError:
            return

    @beside
    async def serve_from_cache(self, etcd: Client) -> None:
        """Imitates a consistent read from the watch cache: gets the current revision, then requests watch
        progress.
        """
        await asyncio.sleep(self.pick(0.2, 1.0, 3.0))
        key, end = self.pick((self.a_key(), ""), (f"{self.prefix}/", f"{self.prefix}0"))
        start = (await etcd.range(key, limit=1)).header.revision + 1
        async with watching(etcd) as group:
            await group.add(key, end, start_revision=start, prev_kv=True, progress_notify=self.one_in(2))
            for _ in range(2):
                await group.request_progress()
                await asyncio.sleep(0.1)
            if self.one_in(2):
                await group.cancel()

    @beside
    async def compact(self, etcd: Client) -> None:
        """Imitates the API server's compactor, in which clients race to record the current revision in a key.

        The client whose txn succeeds compacts at the revision that was recorded before.
        """
        key = f"{self.prefix}-compact"
        noted = await etcd.range(key)
        version, before = (noted.kvs[0].version, int(noted.kvs[0].value)) if noted.kvs else (0, 0)
        await asyncio.sleep(self.pick(0.5, 2.0))
        mine = compare(key, "version", "=", version)
        if "no-key-versions" in self.place.traits:
            mine = compare(key, "mod", "=", noted.kvs[0].mod_revision if noted.kvs else 0)
        answer = await etcd.txn([mine], [put(key, str(noted.header.revision))], [get(key)])
        if answer.succeeded and before:
            await etcd.compact(before)
