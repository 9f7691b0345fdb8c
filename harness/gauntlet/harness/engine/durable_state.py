"""Reads what a member must not forget beside its keys. The checks compare it with the rest of the history."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.engine.clients import ClientPool
from gauntlet.harness.engine.load import Load
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.tools.tasks import ended
from gauntlet.workloads.client import Avoided, Client
from gauntlet.workloads.registry import checks


class DurableState:
    """Members, alarms, and where a check looks at them leases and rights. It is an administrator's work, so a
    run without one does without it, and so does one that is cut down to some calls."""

    def __init__(self, run: PreparedRun, load: Load, clients: ClientPool) -> None:
        self._run, self._load, self._clients = run, load, clients
        self._members = list(run.target.members) if load.is_administered and not run.plan.calls else []
        self._reading: list[asyncio.Task[None]] = []

    def read_after(self, faults: Iterable[Mapping[str, Any]]) -> None:
        """At the members that these may have restarted, while the load goes on."""
        restarts = [cause for each in faults for cause in causes_of(each) if cause.effect is Effect.RESTART]
        for member in self._members:
            if any(cause.hits(member) for cause in restarts):
                self._reading.append(asyncio.create_task(self._read(member), name="durable state"))

    async def stop(self) -> None:
        await ended(*self._reading)

    async def read_all(self) -> None:
        await asyncio.gather(*map(self._read, self._members))

    async def _read(self, member: str) -> None:
        etcd = self._clients.connect(member)
        self._load.hidden.append(etcd.number)
        await self.read(etcd)
        if self._run.epochs > 1:
            await self._clients.release([etcd])

    async def read(self, etcd: Client) -> None:
        """A member that does not serve is left alone."""
        if etcd.member not in self._members:
            return
        judged = {*checks(self._run.workloads), *self._run.plan.checks}
        with suppress(RpcError, Avoided):
            await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))
            await etcd.call("Maintenance/Alarm", pb.AlarmRequest())
            if "auth" in judged and self._clients.is_root:
                await _read_rights(etcd)
            if "lease" in judged:  # a write shows that it has replayed its log, so its list must be exact
                await etcd.put(f"{self._run.prefix}/liveness/state", etcd.member)
                await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())


async def _read_rights(etcd: Client) -> None:
    await etcd.log_in_again()
    for user in (await etcd.call("Auth/UserList", pb.AuthUserListRequest())).users:
        with suppress(RpcError):  # it may be gone by now
            await etcd.call("Auth/UserGet", pb.AuthUserGetRequest(name=user))
    for role in (await etcd.call("Auth/RoleList", pb.AuthRoleListRequest())).roles:
        with suppress(RpcError):
            await etcd.call("Auth/RoleGet", pb.AuthRoleGetRequest(role=role))
