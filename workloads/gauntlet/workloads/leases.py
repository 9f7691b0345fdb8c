"""lease: keys that live as long as their lease."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client
from gauntlet.workloads.workload import Workload, beside, step, together
from porcupine.subclasses import as_meant

RENEWED_EVERY = 0.5  # seconds


class Lease(Workload):
    """Leases with keys attached are granted, renewed, queried, revoked and left to expire."""

    checks = ("lease", "etcd", "watch")
    needs = ("Lease/LeaseGrant", "KV/Put")

    async def begin(self) -> None:
        self.held: list[int] = self.place.shared.setdefault("leases", [])
        self.sessions: dict[int, int] = self.place.shared.setdefault("sessions", {})  # by client

    @beside
    async def keep_a_session(self, etcd: Client) -> None:
        """One lease with a key, renewed at one member for as long as it lives: it outlasts leaders."""
        lease = self.sessions[self.place.number] = await etcd.grant(self.pick(3, 10))
        await etcd.put(f"{self.prefix}/session/{self.place.number}", self.fresh(), lease=lease)
        while True:
            await asyncio.sleep(RENEWED_EVERY)
            with suppress(RpcError, TimeoutError):
                if not await etcd.renew(lease):
                    return

    @step(2)
    async def grant(self) -> None:
        """Others may use an id that was chosen while it is being granted."""
        chosen = as_meant(self).fresh_lease() if self.often("chosen id") else 0
        if chosen:
            self.held.append(chosen)
        lease = await self.etcd.grant(self.pick(1, 2, 3, 60), chosen)
        if not chosen:
            self.held.append(lease)
        del self.held[:-12]
        await self.use_at_once(lease)

    async def use_at_once(self, lease: int) -> None:
        """Sessions renew through any member, and that may not know yet what this one has answered."""
        asks = self.one_in(4)
        await together(etcd.time_to_live(lease) if asks else etcd.renew(lease) for etcd in self.everywhere)

    @step(8)
    async def put(self) -> None:
        await self.etcd.put(self.a_key(), self.fresh(), lease=self.pick(0, *self.held))

    @step(1)
    async def detach(self) -> None:
        await self.etcd.put(self.a_key(), self.fresh(), ignore_lease=self.often("ignore_lease"))

    @step(4)
    async def renew(self) -> None:
        await self.etcd.renew(self.pick(*self.held))

    @step(0.5)
    async def renew_many(self) -> None:
        """A program with many sessions sends all their keep-alives on one stream, and then reads."""
        count = int(self.swarm.share("sessions", (0, 0, 10, 150)))
        if not count:
            self.pick()
        requests = [pb.LeaseKeepAliveRequest(ID=self.pick(*self.held)) for _ in range(count)]
        stream = await self.etcd.open("Lease/LeaseKeepAlive", *requests)
        try:
            for _ in requests:
                await stream.receive(self.etcd.timeout)
        finally:
            await stream.close()

    @step(1)
    async def revoke(self) -> None:
        """Others who hold it do not know, and may renew it at once."""
        lease = self.pick(*self.held)
        await self.etcd.revoke(lease)
        await self.use_at_once(lease)
        self.held[:] = [each for each in self.held if each != lease]

    @step(4)
    async def come_and_go(self) -> None:
        """A session for one piece of work: its keep-alives are still under way when it is closed."""
        if not self.often("short sessions"):
            self.pick()
        lease = await self.etcd.grant(60)
        await self.use_at_once(lease)
        await self.etcd.put(self.a_key(), self.fresh(), lease=lease)
        await asyncio.sleep(self.pick(0.0, 0.03, 0.1))
        await self.etcd.revoke(lease)
        await self.use_at_once(lease)

    @step(0.5)
    async def revoke_after_detaching(self) -> None:
        """A key leaves its lease in one of the ways that there are, and has to outlive it. Sometimes a new
        lease gets the same ID, and must not inherit the key."""
        chosen = as_meant(self).fresh_lease() if self.often("chosen id") else 0
        lease, key = await self.etcd.grant(60, chosen), self.a_key()
        await self.etcd.put(key, self.fresh(), lease=lease)
        if self.one_in(3):
            await self.etcd.delete(key)
        await self.etcd.put(key, self.fresh(), lease=self.pick(0, *self.held[-1:]))

        async def revoke_and_read() -> None:
            await self.etcd.time_to_live(lease, keys=True)
            await self.etcd.revoke(lease)
            await self.etcd.range(key)

        await revoke_and_read()
        if chosen:
            await self.etcd.grant(60, chosen)
            await revoke_and_read()

    @step(2)
    async def ask(self) -> None:
        lease = self.pick(*self.held, *self.sessions.values())
        await self.etcd.time_to_live(lease, keys=self.often("keys"))

    @step(0.5)
    async def leave(self) -> None:
        """A key that nobody writes again, on a lease that nobody renews."""
        lease = await self.etcd.grant(self.pick(1, 2, 3))
        await self.etcd.put(f"{self.prefix}/left/{self.fresh()}", lease=lease)

    @step(8)
    async def read(self) -> None:
        await self.etcd.range(self.a_key())
