"""The `lease` workload, which tests that keys live exactly as long as their lease."""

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
        """Grants a lease with one key, and renews it at one member for as long as it lives, across leader
        changes.
        """
        lease = self.sessions[self.place.number] = await etcd.grant(self.pick(3, 10))
        await etcd.put(f"{self.prefix}/session/{self.place.number}", self.fresh(), lease=lease)
        while True:
            await asyncio.sleep(RENEWED_EVERY)
            with suppress(RpcError, TimeoutError):
                if not await etcd.renew(lease):
                    return

    @step(2)
    async def grant(self) -> None:
        """Grants a lease and immediately uses it at every member.

        If the client chooses the ID, other clients may use that ID while the grant is still in flight.
        """
        chosen = as_meant(self).fresh_lease() if self.often("chosen id") else 0
        if chosen:
            self.held.append(chosen)
        lease = await self.etcd.grant(self.pick(1, 2, 3, 60), chosen)
        if not chosen:
            self.held.append(lease)
        del self.held[:-12]
        await self.use_at_once(lease)

    async def use_at_once(self, lease: int) -> None:
        """Renews or queries `lease` at all members concurrently.

        Real sessions renew through any member, which may not yet know what another has just acknowledged.
        """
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
        """Sends many keep-alives on one stream before reading any response, like a program with many
        sessions.
        """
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
        """Revokes a lease and immediately renews or queries it at every member, as unaware holders might."""
        lease = self.pick(*self.held)
        await self.etcd.revoke(lease)
        await self.use_at_once(lease)
        self.held[:] = [each for each in self.held if each != lease]

    @step(4)
    async def come_and_go(self) -> None:
        """Grants a lease, attaches a key and soon revokes the lease, like a session for one piece of work.

        It renews or queries the lease right after the grant and the revocation, since such a session's
        keep-alives are still in flight when it is closed.
        """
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
        """Detaches a key from its lease in one of several ways, then revokes the lease. The key must survive.

        Sometimes a new lease gets the same ID, and must not inherit the key.
        """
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
        """Writes a key that is never written again, on a short lease that is never renewed, so that it
        expires.
        """
        lease = await self.etcd.grant(self.pick(1, 2, 3))
        await self.etcd.put(f"{self.prefix}/left/{self.fresh()}", lease=lease)

    @step(8)
    async def read(self) -> None:
        await self.etcd.range(self.a_key())
